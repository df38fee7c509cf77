//! Execution of one PromQL query: queueing, evaluation on a dedicated thread, and cancellation.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;
use varve_model::{Error, ErrorKind, TenantId};
use varve_promql::engine::{Cancel, Query};
use varve_promql::source::{MemoryBudget, Reservation};
use varve_promql::value::{QueryOutput, QueryStats, QueryValue};
use varve_runtime::cpu::CpuShare;
use varve_service::{QueryResponse, Stats};

use crate::sources::Sources;
use crate::{Service, spans};

/// Maximum number of local tenants that one query evaluates at a time. Each has its own memory limit.
const MAX_CONCURRENT_TENANTS: usize = 4;

/// The state that all parts of one evaluation share. Dropping it cancels the evaluation.
pub(crate) struct Evaluation {
    pub(crate) cancel: Cancel,
    pub(crate) deadline: Instant,
    pub(crate) tenant_slots: Arc<Semaphore>,
}

impl Evaluation {
    /// Starts an evaluation that times out at `deadline`.
    pub(crate) fn until(deadline: Instant) -> Self {
        let tenant_slots = Arc::new(Semaphore::new(MAX_CONCURRENT_TENANTS));
        Self { cancel: Cancel::default(), deadline, tenant_slots }
    }
}

impl Drop for Evaluation {
    fn drop(&mut self) {
        self.cancel.cancel();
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
    /// Runs a query over `sources` with the timeout `limit`.
    pub(crate) async fn run(
        &self,
        sources: &Sources,
        tenant: TenantId,
        query: Query,
        (limit, stats): (Duration, Stats),
    ) -> Result<QueryResponse<QueryValue>, Error> {
        let exact_stats = stats != Stats::None;
        let query =
            Query { exact_stats, exact_series_count: exact_stats || self.log.is_some(), ..query };
        let started = Instant::now();
        let mut waited = Duration::ZERO;
        let work = async {
            let _permit = self.acquire_permit(&tenant).await?;
            waited = started.elapsed();
            let evaluation = Evaluation::until(started + limit);
            let evaluate = || {
                let run = sources.evaluate(self, &evaluation, query.clone());
                self.on_own_thread(&tenant, &evaluation, run)
            };
            sources.checked(sources.with_restarts(evaluate).await?)
        };
        let span = spans::query(&tenant, &query);
        let outcome = span.clone().instrument_result(with_timeout("query", limit, work)).await;
        let cost = outcome.as_ref().map(|found| found.value.stats.clone()).unwrap_or_default();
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
        let (output, response) = outcome?.split();
        let (warnings, infos) = (output.warnings(&query.text), output.infos(&query.text));
        let QueryOutput { value, plan: analysis, .. } = output;
        // The engine has released its reservations, and the client has yet to receive the result.
        let budget: Arc<dyn MemoryBudget> = sources.session().budget();
        let reservation = Some(Arc::new(Reservation::new(&budget, value.memory())?));
        let mut response = response.with_value(value);
        // Warnings about missing data come first, because the API truncates the list.
        response.warnings.extend(warnings);
        response.infos.extend(infos);
        Ok(QueryResponse { stats, analysis, reservation, ..response })
    }

    /// Runs `work` on a dedicated thread, and charges its CPU time to the request and to `tenant`.
    pub(crate) async fn on_own_thread<T: Send + 'static>(
        &self,
        tenant: &TenantId,
        Evaluation { cancel, deadline, .. }: &Evaluation,
        work: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, Error> {
        let (share, meter) = (CpuShare::of(tenant.as_str()), self.reader.meter().clone());
        let (running, request) = (self.metrics.running.clone(), self.request.clone());
        let token = cancel.clone();
        let evaluation = varve_runtime::spawn_on_own_thread(async move || {
            running.inc();
            let mut work = pin!(meter.measure(share.measure(token.guard(work))));
            let result = poll_fn(|context| {
                let _guard = request.as_ref().map(|request| request.begin_computation());
                work.as_mut().poll(context)
            })
            .await;
            running.dec();
            result
        });
        let expiry = async {
            tokio::time::sleep_until((*deadline).into()).await;
            cancel.expire();
        };
        tokio::pin!(evaluation);
        let result = tokio::select! {
            result = &mut evaluation => result,
            () = expiry => evaluation.await,
        };
        match result {
            Ok(output) => output,
            Err(error) if error.is_cancelled() => {
                Err(Error::new(ErrorKind::Unavailable, "the querier is shutting down"))
            }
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
