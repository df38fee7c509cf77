//! The series of all clusters together with the local rule results.

use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt, Shared, try_join, try_join_all};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use varve_model::{Error, Matcher};
use varve_promql::source::{
    Delegate, DelegateResult, Delegates, Estimate, SelectRequest, Selection, SeriesBatch,
    SeriesSource, Subexpr,
};

use super::LocalSelectors;
use crate::Union;
use crate::overlapping::OverlappingSources;
use crate::subset::Subset;

/// A lazy check of whether a query can match rule results. It runs at most once.
type ResultsCheck = Shared<BoxFuture<'static, Result<bool, Error>>>;

/// The series source of a federated query.
pub(crate) struct FederatedSource {
    parts: Arc<Parts>,
    query_has_results: ResultsCheck,
}

struct Parts {
    selectors: LocalSelectors,
    /// All clusters, with all local series labeled as the local cluster.
    plain: Union,
    /// The local rule results, with their stored labels.
    results: Arc<dyn SeriesSource>,
    /// All clusters, without the local rule results.
    others: Arc<dyn SeriesSource>,
}

impl FederatedSource {
    /// Creates the source. `union` combines a source of local series with the remote clusters.
    /// `selections` are the selections of the query whose parts may be delegated.
    pub(crate) fn new(
        selectors: &LocalSelectors,
        own: &Arc<dyn SeriesSource>,
        union: impl Fn(Arc<dyn SeriesSource>) -> Union,
        selections: Vec<Selection>,
    ) -> Self {
        let parts = Arc::new(Parts {
            selectors: selectors.clone(),
            plain: union(Arc::clone(own)),
            results: Subset::new(own, &selectors.results),
            others: Arc::new(union(Subset::new(own, &selectors.others))),
        });
        let checked = Arc::clone(&parts);
        let check = async move {
            let checks: Vec<_> = selections.iter().map(|one| checked.has_results(one)).collect();
            Ok(try_join_all(checks).await?.contains(&true))
        };
        Self { parts, query_has_results: check.boxed().shared() }
    }
}

impl Parts {
    /// Returns whether rule results can affect the series of `selection`.
    fn has_results(&self, selection: &Selection) -> BoxFuture<'static, Result<bool, Error>> {
        let matchers = self.selectors.without_source_labels(&selection.matchers).into();
        let count = self.results.count(Selection { matchers, ..selection.clone() });
        async move { Ok(count.await? > 0) }.boxed()
    }

    async fn select(
        self: Arc<Self>,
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
            _ => OverlappingSources::new(sources.map(Arc::clone).into()).select(request),
        })
    }
}

impl SeriesSource for FederatedSource {
    fn select(&self, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        stream::once(Arc::clone(&self.parts).select(request)).try_flatten().boxed()
    }

    fn prefetch(&self, request: SelectRequest) {
        self.parts.plain.prefetch(request);
    }

    fn has_delegates(&self) -> bool {
        self.parts.plain.has_delegates()
    }

    fn delegates(&self, selectors: &[&[Matcher]]) -> Option<Delegates> {
        let Delegates { all, rest } = self.parts.plain.delegates(selectors)?;
        let guard = |delegate| -> Arc<dyn Delegate> {
            Arc::new(GuardedDelegate { delegate, has_results: self.query_has_results.clone() })
        };
        Some(Delegates { all: all.into_iter().map(guard).collect(), rest })
    }

    /// Returns an upper bound, because a rule result can also exist in a remote cluster.
    fn count(&self, selection: Selection) -> BoxFuture<'static, Result<u64, Error>> {
        let Parts { results, others, .. } = &*self.parts;
        let counts = try_join(results.count(selection.clone()), others.count(selection));
        async move { counts.await.map(|(results, others)| results + others) }.boxed()
    }

    fn estimate(&self, selection: Selection) -> BoxFuture<'static, Result<Estimate, Error>> {
        self.parts.plain.estimate(selection)
    }
}

/// A remote cluster that declines queries over rule results, which it does not store.
struct GuardedDelegate {
    delegate: Arc<dyn Delegate>,
    has_results: ResultsCheck,
}

impl Delegate for GuardedDelegate {
    fn evaluate(&self, part: Subexpr) -> BoxFuture<'static, Result<Option<DelegateResult>, Error>> {
        let (delegate, has_results) = (Arc::clone(&self.delegate), self.has_results.clone());
        async move { if has_results.await? { Ok(None) } else { delegate.evaluate(part).await } }
            .boxed()
    }
}
