//! The series and label lists of all clusters together with the local rule results.

use std::sync::Arc;

use futures::future::{FutureExt, try_join};
use varve_model::{Labels, Matcher, TimeRange};
use varve_promql::source::MemoryBudget;

use super::LocalSelectors;
use crate::lists::{
    Exemplars, FamilyMetadata, ListFuture, ListQuery, ListSource, ListUnion, merge_lists,
};
use crate::subset::Subset;

/// The list source of a federated request.
#[derive(Clone)]
pub(crate) struct FederatedLists {
    selectors: LocalSelectors,
    /// All clusters, with all local series labeled as the local cluster.
    plain: ListUnion,
    /// The local rule results, with their stored labels.
    results: Arc<dyn ListSource>,
    /// All clusters, without the local rule results.
    others: ListUnion,
}

impl FederatedLists {
    /// Creates the source. `union` combines a source of local lists with the remote clusters.
    pub(crate) fn new(
        selectors: &LocalSelectors,
        own: &Arc<dyn ListSource>,
        union: impl Fn(Arc<dyn ListSource>) -> ListUnion,
    ) -> Self {
        Self {
            selectors: selectors.clone(),
            plain: union(Arc::clone(own)),
            results: Subset::new(own, &selectors.results),
            others: union(Subset::new(own, &selectors.others)),
        }
    }

    /// Requests a sorted list from the sources that `query` needs.
    fn list<T: Ord + Send + 'static>(
        &self,
        query: ListQuery,
        budget: Arc<dyn MemoryBudget>,
        list: impl Fn(&dyn ListSource, ListQuery, Arc<dyn MemoryBudget>) -> ListFuture<T>
        + Send
        + 'static,
    ) -> ListFuture<T> {
        let Self { selectors, plain, results, others } = self.clone();
        let selectors = query.selectors.iter().map(|one| selectors.without_source_labels(one));
        let check = ListQuery { selectors: selectors.collect(), limit: 1, range: query.range };
        async move {
            if results.series(check, Arc::clone(&budget)).await?.items.is_empty() {
                return list(&plain, query, budget).await;
            }
            let results = list(&*results, query.clone(), Arc::clone(&budget));
            merge_lists(vec![results, list(&others, query, budget)]).await
        }
        .boxed()
    }
}

impl ListSource for FederatedLists {
    fn series(&self, query: ListQuery, budget: Arc<dyn MemoryBudget>) -> ListFuture<Labels> {
        self.list(query, budget, |source, query, budget| source.series(query, budget))
    }

    fn strings(
        &self,
        of: Option<String>,
        query: ListQuery,
        budget: Arc<dyn MemoryBudget>,
    ) -> ListFuture<String> {
        let is_ordinary = |name: &str| !self.selectors.is_source_label(name);
        let mut matchers = query.selectors.iter().flatten();
        if of.as_deref().is_some_and(is_ordinary) && matchers.all(|m| is_ordinary(m.name())) {
            // The values do not depend on the cluster that a series belongs to.
            return self.plain.strings(of, query, budget);
        }
        self.list(query, budget, move |source, query, budget| {
            source.strings(of.clone(), query, budget)
        })
    }

    fn exemplars(&self, selectors: Vec<Vec<Matcher>>, range: TimeRange) -> Exemplars {
        let results = self.results.exemplars(selectors.clone(), range);
        let both = try_join(results, self.others.exemplars(selectors, range));
        async move {
            let (mut all, others) = both.await?;
            all.extend(others);
            Ok(all)
        }
        .boxed()
    }

    fn metadata(&self, metric: Option<String>) -> FamilyMetadata {
        self.plain.metadata(metric)
    }
}
