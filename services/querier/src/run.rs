//! Execution of one PromQL query: queueing, evaluation on a dedicated thread, and cancellation.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use varve_federation::{Execution, Union};
use varve_model::{Error, ErrorKind, TenantId};
use varve_promql::engine::{Cancel, Query};
use varve_promql::source::{MemoryBudget, SeriesSource, Sharder};
use varve_promql::value::{QueryOutput, QueryStats, QueryValue};
use varve_query::Session;
use varve_runtime::cpu::CpuShare;
use varve_service::{ClusterOptions, QueryResponse, Stats};

use crate::cache::ResultsCache;
use crate::sources::Sources;
use crate::{Service, spans};

/// Cancels the evaluation when the request's future is dropped.
struct CancelOnDrop(Cancel);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// The options of a request that are not part of the engine query.
#[derive(Clone, Debug)]
pub(crate) struct RequestOptions {
    pub(crate) stats: Stats,
    pub(crate) clusters: ClusterOptions,
    /// Whether the results cache may be read and updated.
    pub(crate) is_cacheable: bool,
}

impl RequestOptions {
    pub(crate) fn of(query: &varve_service::Query) -> Self {
        let varve_service::Query { stats, clusters, .. } = query;
        let is_measured = *stats != Stats::None || query.analyze;
        let is_cacheable = !is_measured && query.expr.is_stepwise();
        Self { stats: *stats, clusters: clusters.clone(), is_cacheable }
    }
}

/// Runs `work` with the timeout `limit`. If `work` finishes late without giving the timer a chance
/// to fire, a timeout error is still returned.
pub(crate) async fn with_timeout<T>(
    call: &str,
    limit: Duration,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let started = Instant::now();
    match tokio::time::timeout(limit, work).await {
        Ok(outcome) if started.elapsed() <= limit => outcome,
        _ => {
            let text =
                format!("{call} timed out after {limit:?} (querier.timeout or query_max_duration)");
            Err(Error::new(ErrorKind::Timeout, text))
        }
    }
}

impl Service {
    /// Runs a query with the timeout `limit`.
    pub(crate) async fn run(
        &self,
        tenant: TenantId,
        query: Query,
        limit: Duration,
        options: RequestOptions,
    ) -> Result<QueryResponse<QueryValue>, Error> {
        let sources = self.sources(&tenant, &options.clusters);
        self.run_with_sources(&sources, tenant, query, (limit, &options)).await
    }

    /// Runs a query over existing sources.
    pub(crate) async fn run_with_sources(
        &self,
        sources: &Sources,
        tenant: TenantId,
        query: Query,
        (limit, options): (Duration, &RequestOptions),
    ) -> Result<QueryResponse<QueryValue>, Error> {
        let stats = options.stats;
        let exact_series_count = stats != Stats::None || self.log.is_some();
        let query = Query { exact_series_count, ..query };
        let started = Instant::now();
        let mut waited = Duration::ZERO;
        let work = async {
            let _permit = self.acquire_permit(&tenant).await?;
            waited = started.elapsed();
            let execution = self.others.as_ref().map(|_| Execution::new(&query, &self.engine));
            let evaluate = |query| {
                let remaining = limit.saturating_sub(started.elapsed());
                // Shards read the stored label sets, so a source that adds labels has no shards.
                let local = sources.only_local().filter(|_| self.label.is_none());
                let sharder =
                    local.as_ref().and_then(|local| self.shards.sharder(local, remaining));
                let mut source: Arc<dyn SeriesSource> = match local {
                    Some(local) => local,
                    None => sources.source(execution.as_ref()),
                };
                if let Some(label) = &self.label {
                    source = Arc::new(Union::new(vec![(label.clone(), source)]));
                }
                self.evaluate(sources.session(), (source, sharder), query, remaining)
            };
            let may_store = !self.caller.no_store && self.tenant_registry.exists(&tenant);
            match self.cache_for(&query).filter(|_| options.is_cacheable && may_store) {
                Some(cache) => {
                    cache
                        .get_or_evaluate((&tenant, sources.session()), &query, evaluate)
                        .boxed()
                        .await
                }
                None => sources.with_restarts(|| evaluate(query.clone())).await,
            }
        };
        let span = spans::query(&tenant, &query);
        let outcome = span.clone().instrument_result(with_timeout("query", limit, work)).await;
        let cost = outcome.as_ref().map(|output| output.stats.clone()).unwrap_or_default();
        span.set_seconds("varve.queue_seconds", waited);
        spans::record_stats(&span, &cost);
        let per_step = stats == Stats::All && self.engine.options().per_step_stats;
        let render = |per_step: bool| {
            let grid = per_step.then_some((query.start_ms, query.step_ms));
            render_stats(&cost, grid, started.elapsed(), waited)
        };
        if let Some(log) = &self.log {
            let error = outcome.as_ref().err().map(|e| e.message.as_str());
            log.add((&tenant, &*self.caller), &query, error, &render(false));
        }
        let stats = (stats != Stats::None).then(|| render(per_step));
        let QueryOutput { value, warnings, infos, stats: _, plan: analysis } = outcome?;
        let reservation = Some(crate::result_memory::reserve(sources.session(), &value)?);
        let mut response = sources.with_coverage(value);
        // Warnings about missing data come first, because the API truncates the list.
        response.warnings.extend(warnings);
        Ok(QueryResponse { infos, stats, analysis, reservation, ..response })
    }

    /// Returns the results cache if the query can use it: a range query over one tenant of the
    /// local cluster.
    ///
    /// A lookback of zero also disables the cache, because the first step then behaves differently
    /// from the others.
    fn cache_for(&self, query: &Query) -> Option<&ResultsCache> {
        let lookback_ms = query.lookback_ms.unwrap_or(self.engine.options().lookback_ms);
        self.cache
            .as_deref()
            .filter(|_| query.step_ms > 0 && lookback_ms > 0 && !self.has_multiple_sources())
    }

    async fn evaluate(
        &self,
        session: &Arc<Session>,
        (source, sharder): (Arc<dyn SeriesSource>, Option<Arc<dyn Sharder>>),
        query: Query,
        limit: Duration,
    ) -> Result<QueryOutput, Error> {
        let (cancel, share) = (Cancel::default(), CpuShare::of(session.tenant().as_str()));
        let _guard = CancelOnDrop(cancel.clone());
        let engine = self.engine.clone();
        let budget: Arc<dyn MemoryBudget> = session.budget();
        let running = self.metrics.running.clone();
        let (token, meter) = (cancel.clone(), self.reader.meter().clone());
        let request = self.request.clone();
        let evaluation = spans::evaluation(&query).in_scope(|| {
            varve_runtime::spawn_on_own_thread(async move || {
                running.inc();
                let work = async {
                    match sharder {
                        Some(sharder) => {
                            engine.run_sharded(&query, source, sharder, budget, token).await
                        }
                        None => engine.run(&query, source, budget, token).await,
                    }
                };
                let mut work = pin!(meter.measure(share.measure(work)));
                let result = poll_fn(|context| {
                    let _guard = request.as_ref().map(|request| request.begin_computation());
                    work.as_mut().poll(context)
                })
                .await;
                running.dec();
                result
            })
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

/// Renders query statistics in Prometheus' format. Per-step statistics are included if `grid`
/// specifies the start and the step.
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
