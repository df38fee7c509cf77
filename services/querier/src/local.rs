//! Evaluation over one tenant of the local cluster, with the results cache and with shards.
//!
//! A query without other sources, a part of a divided query and a part that another cluster has
//! sent all take this path.

use std::slice;
use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt;
use tokio::sync::Semaphore;
use varve_model::Error;
use varve_promql::engine::{Cancel, Engine, Query};
use varve_promql::source::SeriesSource;
use varve_promql::value::QueryOutput;
use varve_query::{Session, SessionSource, ShardService};

use crate::cache::{EntryUsage, ResultsCache};
use crate::spans;

/// The evaluator for the series of one session.
#[derive(Clone)]
pub(crate) struct LocalEvaluator {
    pub(crate) engine: Engine,
    pub(crate) shards: Arc<ShardService>,
    /// The results cache, if the request may use it.
    pub(crate) cache: Option<Arc<ResultsCache>>,
    pub(crate) session: Arc<Session>,
    pub(crate) series: Arc<SessionSource>,
    pub(crate) cancel: Cancel,
    pub(crate) deadline: Instant,
    /// The limit on the tenants that one request evaluates at a time.
    pub(crate) tenant_slots: Arc<Semaphore>,
}

impl LocalEvaluator {
    /// Evaluates a query on the polling thread.
    pub(crate) async fn run(&self, query: &Query) -> Result<QueryOutput, Error> {
        let evaluate = |query: Query| async move {
            Ok(self.run_uncached(slice::from_ref(&query)).await?.swap_remove(0))
        };
        self.run_with_cache((query, EntryUsage::Resume), evaluate).await
    }

    /// Returns the result of a query. `evaluate` computes the steps that are not cached.
    pub(crate) async fn run_with_cache<F: Future<Output = Result<QueryOutput, Error>> + Send>(
        &self,
        (query, usage): (&Query, EntryUsage),
        evaluate: impl Fn(Query) -> F + Send + Sync,
    ) -> Result<QueryOutput, Error> {
        let estimates_only = query.part.as_ref().is_some_and(|part| part.estimates_only);
        let is_measured = query.exact_stats || query.analyze || estimates_only;
        match self.cache.as_ref().filter(|_| !is_measured) {
            Some(cache) => {
                cache
                    .get_or_evaluate(
                        (self.session.tenant(), &self.session),
                        (query, usage),
                        evaluate,
                    )
                    .boxed()
                    .await
            }
            None => evaluate(query.clone()).await,
        }
    }

    /// Evaluates a query, or one or more parts of a query, without the results cache.
    pub(crate) async fn run_uncached(&self, queries: &[Query]) -> Result<Vec<QueryOutput>, Error> {
        let timeout = self.deadline.saturating_duration_since(Instant::now());
        let series = Arc::clone(&self.series) as Arc<dyn SeriesSource>;
        let source = (series, self.shards.sharder(&self.series, timeout));
        let run =
            self.engine.run_together(queries, source, self.session.budget(), self.cancel.clone());
        spans::evaluation(&queries[0]).instrument(run).await
    }
}
