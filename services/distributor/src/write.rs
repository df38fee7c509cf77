//! One write, top to bottom: turn, plan (walk, validate, look up, shard), rate,
//! forward, answer.
//!
//! When the answer counts a sample as written, it is on the disk of its
//! partition's ingester.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::{Instant, timeout};
use varve_api::{Admission, RequestRoom, WriteFailure, Writer, Written};
use varve_model::TenantId;
use varve_runtime::Reservation;
use varve_wire::remote_write::RawRequest;

use crate::forward::{Forwarder, Outcome};
use crate::plan::Planner;
use crate::shard::Shards;
use crate::validate::Times;
use crate::{Distributor, Limits, Metrics, WriteError, reply};

/// A request that takes longer than this waits for an ingester rather than for a processor,
/// and lets the next one begin.
const WORK: Duration = Duration::from_secs(2);

/// What one request holds.
struct Arriving {
    share: Reservation,
    metrics: Arc<Metrics>,
    retry_after: Duration,
}

impl RequestRoom for Arriving {
    fn grow(&mut self, bytes: u64) -> Result<(), WriteFailure> {
        self.share.grow(bytes).map_err(|e| {
            self.metrics.overloaded();
            reply::failure(&WriteError::Overloaded(e), self.retry_after)
        })
    }
}

#[async_trait]
impl Writer for Distributor {
    fn admit(&self, tenant: &TenantId) -> Admission {
        let limits = self.limits.borrow();
        let limits = limits.tenant(tenant);
        let share = self.inflight.reservation(tenant.as_str());
        let (metrics, retry_after) = (Arc::clone(&self.metrics), self.config.retry_after.0);
        let max_decompressed = limits.max_decompressed_bytes.0;
        Admission {
            max_body: limits.max_request_bytes.0,
            max_decompressed: usize::try_from(max_decompressed).unwrap_or(usize::MAX),
            room: Box::new(Arriving { share, metrics, retry_after }),
        }
    }

    fn otlp_options(&self, tenant: &TenantId) -> varve_otlp::Options {
        self.limits.borrow().tenant(tenant).otlp.clone()
    }

    async fn write(&self, tenant: TenantId, request: RawRequest) -> Written {
        self.answer(tenant, request, true).await
    }

    async fn write_results(&self, tenant: TenantId, request: RawRequest) -> Written {
        self.answer(tenant, request, false).await
    }
}

impl Distributor {
    /// Whatever becomes of a request is an answer. `is_sent` says whether senders have brought
    /// it.
    async fn answer(&self, tenant: TenantId, request: RawRequest, is_sent: bool) -> Written {
        let started = self.clock.monotonic();
        let written = self.in_turn(&tenant, &request, is_sent).await.unwrap_or_else(|e| {
            self.log_error(&tenant, &e);
            reply::failure(&e, self.config.retry_after.0).into()
        });
        let took = self.clock.monotonic().saturating_duration_since(started);
        self.metrics.request(request.protocol(), &written, took.as_secs_f64());
        self.metrics.cached(self.references.len());
        written
    }

    /// Takes a request when its turn comes, or refuses it while it has cost little.
    async fn in_turn(
        &self,
        tenant: &TenantId,
        request: &RawRequest,
        is_sent: bool,
    ) -> Result<Written, WriteError> {
        let patience = self.config.request_timeout.0;
        let deadline = Instant::now() + patience;
        let Ok(Ok(turn)) = timeout(patience / 2, self.turns.enter(tenant.as_str())).await else {
            self.metrics.overloaded();
            return Err(WriteError::Busy(self.config.max_concurrent));
        };
        let mut work = pin!(self.take(tenant, request, is_sent, deadline));
        if let Ok(written) = timeout(WORK, &mut work).await {
            return written;
        }
        drop(turn);
        work.await
    }

    /// The story of one request.
    async fn take(
        &self,
        tenant: &TenantId,
        request: &RawRequest,
        is_sent: bool,
        deadline: Instant,
    ) -> Result<Written, WriteError> {
        let limits = self.limits.borrow().tenant(tenant).clone();
        let fingerprints = self.fingerprints.tenant(tenant);
        let count = self.partitions.count();
        let spread = self.partitions.spread(tenant);
        let shards = Shards::new(tenant, count, &limits, spread);
        let generation = limits.generation(count, shards.len());
        let plan = Planner {
            tenant,
            limits: &limits,
            generation,
            shards: &shards,
            references: &self.references,
            senders: &self.senders,
            known_senders: self.senders.all(),
            fingerprints: &fingerprints,
            times: Times::new(self.clock.now_ms(), &limits),
        }
        .plan(request)?;

        let received = plan.received;
        self.metrics.received(received);
        self.metrics.lookups(plan.lookups);
        self.check_rate(tenant, &limits, received).inspect_err(|why| {
            if is_sent {
                self.senders.note_rate(&plan.brought, &why.to_string(), self.clock.now_ms());
            }
        })?;

        let forwarder = Forwarder {
            partitions: &*self.partitions,
            references: &self.references,
            tenant,
            limits: &limits,
            metrics: &self.metrics,
            request,
            fingerprints: &fingerprints,
            generation,
            max_series: shards.share(limits.max_series, spread, self.clock.now_ms()),
            out_of_order_window_ms: limits.out_of_order_window.as_ms(),
            deadline,
            backoff: self.config.retry_backoff.0,
        };
        let mut outcome = forwarder.forward(plan.batches).await;
        outcome.refusals.merge(plan.refusals);
        // Their senders are to take them for written.
        let [samples, histograms, exemplars] = plan.left_out;
        outcome.samples += samples;
        outcome.histograms += histograms;
        outcome.exemplars += exemplars;
        self.metrics.left_out(samples + histograms);

        if !outcome.errors.is_empty() {
            // The sender will repeat all of it.
            self.rates.give_back(tenant, received);
        }
        let retry_after = self.config.retry_after.0;
        let written = reply::written(&outcome, request, &fingerprints, retry_after);
        self.report(tenant, &outcome, &written);
        if is_sent {
            let (refusals, message) = (&outcome.refusals, &written.refused.message);
            self.senders.note(&plan.brought, refusals, message, self.clock.now_ms());
        }
        Ok(written)
    }

    fn check_rate(
        &self,
        tenant: &TenantId,
        limits: &Limits,
        samples: u64,
    ) -> Result<(), WriteError> {
        let (rate, burst) = (limits.ingestion_rate, limits.burst());
        let drops = limits.ingestion_rate_drops;
        let now = self.clock.monotonic();
        self.rates
            .take(tenant, (rate, burst), samples, now)
            .map_err(|retry_after| WriteError::Rate { samples, rate, burst, retry_after, drops })
    }

    fn report(&self, tenant: &TenantId, outcome: &Outcome, written: &Written) {
        self.metrics.written(outcome.samples, outcome.histograms, outcome.exemplars);
        self.metrics.refused(&outcome.refusals);
        for e in &outcome.errors {
            self.log_error(tenant, e);
        }
        if !outcome.refusals.is_empty()
            && let Some(suppressed) = self.refusals_log.pass(self.clock.monotonic())
        {
            let message = &written.refused.message;
            tracing::warn!(%tenant, suppressed, "samples were refused: {message}");
        }
    }

    fn log_error(&self, tenant: &TenantId, e: &WriteError) {
        if let Some(suppressed) = self.errors_log.pass(self.clock.monotonic()) {
            tracing::warn!(%tenant, suppressed, "write was not taken: {e}");
        }
    }
}
