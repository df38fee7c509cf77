//! Evaluation over one tenant of the local cluster, with the results cache and with shards.
//!
//! A query without other sources, a part of a divided query and a part that another cluster has
//! sent all take this path.

use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt;
use futures::stream::{self, StreamExt};
use tokio::sync::Semaphore;
use varve_model::Error;
use varve_promql::engine::{Cancel, Engine, Query};
use varve_promql::source::{Delegate, MemoryBudget, PartOutputs};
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
    pub(crate) cancel: Cancel,
    pub(crate) deadline: Instant,
    /// The limit on the tenants that one request evaluates at a time.
    pub(crate) tenant_slots: Arc<Semaphore>,
}

impl LocalEvaluator {
    /// Returns the evaluator for the parts of one query. Like the selectors of an undivided query, the
    /// parts share their reads, so that they see the same samples.
    pub(crate) fn for_parts(&self, parts: &[Query]) -> Self {
        if parts.len() < 2 {
            return self.clone();
        }
        let selections = parts.iter().flat_map(|part| self.engine.selections(part));
        Self { series: self.series.sharing(selections.collect()), ..self.clone() }
    }

    /// Evaluates a query on the polling thread.
    pub(crate) async fn run(&self, query: &Query) -> Result<QueryOutput, Error> {
        let estimates_only = query.part.as_ref().is_some_and(|part| part.estimates_only);
        let is_measured = query.exact_stats || query.analyze || estimates_only;
        let evaluate = |query| self.run_uncached(query);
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

    async fn run_uncached(&self, query: Query) -> Result<QueryOutput, Error> {
        let (series, cancel) = (Arc::clone(&self.series), self.cancel.clone());
        let budget: Arc<dyn MemoryBudget> = self.session.budget();
        let remaining = self.deadline.saturating_duration_since(Instant::now());
        let run = async {
            match self.shards.sharder(&self.series, remaining) {
                Some(sharder) => {
                    self.engine.run_sharded(&query, series, sharder, budget, cancel).await
                }
                None => self.engine.run(&query, series, budget, cancel).await,
            }
        };
        spans::evaluation(&query).instrument(run).await
    }
}

impl Delegate for LocalEvaluator {
    fn evaluate(&self, parts: Vec<Query>) -> PartOutputs {
        let this = self.for_parts(&parts);
        let run = move |part: Query| {
            let this = this.clone();
            async move {
                let _slot = this.tenant_slots.acquire().await;
                this.run(&part).await
            }
        };
        stream::iter(parts).then(run).boxed()
    }
}
