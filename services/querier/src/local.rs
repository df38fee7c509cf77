//! Evaluation over one tenant of the local cluster, with the results cache and with shards.
//!
//! A query without other sources, a part of a divided query and a part that another cluster has
//! sent all take this path.

use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt;
use futures::stream::{self, StreamExt};
use tokio::sync::Semaphore;
use varve_model::{Error, ErrorKind, Matcher};
use varve_promql::engine::{Cancel, Engine, Query};
use varve_promql::source::{Delegate, MemoryBudget, PartOutputs, Selection};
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
    /// The matchers of the selections that several parts of one query have in common.
    pub(crate) common_matchers: Vec<Arc<[Matcher]>>,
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
        let selections: Vec<_> = parts.iter().map(|part| self.engine.selections(part)).collect();
        let series = self.series.sharing(selections.concat());
        let (mut earlier, mut common_matchers) = (Vec::new(), Vec::new());
        for of_part in selections {
            let own = of_part.into_iter().filter(|one| series.is_shared(one));
            let own: Vec<_> = own.map(|one| (one.range, one.matchers)).collect();
            let repeated = own.iter().filter(|read| earlier.contains(*read));
            common_matchers.extend(repeated.map(|(_, matchers)| Arc::clone(matchers)));
            earlier.extend(own);
        }
        Self { series, common_matchers, ..self.clone() }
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
        let is_common = |one: &Selection| self.common_matchers.contains(&one.matchers);
        let shares_read = !self.common_matchers.is_empty()
            && self.engine.selections(&query).iter().any(is_common);
        let run = async {
            // The shards of different parts cannot share a read, so they are the last resort.
            if shares_read {
                let (series, budget) = (Arc::clone(&series), Arc::clone(&budget));
                match Box::pin(self.engine.run(&query, series, budget, cancel.clone())).await {
                    Err(error) if error.kind == ErrorKind::ExecutionLimit => {}
                    result => return result,
                }
            }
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
