//! The series of all clusters together with the local rule results.

use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt, try_join};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use varve_model::Error;
use varve_promql::source::{Estimate, SelectRequest, Selection, SeriesBatch, SeriesSource};

use super::LocalSelectors;
use crate::Request;
use crate::overlapping::OverlappingSources;

/// The samples of a federated query.
#[derive(Clone)]
pub(crate) struct FederatedSource {
    pub(crate) request: Arc<Request>,
    pub(crate) selectors: LocalSelectors,
    /// All clusters, with all local series labeled as the local cluster.
    pub(crate) plain: Arc<dyn SeriesSource>,
    /// The local rule results, with their stored labels.
    pub(crate) results: Arc<dyn SeriesSource>,
    /// All clusters, without the local rule results.
    pub(crate) others: Arc<dyn SeriesSource>,
}

impl FederatedSource {
    /// Returns whether rule results can affect the series of `selection`.
    fn has_results(&self, selection: &Selection) -> BoxFuture<'static, Result<bool, Error>> {
        let matchers = self.selectors.without_source_labels(&selection.matchers).into();
        let count = self.results.count(Selection { matchers, ..selection.clone() });
        async move { Ok(count.await? > 0) }.boxed()
    }

    async fn read(
        self,
        request: SelectRequest,
    ) -> Result<BoxStream<'static, Result<SeriesBatch, Error>>, Error> {
        if !self.has_results(&request.selection).await? {
            return Ok(self.plain.select(request));
        }
        let sources = [&self.results, &self.others];
        let [results, others] = sources.map(|source| source.count(request.selection.clone()));
        Ok(match try_join(results, others).await? {
            (0, _) => self.others.select(request),
            (_, 0) => self.results.select(request),
            // A cluster that evaluates the same rule has the same series.
            _ => {
                let sources = sources.map(Arc::clone).into();
                OverlappingSources { request: self.request, sources }.select(request)
            }
        })
    }
}

impl SeriesSource for FederatedSource {
    fn select(&self, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        stream::once(self.clone().read(request)).try_flatten().boxed()
    }

    fn prefetch(&self, request: SelectRequest) {
        self.plain.prefetch(request);
    }

    /// Returns an upper bound, because a rule result can also exist in a remote cluster.
    fn count(&self, selection: Selection) -> BoxFuture<'static, Result<u64, Error>> {
        let Self { results, others, .. } = self;
        let counts = try_join(results.count(selection.clone()), others.count(selection));
        async move { counts.await.map(|(results, others)| results + others) }.boxed()
    }

    fn estimate(&self, selection: Selection) -> BoxFuture<'static, Result<Estimate, Error>> {
        self.plain.estimate(selection)
    }
}
