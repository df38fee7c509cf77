//! An in-memory fake of several clusters, which the label `a` identifies.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use futures::executor::block_on;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt};
use varve_model::{Error, Series};
use varve_promql::engine::{Cancel, Engine, Query};
use varve_promql::source::{
    Delegate, Estimate, Member, MemoryBudget, PartOutputs, Reservation, SelectRequest, Selection,
    SeriesBatch, SeriesSource, SourceLabel,
};
use varve_promql::value::QueryOutput;

use crate::sharding::compare::{check_together, difference};
use crate::store::{Budget, MemorySource};

const LABEL: &str = "a";

/// One request to a cluster: the label value of the cluster, and the text of each part.
pub(super) type Request = (String, Vec<String>);

/// A cluster that returns its results in encoded form.
#[derive(Clone)]
struct Cluster {
    value: String,
    engine: Engine,
    series: Arc<MemorySource>,
    /// Whether to also evaluate several parts in common shards.
    checks_shards: bool,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl Cluster {
    async fn run(self, part: Query) -> Result<QueryOutput, Error> {
        let budget: Arc<dyn MemoryBudget> = Budget::new(usize::MAX);
        let (mut bytes, mut reserved) = (Vec::new(), Reservation::new(&budget, 0)?);
        let output = self.engine.run(&part, self.series, budget, Cancel::default()).await?;
        output.encode(&part, &mut bytes, &mut reserved)?;
        QueryOutput::decode(&part, &mut &*bytes, &mut reserved)
    }
}

impl Delegate for Cluster {
    fn evaluate(&self, parts: Vec<Query>) -> PartOutputs {
        let text = |part: &Query| self.engine.parse(part).expect("a valid part").to_string();
        let request = (self.value.clone(), parts.iter().map(text).collect());
        self.requests.lock().expect("not poisoned").push(request);
        if parts.len() > 1 && self.checks_shards {
            let (engine, series) = (&self.engine, self.series.series.clone());
            // The check has its own executor, which cannot run within the caller's.
            std::thread::scope(|scope| {
                drop(scope.spawn(|| check_together(engine, series, &parts)));
            });
        }
        let this = self.clone();
        stream::iter(parts).then(move |part| this.clone().run(part)).boxed()
    }
}

/// The series of all clusters.
struct Global {
    all: Arc<MemorySource>,
    members: Vec<Member>,
}

impl SeriesSource for Global {
    fn select(&self, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        self.all.select(request)
    }

    fn members(&self) -> &[Member] {
        &self.members
    }

    fn count(&self, selection: Selection) -> BoxFuture<'static, Result<u64, Error>> {
        self.all.count(selection)
    }

    fn estimate(&self, selection: Selection) -> BoxFuture<'static, Result<Estimate, Error>> {
        self.all.estimate(selection)
    }
}

pub(super) struct Clusters {
    engine: Engine,
    global: Arc<Global>,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl Clusters {
    /// Assigns each series to the cluster that its label `a` names, and removes that label. The label
    /// `original_a` is stored as `a`.
    pub(super) fn new(engine: &Engine, mut series: Vec<Series>) -> Self {
        let source = |series| {
            Arc::new(MemorySource { series, batch: 3, budget: Budget::new(0), error: None })
        };
        // Some annotations depend on the order of the series, which is by cluster and then by labels.
        series.sort_by_key(|one| (one.labels.get(LABEL).to_owned(), one.labels.clone()));
        let mut stored: BTreeMap<String, Vec<Series>> = BTreeMap::new();
        for one in &series {
            let mut labels = one.labels.builder();
            labels.set(LABEL, one.labels.get("original_a")).remove("original_a");
            let own = Series { labels: labels.build(), ..one.clone() };
            stored.entry(one.labels.get(LABEL).to_owned()).or_default().push(own);
        }
        let requests = Arc::<Mutex<_>>::default();
        let first = stored.keys().next().cloned().unwrap_or_default();
        let member = |(value, series): (String, Vec<Series>)| {
            let (engine, requests) = (engine.clone(), Arc::clone(&requests));
            let labels = vec![SourceLabel::new(LABEL, &value)];
            let (series, checks_shards) = (source(series), value == first);
            let delegate = Arc::new(Cluster { value, engine, series, checks_shards, requests });
            Member { labels, delegate, guests: None }
        };
        let global =
            Global { all: source(series), members: stored.into_iter().map(member).collect() };
        Self { engine: engine.clone(), global: Arc::new(global), requests }
    }

    /// Asserts that the divided query equals the query over all series, and returns its requests.
    #[track_caller]
    pub(super) fn check(&self, query: &Query) -> Vec<Request> {
        let query = Query { exact_stats: true, ..query.clone() };
        let sources: [Arc<dyn SeriesSource>; 2] = [self.global.all.clone(), self.global.clone()];
        let [expected, actual] = sources.map(|source| {
            let budget = Budget::new(usize::MAX);
            let result =
                block_on(self.engine.run(&query, source, budget.clone(), Cancel::default()));
            assert_eq!(budget.used(), 0, "memory is still reserved after {}", query.text);
            result
        });
        if let Some(difference) = difference(&expected, &actual, false) {
            panic!("{} with step {}: {difference}", query.text, query.step_ms);
        }
        std::mem::take(&mut *self.requests.lock().expect("not poisoned"))
    }
}
