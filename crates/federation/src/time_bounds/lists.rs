//! The series, labels, exemplars and metadata of a member, from the stores that serve the requested
//! times.

use std::sync::Arc;

use futures::future::{FutureExt, try_join_all};
use varve_model::{Labels, Matcher, TimeRange, TimeRanges};
use varve_promql::source::MemoryBudget;

use super::Timeline;
use crate::lists::{
    Exemplars, FamilyMetadata, ListFuture, ListQuery, ListSource, merge_exemplars, merge_lists,
    merge_metadata,
};

/// The merged lists of several stores.
pub(crate) struct BoundedLists(Vec<(TimeRanges, Arc<dyn ListSource>)>);

impl BoundedLists {
    /// Creates the source from stores of `timeline`, each with its index.
    pub(crate) fn new(
        timeline: &Timeline,
        stores: impl IntoIterator<Item = (usize, Arc<dyn ListSource>)>,
    ) -> Self {
        Self(stores.into_iter().map(|(at, store)| (timeline.times_of(at), store)).collect())
    }

    /// Returns each store with each of its periods within `range`.
    fn reads(&self, range: TimeRange) -> Vec<(&dyn ListSource, TimeRange)> {
        let mut reads = Vec::new();
        for (times, store) in &self.0 {
            let times = times.intersection(&range.into());
            reads.extend(times.as_slice().iter().map(|time| (&**store, *time)));
        }
        reads
    }

    /// Requests a list from the stores, and merges the results into a sorted list.
    fn list<T: Ord + Send + 'static>(
        &self,
        query: &ListQuery,
        list: impl Fn(&dyn ListSource, ListQuery) -> ListFuture<T>,
    ) -> ListFuture<T> {
        let read = |(store, range)| list(store, ListQuery { range: Some(range), ..query.clone() });
        merge_lists(self.reads(query.time()).into_iter().map(read).collect()).boxed()
    }
}

impl ListSource for BoundedLists {
    fn series(&self, query: ListQuery, budget: Arc<dyn MemoryBudget>) -> ListFuture<Labels> {
        self.list(&query, |store, query| store.series(query, Arc::clone(&budget)))
    }

    fn strings(
        &self,
        of: Option<String>,
        query: ListQuery,
        budget: Arc<dyn MemoryBudget>,
    ) -> ListFuture<String> {
        self.list(&query, |store, query| store.strings(of.clone(), query, Arc::clone(&budget)))
    }

    fn exemplars(&self, selectors: Vec<Vec<Matcher>>, range: TimeRange) -> Exemplars {
        let reads = self.reads(range).into_iter();
        let lists: Vec<_> =
            reads.map(|(store, range)| store.exemplars(selectors.clone(), range)).collect();
        async move {
            let all = merge_exemplars(try_join_all(lists).await?.into_iter().flatten());
            Ok(all.into_iter().collect())
        }
        .boxed()
    }

    /// Skips the stores with a `max_time`, because metadata describes the current metrics.
    fn metadata(&self, metric: Option<String>) -> FamilyMetadata {
        let current = self.0.iter().filter(|(times, _)| times.contains(i64::MAX));
        merge_metadata(current.map(|(_, store)| store.metadata(metric.clone())).collect())
    }
}
