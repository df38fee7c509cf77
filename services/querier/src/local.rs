//! Evaluation over one tenant of the local cluster, with the results cache and with shards.
//!
//! A query without other sources, a part of a divided query and a part that another cluster has
//! sent all take this path.

use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt;
use tokio::sync::Semaphore;
use varve_model::{Error, ErrorKind, Matcher};
use varve_promql::engine::{Cancel, Engine, Query};
use varve_promql::source::{MemoryBudget, Selection, Sharder};
use varve_promql::value::QueryOutput;
use varve_query::{Session, SessionSource, ShardService};

use crate::cache::ResultsCache;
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
    /// The matchers of the selections whose read several parts of one query share.
    pub(crate) common_matchers: Vec<Arc<[Matcher]>>,
    pub(crate) cancel: Cancel,
    pub(crate) deadline: Instant,
    /// The limit on the tenants that one request evaluates at a time.
    pub(crate) tenant_slots: Arc<Semaphore>,
}

impl LocalEvaluator {
    /// Evaluates a query on the polling thread.
    pub(crate) async fn run(&self, query: &Query) -> Result<QueryOutput, Error> {
        self.run_with_cache(query, |query| self.run_uncached(query)).await
    }

    /// Returns the result of a query. `evaluate` computes the steps that are not cached.
    pub(crate) async fn run_with_cache<F: Future<Output = Result<QueryOutput, Error>> + Send>(
        &self,
        query: &Query,
        evaluate: impl Fn(Query) -> F + Send + Sync,
    ) -> Result<QueryOutput, Error> {
        let estimates_only = query.part.as_ref().is_some_and(|part| part.estimates_only);
        let is_measured = query.exact_stats || query.analyze || estimates_only;
        match self.cache.as_ref().filter(|_| !is_measured) {
            Some(cache) => {
                cache
                    .get_or_evaluate((self.session.tenant(), &self.session), query, evaluate)
                    .boxed()
                    .await
            }
            None => evaluate(query.clone()).await,
        }
    }

    /// Returns the scheduler for the shards of one query, unless sharding is disabled.
    pub(crate) fn sharder(&self) -> Option<Arc<dyn Sharder>> {
        self.shards.sharder(&self.series, self.deadline.saturating_duration_since(Instant::now()))
    }

    /// Evaluates a query without the results cache.
    pub(crate) async fn run_uncached(&self, query: Query) -> Result<QueryOutput, Error> {
        let cancel = self.cancel.clone();
        let budget: Arc<dyn MemoryBudget> = self.session.budget();
        let is_common = |one: &Selection| self.common_matchers.contains(&one.matchers);
        let shares_read = !self.common_matchers.is_empty()
            && self.engine.selections(&query).iter().any(is_common);
        let run = async {
            let mut evaluator = self;
            let unshared;
            // The shards of different parts cannot share a read, so they are the last resort.
            if shares_read {
                let (series, budget) = (Arc::clone(&self.series), Arc::clone(&budget));
                match Box::pin(self.engine.run(&query, series, budget, cancel.clone())).await {
                    Err(error) if error.kind == ErrorKind::ExecutionLimit => {}
                    result => return result,
                }
                self.series.discard_reads();
                unshared = Self { series: self.session.source_for(Vec::new()), ..self.clone() };
                evaluator = &unshared;
            }
            let series = Arc::clone(&evaluator.series);
            match evaluator.sharder() {
                Some(sharder) => {
                    self.engine.run_sharded(&query, series, sharder, budget, cancel).await
                }
                None => self.engine.run(&query, series, budget, cancel).await,
            }
        };
        spans::evaluation(&query).instrument(run).await
    }
}
