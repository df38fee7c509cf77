//! Requests for the series, labels, exemplars and metadata of a remote cluster.

use std::sync::Arc;

use futures::future::FutureExt;
use varve_model::{Labels, Matcher, TimeRange};
use varve_promql::source::MemoryBudget;

use crate::lists::{Exemplars, FamilyMetadata, ListFuture, ListQuery, ListResult, ListSource};
use crate::remote_source::RemoteSource;

impl ListSource for RemoteSource {
    fn series(&self, query: ListQuery, budget: Arc<dyn MemoryBudget>) -> ListFuture<Labels> {
        let source = self.clone();
        async move {
            let (request, at) = (&source.request, source.cluster);
            let Some(mut query) = source.list_query(query) else {
                return Ok(ListResult::default());
            };
            if query.selectors.is_empty() {
                // The series endpoint requires at least one selector.
                query.selectors.extend(source.without_replicas(&[]));
            }
            let response = request
                .call(at, query.time(), |cluster| request.client(cluster).series(&query, &budget));
            let mut list = request.accept_list(at, Some(query.time()), response.await?);
            for labels in &mut list.items {
                source
                    .strip_replica_labels(labels)
                    .into_iter()
                    .for_each(|stripped| *labels = stripped);
            }
            Ok(list)
        }
        .boxed()
    }

    fn strings(
        &self,
        of: Option<String>,
        query: ListQuery,
        budget: Arc<dyn MemoryBudget>,
    ) -> ListFuture<String> {
        let source = self.clone();
        async move {
            let (request, at) = (&source.request, source.cluster);
            let of = of.as_deref();
            let query =
                source.list_query(query).filter(|_| !of.is_some_and(|of| source.is_replica(of)));
            let Some(query) = query else { return Ok(ListResult::default()) };
            let response = request.call(at, query.time(), |cluster| {
                request.client(cluster).strings(of, &query, &budget)
            });
            let mut list = request.accept_list(at, Some(query.time()), response.await?);
            if of.is_none() {
                list.items.retain(|name| !source.is_replica(name));
            }
            Ok(list)
        }
        .boxed()
    }

    fn exemplars(&self, selectors: Vec<Vec<Matcher>>, range: TimeRange) -> Exemplars {
        let source = self.clone();
        async move {
            let (request, at) = (&source.request, source.cluster);
            let selectors: Vec<_> =
                selectors.iter().filter_map(|one| source.without_replicas(one)).collect();
            if selectors.is_empty() {
                return Ok(Vec::new());
            }
            let response = request
                .call(at, range, |cluster| request.client(cluster).exemplars(&selectors, range));
            let mut exemplars = request.accept_list(at, Some(range), response.await?);
            for (labels, _) in &mut exemplars {
                source
                    .strip_replica_labels(labels)
                    .into_iter()
                    .for_each(|stripped| *labels = stripped);
            }
            Ok(exemplars)
        }
        .boxed()
    }

    fn metadata(&self, metric: Option<String>) -> FamilyMetadata {
        let source = self.clone();
        async move {
            let (request, at) = (&source.request, source.cluster);
            let response = request.call(at, TimeRange::ALL, |cluster| {
                cluster.client.metadata(&request.origin, metric.as_deref())
            });
            Ok(request.accept_list(at, None, response.await?))
        }
        .boxed()
    }
}

impl RemoteSource {
    /// Rewrites a query for the remote cluster. Returns `None` if nothing can match.
    fn list_query(&self, query: ListQuery) -> Option<ListQuery> {
        let selectors = query.selectors.iter().filter_map(|one| self.without_replicas(one));
        let selectors: Vec<_> = selectors.collect();
        let can_match = query.selectors.is_empty() || !selectors.is_empty();
        can_match.then_some(ListQuery { selectors, ..query })
    }
}
