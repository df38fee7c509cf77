//! Handles a write request from start to end.
//!
//! A request waits for a concurrency permit and is then planned: its series are decoded, validated,
//! looked up in the reference cache and assigned to partitions. After the rate limit check, the
//! batches are forwarded and the response is built.
//!
//! A sample that the response counts as written is durable in its partition.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::{Instant, timeout};
use varve_model::{Deletion, TenantId};
use varve_otlp::DeltaPolicy;
use varve_runtime::cpu::CpuShare;
use varve_runtime::trace::Span;
use varve_service::{Admission, Producer, WriteFailure, WriteResult, Writer, decode_message};
use varve_wire::remote_write::RawRequest;

use crate::forward::{Forwarder, Outcome};
use crate::plan::Planner;
use crate::rate::RateLimiter;
use crate::shard::Shards;
use crate::validate::TimeBounds;
use crate::{Distributor, Limits, RateLimitStatus, Reason, WriteError, reply};

/// Time after which a request releases its concurrency permit. A request that takes this long is
/// waiting for an ingester, not using CPU.
const MAX_PERMIT_HOLD: Duration = Duration::from_secs(2);

/// Rule results may exceed `max_series` by this share of the limit.
const RULE_SERIES_RESERVE_PERCENT: u64 = 20;

/// The origin of a write request.
#[derive(Clone, Copy)]
enum Source<'a> {
    /// A sender. Only these requests count toward sender statistics.
    Sender,
    /// The repair of a sender's gaps, which must not restore these deletions.
    Repair(&'a [Deletion]),
    Internal(Producer),
}

#[async_trait]
impl Writer for Distributor {
    fn admit(&self, tenant: &TenantId) -> Admission {
        let limits = self.limits.borrow();
        let limits = limits.tenant(tenant);
        let max_decompressed = limits.max_decompressed_bytes.0;
        Admission {
            max_body: limits.max_request_bytes.0,
            max_decompressed: usize::try_from(max_decompressed).unwrap_or(usize::MAX),
            memory: self.inflight.admit(tenant, Arc::clone(&self.metrics)),
            retry_after: self.config.retry_after.0,
        }
    }

    fn otlp_options(&self, tenant: &TenantId) -> varve_otlp::Options {
        self.limits.borrow().tenant(tenant).otlp.clone()
    }

    fn otlp_deltas(&self, tenant: &TenantId) -> DeltaPolicy {
        let limits = self.limits.borrow();
        let limits = limits.tenant(tenant);
        match limits.otlp_native_delta_ingestion {
            true => DeltaPolicy::Enabled { replica_labels: limits.ha_replica_labels.clone() },
            false => DeltaPolicy::Disabled,
        }
    }

    async fn write(&self, tenant: TenantId, request: RawRequest) -> WriteResult {
        self.handle(tenant, request, Source::Sender).await
    }

    async fn repair(
        &self,
        tenant: TenantId,
        request: RawRequest,
        deleted: &[Deletion],
    ) -> WriteResult {
        self.handle(tenant, request, Source::Repair(deleted)).await
    }

    async fn write_results(
        &self,
        tenant: TenantId,
        request: RawRequest,
        producer: Producer,
    ) -> WriteResult {
        self.handle(tenant, request, Source::Internal(producer)).await
    }
}

impl Distributor {
    /// Handles a request. Errors are logged and reported in the returned `WriteResult`.
    async fn handle(
        &self,
        tenant: TenantId,
        request: RawRequest,
        source: Source<'_>,
    ) -> WriteResult {
        if let Err(error) = self.tenants.deleted.check_write(&tenant) {
            return WriteFailure::from(error).into();
        }
        let started = self.clock.monotonic();
        self.references.set_time(started);
        let written =
            self.process_with_permit(&tenant, &request, source).await.unwrap_or_else(|e| {
                self.log_error(&tenant, &e);
                reply::failure(&e, self.config.retry_after.0).into()
            });
        if !self.tenants.exists(&tenant) {
            self.remove_state(&tenant);
        }
        let elapsed = self.clock.monotonic().saturating_duration_since(started);
        self.metrics.request(request.protocol(), &written, elapsed.as_secs_f64());
        written
    }

    /// Removes the state that a refused request has created for a tenant that does not exist.
    fn remove_state(&self, tenant: &TenantId) {
        self.tenants.usage.remove(tenant);
        for (senders, rates) in
            [(&self.senders, &self.rates), (&self.internal_senders, &self.rule_rates)]
        {
            senders.remove(tenant);
            rates.remove(tenant);
        }
    }

    /// Processes a request once it has a concurrency permit. If the wait times out, the request
    /// fails before any work is spent on it.
    async fn process_with_permit(
        &self,
        tenant: &TenantId,
        request: &RawRequest,
        source: Source<'_>,
    ) -> Result<WriteResult, WriteError> {
        let request_timeout = self.config.request_timeout.0;
        let deadline = Instant::now() + request_timeout;
        let queued = Span::start("queue");
        let Ok(Ok(permit)) =
            timeout(request_timeout / 2, self.concurrency.acquire(tenant.as_str())).await
        else {
            self.metrics.overloaded();
            return Err(WriteError::Busy(self.config.max_concurrent));
        };
        drop(queued);
        let mut work = pin!(self.process(tenant, request, source, deadline));
        if let Ok(written) = timeout(MAX_PERMIT_HOLD, &mut work).await {
            return written;
        }
        drop(permit);
        work.await
    }

    /// Plans, rate-limits and forwards a request.
    async fn process(
        &self,
        tenant: &TenantId,
        request: &RawRequest,
        source: Source<'_>,
        deadline: Instant,
    ) -> Result<WriteResult, WriteError> {
        let overrides = Arc::clone(&self.limits.borrow());
        let limits = overrides.tenant(tenant);
        let fingerprints = self.fingerprints.tenant(tenant);
        let count = self.partitions.count();
        let spread = self.partitions.spread(tenant);
        let shards = Shards::new(tenant, count, limits, spread);
        let is_internal = matches!(source, Source::Internal(_));
        let senders = if is_internal { &self.internal_senders } else { &self.senders }.of(tenant);
        // Cached entries hold sender IDs, which are valid for one epoch.
        let generation = limits.generation(count, shards.len()).wrapping_add(senders.epoch);
        let now_ms = self.clock.now_ms();
        let planner = Planner {
            tenant,
            limits,
            generation,
            shards: &shards,
            references: &self.references,
            senders: &senders,
            known_senders: senders.all(),
            is_internal,
            deleted: if let Source::Repair(deleted) = source { deleted } else { &[] },
            now_ms,
            fingerprints: &fingerprints,
            times: TimeBounds::new(now_ms, limits),
        };
        let plan =
            decode_message(tenant.as_str(), request.size(), move || planner.plan(request)).await?;

        match source {
            _ if plan.batches.is_empty() => {}
            // Rules and pushed groups were admitted when they were stored.
            Source::Internal(_) => self.tenants.add_existing(tenant),
            Source::Sender | Source::Repair(_) => {
                self.tenants.admit(tenant).await.map_err(WriteError::Tenant)?;
            }
        }

        let received = plan.received;
        Span::current().set_number("varve.samples", received);
        self.metrics.received(received);
        self.metrics.lookups(plan.lookups);
        let (rates, series_reserve) = match source {
            Source::Internal(Producer::Ruler) => {
                let reserve = limits.max_series.saturating_mul(RULE_SERIES_RESERVE_PERCENT);
                (&self.rule_rates, reserve.div_ceil(100))
            }
            _ => (&self.rates, 0),
        };
        // A repair leaves half of the burst to live writes.
        let reserve = if matches!(source, Source::Repair(_)) { limits.burst() / 2 } else { 0 };
        self.check_rate(rates, tenant, limits, (received, reserve)).inspect_err(|error| {
            self.tenants.usage.record_write(tenant, 0, [("rate_limited", received)]);
            if matches!(source, Source::Sender) {
                senders.record_rate_limited(
                    &plan.sender_stats,
                    &error.to_string(),
                    self.clock.now_ms(),
                );
            }
        })?;

        let forwarder = Forwarder {
            partitions: &*self.partitions,
            references: &self.references,
            senders: &senders,
            tenant,
            limits,
            metrics: &self.metrics,
            request,
            fingerprints: &fingerprints,
            generation,
            shards: &shards,
            max_series: limits.max_series.saturating_add(series_reserve),
            is_rule_result: matches!(source, Source::Internal(Producer::Ruler)),
            rule_reserve: series_reserve,
            reached_limits: &self.reached_limits,
            out_of_order_window_ms: limits.out_of_order_window.as_ms(),
            deadline,
            min_backoff: self.config.min_backoff.0,
        };
        let mut outcome =
            CpuShare::of(tenant.as_str()).measure(forwarder.forward(plan.batches)).await;
        outcome.refusals.merge(plan.refusals);
        if matches!(source, Source::Repair(_)) {
            // The sender's storage returns a histogram with other empty buckets than its queue has sent.
            outcome.refusals.remove(Reason::Duplicate);
        }
        let [samples, histograms, exemplars] = plan.dropped;
        // After an error, the sender retries the whole request, which is counted then.
        if outcome.errors.is_empty() {
            let rejected =
                outcome.refusals.of_samples().chain([("relabeled", samples + histograms)]);
            self.tenants.usage.record_write(tenant, outcome.samples + outcome.histograms, rejected);
        }
        // Report samples that relabeling dropped as written, so that senders do not treat them as
        // lost.
        outcome.samples += samples;
        outcome.histograms += histograms;
        outcome.exemplars += exemplars;
        self.metrics.dropped(samples + histograms);

        if !outcome.errors.is_empty() {
            // Refund the rate limit tokens, because the sender will retry the whole request.
            rates.refund(tenant, received);
        }
        let retry_after = self.config.retry_after.0;
        let written = reply::written(&outcome, request, &fingerprints, retry_after);
        self.report(tenant, &outcome, &written);
        if matches!(source, Source::Sender) {
            let (refusals, message) = (&outcome.refusals, &written.refused.message);
            let (stats, now_ms) = (&plan.sender_stats, self.clock.now_ms());
            match outcome.errors.is_empty() {
                true => senders.record(stats, refusals, message, now_ms),
                false => senders.record_failure(stats, now_ms),
            }
        }
        Ok(written)
    }

    fn check_rate(
        &self,
        rates: &RateLimiter,
        tenant: &TenantId,
        limits: &Limits,
        (samples, reserve): (u64, u64),
    ) -> Result<(), WriteError> {
        let (rate, burst) = (limits.ingestion_rate, limits.burst());
        let drops = limits.rate_limit_status_code == RateLimitStatus::TooManyRequests;
        let now = self.clock.monotonic();
        rates
            .take(tenant, (rate, burst), (samples, reserve), now)
            .map_err(|retry_after| WriteError::Rate { samples, rate, burst, retry_after, drops })
    }

    fn report(&self, tenant: &TenantId, outcome: &Outcome, written: &WriteResult) {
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
            tracing::warn!(%tenant, suppressed, "write request failed: {e}");
        }
    }
}
