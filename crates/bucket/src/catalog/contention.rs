//! Backoff between processes that compete to commit the next catalog version.
//!
//! One of the concurrent attempts always succeeds, so waiting for the contention to end gains
//! nothing. However, every failed attempt is a wasted write. After a conflict, a process therefore
//! retries with a probability of about 1/N, where N is the estimated number of competitors. If the
//! process does not retry, it pauses briefly, polls for new versions and decides again. Changes
//! that are queued in the meantime join its next attempt.
//!
//! Under contention, added blocks are listed directly in the manifest, so an attempt and a poll
//! each cost one request.

use std::sync::Arc;
use std::time::Duration;

use varve_model::TenantId;
use varve_runtime::random_fraction;

use super::error::{CatalogError, Result};
use super::queue::Pending;
use super::snapshot::Snapshot;
use super::tenant::{Inner, Tenant};

/// Estimated number of competing processes after a commit's first conflict.
const INITIAL_COMPETITORS: f64 = 4.0;
/// Target number of concurrent attempts among all competitors. A higher value wastes requests, and
/// a lower value wastes time.
const TARGET_ATTEMPTS: f64 = 1.0;
/// Factor applied to the estimated number of competitors when a poll finds no new version.
const IDLE_POLL_FACTOR: f64 = 0.75;
/// Factor applied to the estimated number of competitors after each conflict except the first.
const CONFLICT_FACTOR: f64 = 2.0;
/// Maximum pause between two polls.
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A committer's estimate of the contention on a catalog.
pub(crate) struct Contention {
    started_ms: i64,
    lost: u32,
    /// Estimated number of competing committers.
    competitors: f64,
    /// Approximate duration of one request.
    request: Duration,
}

impl Contention {
    pub(crate) fn new(started_ms: i64) -> Self {
        Self { started_ms, lost: 0, competitors: 0.0, request: Duration::ZERO }
    }

    /// Returns whether this commit has had no conflicts so far.
    pub(crate) fn is_uncontended(&self) -> bool {
        self.lost == 0
    }

    /// Records a conflict with another committer. `request` is the observed duration of one
    /// request.
    pub(crate) fn record_conflict(&mut self, request: Duration) {
        self.lost += 1;
        self.competitors =
            if self.lost == 1 { INITIAL_COMPETITORS } else { self.competitors * CONFLICT_FACTOR };
        self.request = request.min(MAX_POLL_INTERVAL);
    }

    /// Updates the estimated number of competitors after a poll that found `versions` new versions.
    fn record_poll(&mut self, versions: u64) {
        self.competitors = match versions {
            0 => self.competitors * IDLE_POLL_FACTOR,
            some => self.competitors - some as f64,
        };
        self.competitors = self.competitors.max(1.0);
    }

    fn should_try(&self) -> bool {
        random_fraction() < TARGET_ATTEMPTS / self.competitors
    }

    /// Returns a random pause between polls, of up to half the duration of a request. The poll
    /// itself adds the duration of one request.
    fn pause(&self) -> Duration {
        self.request.mul_f64(0.5 * random_fraction())
    }
}

impl Inner {
    /// Backs off until this committer should try again, and returns the version to build on. Fails
    /// with `Contended` when the commit timeout is reached.
    pub(crate) async fn back_off(
        &self,
        tenant: &TenantId,
        state: &Tenant,
        batch: &[Pending],
        contention: &mut Contention,
    ) -> Result<Arc<Snapshot>> {
        let mut last = None;
        loop {
            let ms = self.clock.now_ms().saturating_sub(contention.started_ms);
            if ms >= self.config.commit_timeout.as_ms() {
                let (tenant, lost) = (tenant.clone(), contention.lost);
                return Err(CatalogError::Contended { tenant, lost, ms });
            }
            let base = self.catch_up(tenant, state).await?;
            if let Some(last) = last {
                contention.record_poll(base.version().saturating_sub(last));
            }
            if last != Some(base.version()) {
                // Prefetch the leaves that the batch changes.
                self.apply_all(&base, batch).await;
            }
            if contention.should_try() {
                return Ok(base);
            }
            last = Some(base.version());
            tokio::time::sleep(contention.pause()).await;
        }
    }
}
