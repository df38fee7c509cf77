//! A series source together with the members that evaluate queries over it.

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt};
use varve_model::Error;
use varve_promql::engine::{Cancel, Engine, Query};
use varve_promql::source::{
    Delegate, Estimate, Member, MemoryBudget, PartOutputs, SelectRequest, Selection, SeriesBatch,
    SeriesSource, SourceLabel, Union,
};

/// The two ways to read the same series.
#[derive(Clone)]
pub struct Store {
    /// The source of their samples.
    pub series: Arc<dyn SeriesSource>,
    /// The evaluator of parts over the series.
    pub delegate: Arc<dyn Delegate>,
}

/// The series of one or more members.
pub struct DividedSource {
    pub(crate) series: Arc<dyn SeriesSource>,
    pub(crate) members: Vec<Member>,
}

impl From<Store> for DividedSource {
    fn from(Store { series, delegate }: Store) -> Self {
        Self { series, members: vec![Member { labels: Vec::new(), delegate, guests: None }] }
    }
}

impl DividedSource {
    /// Combines sources that each get another value of the same label.
    pub fn union(sources: impl IntoIterator<Item = (SourceLabel, Self)>) -> Self {
        let (mut series, mut members) = (Vec::new(), Vec::new());
        for (label, source) in sources {
            for mut member in source.members {
                member.labels.push(label.clone());
                members.push(member);
            }
            series.push((label, source.series));
        }
        Self { series: Arc::new(Union::new(series)), members }
    }
}

impl SeriesSource for DividedSource {
    fn select(&self, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        self.series.select(request)
    }

    fn prefetch(&self, request: SelectRequest) {
        self.series.prefetch(request);
    }

    fn members(&self) -> &[Member] {
        &self.members
    }

    fn count(&self, selection: Selection) -> BoxFuture<'static, Result<u64, Error>> {
        self.series.count(selection)
    }

    fn estimate(&self, selection: Selection) -> BoxFuture<'static, Result<Estimate, Error>> {
        self.series.estimate(selection)
    }
}

/// The resources with which a query evaluates parts from samples and holds their results.
#[derive(Clone)]
pub struct Evaluator {
    /// The engine of the querier.
    pub engine: Engine,
    /// The memory budget of the query.
    pub budget: Arc<dyn MemoryBudget>,
    /// The cancellation token of the query.
    pub cancel: Cancel,
}

/// An evaluator that selects samples, and evaluates parts on the polling thread.
#[derive(Clone)]
pub(crate) struct SampleDelegate {
    pub(crate) evaluator: Evaluator,
    pub(crate) series: Arc<dyn SeriesSource>,
}

impl Delegate for SampleDelegate {
    fn evaluate(&self, parts: Vec<Query>) -> PartOutputs {
        let this = self.clone();
        let run = move |part: Query| {
            let Self { evaluator: Evaluator { engine, budget, cancel }, series } = this.clone();
            async move { engine.run(&part, series, budget, cancel).await }
        };
        stream::iter(parts).then(run).boxed()
    }
}
