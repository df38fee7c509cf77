//! Running one PromQL query: its turn, its thread, its end.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use varve_api::{Answer, Caller, ClusterOptions, Stats};
use varve_federation::{Execution, Union};
use varve_model::{Error, ErrorKind, TenantId};
use varve_promql::engine::{Cancel, Query};
use varve_promql::source::{MemoryBudget, SeriesSource};
use varve_promql::value::{QueryOutput, QueryStats, QueryValue};
use varve_query::Session;

use crate::Service;
use crate::cache::AnswerCache;
use crate::sources::Sources;

/// Cancels the evaluation when the request's future is dropped.
struct CancelOnDrop(Cancel);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// What a request says beside its query.
#[derive(Clone, Debug)]
pub(crate) struct Asked {
    pub(crate) stats: Stats,
    pub(crate) clusters: ClusterOptions,
    pub(crate) caller: Caller,
    /// Whether steps of its answer may come from the cache, and go there.
    pub(crate) is_cacheable: bool,
}

impl Asked {
    pub(crate) fn of(query: &varve_api::Query) -> Self {
        let varve_api::Query { stats, clusters, caller, .. } = query;
        let is_measured = *stats != Stats::None || query.analyze || query.limits.is_some();
        let is_cacheable = !is_measured && !caller.no_store && query.expr.is_stepwise();
        Self { stats: *stats, clusters: clusters.clone(), caller: caller.clone(), is_cacheable }
    }
}

/// Does what a call asks for, at most for so long: what is done later is refused
/// even where the timer was not heard.
pub(crate) async fn within<T>(
    call: &str,
    limit: Duration,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let begun = Instant::now();
    match tokio::time::timeout(limit, work).await {
        Ok(done) if begun.elapsed() <= limit => done,
        _ => {
            let text = format!("{call} timed out after {limit:?} (setting querier.timeout)");
            Err(Error::new(ErrorKind::Timeout, text))
        }
    }
}

impl Service {
    /// Runs a query to its end, at most for so long.
    pub(crate) async fn run(
        &self,
        tenant: TenantId,
        query: Query,
        limit: Duration,
        asked: Asked,
    ) -> Result<Answer<QueryValue>, Error> {
        let sources = self.sources(&tenant, &asked.clusters);
        self.run_over(&sources, tenant, query, (limit, &asked)).await
    }

    /// The same over sources that there are already.
    pub(crate) async fn run_over(
        &self,
        sources: &Sources,
        tenant: TenantId,
        query: Query,
        (limit, asked): (Duration, &Asked),
    ) -> Result<Answer<QueryValue>, Error> {
        let stats = asked.stats;
        let begun = Instant::now();
        let mut waited = Duration::ZERO;
        let work = async {
            let _turn = self.turn(&tenant).await?;
            waited = begun.elapsed();
            let execution = Execution::new(&query, self.engine.options());
            let evaluate = |query| {
                let mut source = sources.source(Some(&execution));
                if let Some(label) = &self.label {
                    source = Arc::new(Union::new(vec![(label.clone(), source)]));
                }
                let left = limit.saturating_sub(begun.elapsed());
                self.evaluate(sources.session(), source, query, left)
            };
            match self.cache_for(&query).filter(|_| asked.is_cacheable) {
                Some(cache) => {
                    cache.answer((&tenant, sources.session()), &query, evaluate).boxed().await
                }
                None => sources.whole(|| evaluate(query.clone())).await,
            }
        };
        let done = within("query", limit, work).await;
        let cost = done.as_ref().map(|output| output.stats.clone()).unwrap_or_default();
        let per_step = stats == Stats::All && self.engine.options().per_step_stats;
        let render = |per_step: bool| {
            let grid = per_step.then_some((query.start_ms, query.step_ms));
            render_stats(&cost, grid, begun.elapsed(), waited)
        };
        if let Some(log) = &self.log {
            let error = done.as_ref().err().map(|e| e.message.as_str());
            log.add((&tenant, &asked.caller), &query, error, &render(false));
        }
        let stats = (stats != Stats::None).then(|| render(per_step));
        let QueryOutput { value, warnings, infos, stats: _, plan: analysis } = done?;
        let held = Some(crate::held::hold(sources.session(), &value)?);
        let mut answer = sources.covered(value);
        // What is missing goes first: a route shows so many warnings and no more.
        answer.warnings.extend(warnings);
        Ok(Answer { infos, stats, analysis, held, ..answer })
    }

    /// The cache, for range queries over this cluster's series of one tenant. Without any
    /// lookback the first step is unlike the others.
    fn cache_for(&self, query: &Query) -> Option<&AnswerCache> {
        let lookback_ms = query.lookback_ms.unwrap_or(self.engine.options().lookback_ms);
        self.cache
            .as_deref()
            .filter(|_| query.step_ms > 0 && lookback_ms > 0 && !self.has_several())
    }

    async fn evaluate(
        &self,
        session: &Arc<Session>,
        source: Arc<dyn SeriesSource>,
        query: Query,
        limit: Duration,
    ) -> Result<QueryOutput, Error> {
        let cancel = Cancel::default();
        let _guard = CancelOnDrop(cancel.clone());
        let engine = self.engine.clone();
        let budget: Arc<dyn MemoryBudget> = session.budget();
        let running = self.metrics.running.clone();
        let token = cancel.clone();
        let evaluation = varve_runtime::spawn_alone(async move || {
            running.inc();
            let result = engine.run(&query, source, budget, token).await;
            running.dec();
            result
        });
        let expiry = async {
            tokio::time::sleep(limit).await;
            cancel.expire();
        };
        tokio::pin!(evaluation);
        let result = tokio::select! {
            result = &mut evaluation => result,
            () = expiry => evaluation.await,
        };
        match result {
            Ok(output) => output,
            Err(panic) => {
                tracing::error!(error = %panic, "query evaluation panicked");
                Err(Error::new(ErrorKind::Internal, "query evaluation failed unexpectedly"))
            }
        }
    }
}

/// Prometheus' statistics; by step when the grid's start and step are given.
fn render_stats(
    cost: &QueryStats,
    grid: Option<(i64, i64)>,
    total: Duration,
    waited: Duration,
) -> serde_json::Value {
    let evaluation = total.saturating_sub(waited).as_secs_f64();
    let mut samples = serde_json::json!({
        "totalQueryableSamples": cost.samples,
        "samplesRead": cost.samples_read,
        "seriesTouched": cost.series,
        "peakSamples": cost.peak_samples,
    });
    if let Some((start, step)) = grid {
        let steps = |counts: &[u64]| -> serde_json::Value {
            let times = (0_i64..).map(|i| (start + i * step) as f64 / 1000.0);
            times.zip(counts).map(|(t, n)| serde_json::json!([t, n])).collect()
        };
        samples["totalQueryableSamplesPerStep"] = steps(&cost.samples_per_step);
        samples["samplesReadPerStep"] = steps(&cost.samples_read_per_step);
    }
    serde_json::json!({
        "timings": {
            "evalTotalTime": evaluation,
            "resultSortTime": 0,
            "queryPreparationTime": 0,
            "innerEvalTime": evaluation,
            "execQueueTime": waited.as_secs_f64(),
            "execTotalTime": total.as_secs_f64(),
        },
        "samples": samples,
    })
}
