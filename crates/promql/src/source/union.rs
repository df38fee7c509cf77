//! Combines the series of several labeled sources.

use std::sync::Arc;

use futures::StreamExt;
use futures::future::{BoxFuture, FutureExt, try_join_all};
use futures::stream::{self, BoxStream};
use varve_model::{Error, ErrorKind};
use varve_runtime::Interrupt;

use super::{
    DecodedBatch, Estimate, SelectRequest, Selection, SeriesBatch, SeriesSource, SourceLabel,
    SourceSelector,
};

/// The union of sources with different labels, so that no series is in more than one of them.
pub struct Union(Vec<(SourceLabel, Arc<dyn SeriesSource>)>);

impl Union {
    /// Creates the union of `sources`, each paired with its label.
    pub fn new(sources: Vec<(SourceLabel, Arc<dyn SeriesSource>)>) -> Self {
        Self(sources)
    }

    /// Returns the sources that can match, each with its rewritten selection.
    fn matching_sources(
        &self,
        selection: &Selection,
    ) -> impl Iterator<Item = (&SourceLabel, &Arc<dyn SeriesSource>, SourceSelector, Selection)>
    {
        self.0.iter().filter_map(|(label, source)| {
            let (rewritten, selection) = rewrite(label, selection)?;
            Some((label, source, rewritten, selection))
        })
    }
}

impl SeriesSource for Union {
    fn select(&self, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        let all = self.matching_sources(&request.selection).map(
            |(label, source, rewritten, selection)| {
                let (label, rewritten) = (label.clone(), Arc::new(rewritten));
                let batches = source.select(inner_request(&request, &label, selection));
                let label_batch = move |batch: Result<SeriesBatch, Error>| {
                    let (label, rewritten) = (label.clone(), Arc::clone(&rewritten));
                    Ok(SeriesBatch::lazy({
                        // The batch may be decoded on another thread than the query's.
                        let (batch, interrupt) = (batch?, Interrupt::current());
                        move || add_label(batch.decode()?, &label, &rewritten, &interrupt)
                    }))
                };
                batches.map(label_batch)
            },
        );
        stream::select_all(all).boxed()
    }

    fn prefetch(&self, request: SelectRequest) {
        for (label, source, _, selection) in self.matching_sources(&request.selection) {
            source.prefetch(inner_request(&request, label, selection));
        }
    }

    fn count(&self, selection: Selection) -> BoxFuture<'static, Result<u64, Error>> {
        let all: Vec<_> = self
            .matching_sources(&selection)
            .map(|(_, source, _, selection)| source.count(selection))
            .collect();
        async move { Ok(try_join_all(all).await?.into_iter().sum()) }.boxed()
    }

    fn estimate(&self, selection: Selection) -> BoxFuture<'static, Result<Estimate, Error>> {
        let all: Vec<_> = self
            .matching_sources(&selection)
            .map(|(_, source, _, selection)| source.estimate(selection))
            .collect();
        async move {
            Ok(try_join_all(all).await?.into_iter().fold(Estimate::default(), Estimate::and))
        }
        .boxed()
    }
}

/// Returns the selector and the selection for the source with `label`, unless it cannot match.
fn rewrite(label: &SourceLabel, selection: &Selection) -> Option<(SourceSelector, Selection)> {
    let rewritten = label.rewrite(&selection.matchers)?;
    let matchers = rewritten.matchers.clone().into();
    Some((rewritten, Selection { matchers, ..selection.clone() }))
}

fn inner_request(outer: &SelectRequest, label: &SourceLabel, inner: Selection) -> SelectRequest {
    outer.rewritten(inner, |other| rewrite(label, other).map(|(_, selection)| selection))
}

/// Adds the source label to a batch and removes the series that fail the deferred matchers.
fn add_label(
    batch: DecodedBatch,
    label: &SourceLabel,
    rewritten: &SourceSelector,
    interrupt: &Interrupt,
) -> Result<DecodedBatch, Error> {
    let DecodedBatch { mut series, mut windows, mut reserved } = batch;
    reserved.grow(series.iter().map(|one| one.labels.memory()).sum())?;
    for one in &mut series {
        one.labels = label.add(&one.labels);
    }
    if !rewritten.deferred.is_empty() {
        let keep = series.iter().map(|one| rewritten.matches_deferred(&one.labels, interrupt));
        let keep: Result<Vec<bool>, _> = keep.collect();
        let keep = keep.map_err(|error| Error::new(ErrorKind::Canceled, error.to_string()))?;
        (series, windows) = (filter_by(series, &keep), filter_by(windows, &keep));
    }
    Ok(DecodedBatch { series, windows, reserved })
}

fn filter_by<T>(all: Vec<T>, keep: &[bool]) -> Vec<T> {
    all.into_iter().zip(keep).filter_map(|(one, keep)| keep.then_some(one)).collect()
}
