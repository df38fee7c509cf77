//! A remote cluster as a series source for the query engine.

use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt, try_join};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use varve_model::{Error, Labels, Matcher};
use varve_promql::source::{
    Estimate, MemoryBudget, Reservation, SelectRequest, Selection, SeriesBatch, SeriesSource,
};

use crate::batches::batches;
use crate::client::ReadResult;
use crate::ha_dedup::range_to_read;
use crate::lists::{ListQuery, ListSource};
use crate::selector::non_empty;
use crate::{Kind, Request};

/// A remote cluster that serves as a series source for one request.
#[derive(Clone)]
pub(crate) struct RemoteSource {
    pub(crate) request: Arc<Request>,
    /// Index of the cluster in the configuration.
    pub(crate) cluster: usize,
}

impl RemoteSource {
    pub(crate) fn new(request: Arc<Request>, cluster: usize) -> Self {
        Self { request, cluster }
    }

    /// Removes matchers on replica labels, which deduplicated series do not have. Returns `None` if
    /// nothing can match. Access matchers are left to the client, which sees those labels.
    pub(crate) fn without_replicas(&self, matchers: &[Matcher]) -> Option<Vec<Matcher>> {
        let is_replica = |matcher: &&Matcher| self.is_replica(matcher.name());
        let (of_replicas, others): (Vec<&Matcher>, Vec<&Matcher>) =
            matchers.iter().partition(is_replica);
        let access = self.request.access.as_slice();
        let can_match = of_replicas.iter().all(|m| m.matches_empty() || access.contains(m));
        can_match.then(|| non_empty(others.into_iter().cloned().collect()))
    }

    /// Returns whether the cluster may return duplicate series from the servers of an HA pair.
    fn may_have_replicas(&self) -> bool {
        // Varve deduplicates at ingestion.
        let is_varve = self.request.federation.clusters[self.cluster].config.kind == Kind::Varve;
        !is_varve && !self.request.replica_labels.is_empty()
    }

    /// Returns whether `name` is a replica label for this cluster.
    pub(crate) fn is_replica(&self, name: &str) -> bool {
        self.may_have_replicas() && self.request.replica_labels.iter().any(|label| label == name)
    }

    /// Returns `labels` without the replica labels, or `None` if it has none.
    pub(crate) fn strip_replica_labels(&self, labels: &Labels) -> Option<Labels> {
        let is_replica = |name: &str| self.is_replica(name);
        labels.iter().any(|(name, _)| is_replica(name)).then(|| labels.filter(|n| !is_replica(n)))
    }
}

/// The samples of a remote cluster.
pub(crate) struct RemoteSeries {
    pub(crate) source: RemoteSource,
    /// The budget for the label sets that are fetched to count series.
    pub(crate) budget: Arc<dyn MemoryBudget>,
}

impl SeriesSource for RemoteSeries {
    fn select(&self, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        let source = self.source.clone();
        let read = async move {
            let SelectRequest { selection, budget, reads, .. } = request;
            let range = selection.range;
            let (own, cluster) = (&source.request, source.cluster);
            let response = match source.without_replicas(&selection.matchers) {
                None => None,
                Some(matchers) => {
                    let has_pairs = source.may_have_replicas();
                    let read_range = if has_pairs { range_to_read(range) } else { range };
                    let (needs, accounting) = (selection.rollups.needs, (&budget, &*reads));
                    let read = own.call(cluster, range, |cluster| async move {
                        let (client, timeout) = (own.client(cluster), cluster.config.timeout.0);
                        let (mut result, unreported) = try_join(
                            client.read(matchers.clone(), (read_range, needs), accounting),
                            cluster.client.unreported_omissions(
                                &own.origin,
                                (&matchers, range),
                                timeout,
                            ),
                        )
                        .await?;
                        result.omissions.merge(unreported);
                        Ok(result)
                    });
                    read.await?
                }
            };
            let (mut series, charge) = match response {
                Some(ReadResult { series, reserved, omissions }) => {
                    own.accept(cluster, &omissions);
                    own.record_read(cluster, || range.into());
                    let downsampled = series.iter().flat_map(|one| &one.downsampled);
                    if let Some(coarsest) = downsampled.map(|chunk| chunk.resolution).max() {
                        own.record_downsampled(cluster, coarsest);
                    }
                    (series, reserved)
                }
                None => (Vec::new(), Reservation::new(&budget, 0)?),
            };
            let mut has_replicas = false;
            for one in &mut series {
                if let Some(stripped) = source.strip_replica_labels(&one.labels) {
                    (one.labels, has_replicas) = (stripped, true);
                }
            }
            if has_replicas {
                // Sort so that the copies of a series from an HA pair are adjacent.
                series.sort_by(|a, b| a.labels.cmp(&b.labels));
            }
            let batches = batches(series, charge, range, budget);
            Ok::<_, Error>(stream::iter(batches.map(Ok)))
        };
        stream::once(read).try_flatten().boxed()
    }

    fn count(&self, selection: Selection) -> BoxFuture<'static, Result<u64, Error>> {
        let (source, budget) = (self.source.clone(), Arc::clone(&self.budget));
        async move {
            let Selection { matchers, range, .. } = selection;
            let query =
                ListQuery { selectors: vec![matchers.to_vec()], range: Some(range), limit: 0 };
            Ok(source.series(query, budget).await?.items.len() as u64)
        }
        .boxed()
    }

    /// Estimates only the number of series, because the read protocols provide no estimates.
    fn estimate(&self, selection: Selection) -> BoxFuture<'static, Result<Estimate, Error>> {
        let count = self.count(selection);
        async { Ok(Estimate { series: count.await?, requests: 1, ..Estimate::default() }) }.boxed()
    }
}
