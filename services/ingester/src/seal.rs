//! Seals each partition periodically, staggered across partitions, and early if it has accumulated
//! much unsealed data.

use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;
use varve_runtime::Watchdog;

use crate::Ingester;
use crate::error::{IngesterError, Result};
use crate::hosted::HostedReplica;

/// How long a round of the background task may take before it is reported as stalled.
const LONGEST_ROUND: Duration = Duration::from_secs(3600);
/// Interval between checks of a partition's unsealed memory.
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum delay before a failed seal is retried.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);
/// Minimum amount of unsealed data at which appends wait for a seal, in bytes.
const MIN_UNSEALED_LIMIT: u64 = 16 << 20;

impl Ingester {
    /// Refuses an append while the seals do not keep up with the tenant's writes.
    ///
    /// # Errors
    /// `SealsBehind` if the node's unsealed data is far above its threshold, a seal of the partition
    /// is due, and the tenant has written much of the partition's data.
    pub(crate) fn check_unsealed(&self, hosted: &HostedReplica, tenant: &str) -> Result<()> {
        let pool = &self.opener.open_samples;
        let limit =
            pool.limit().saturating_mul(2).saturating_add(self.series_memory.spare_for_samples());
        let (used, limit) = (pool.used(), limit.max(MIN_UNSEALED_LIMIT));
        if used > limit
            && hosted.partition.unsealed_bytes() >= self.memory_share()
            && hosted.partition.has_much_unsealed(tenant)
        {
            self.metrics.refused_inflight.inc();
            return Err(IngesterError::SealsBehind { used, limit });
        }
        Ok(())
    }

    /// Seals a partition periodically until `done` is canceled. The partitions' seals are staggered
    /// over the interval.
    pub(crate) async fn seal_loop(&self, hosted: &HostedReplica, done: &CancellationToken) {
        let interval = self.config.seal_interval.0;
        let (position, total) = {
            let replicas = self.replicas.read();
            let position = replicas.range(..=hosted.replica).count();
            (position as u32, replicas.len().max(1) as u32)
        };
        let mut pause = interval * position / total;
        let mut seals_early = true;
        let watchdog = Watchdog::start("sealing", interval, LONGEST_ROUND);
        hosted.count_inactive().await;
        // Only the wait is canceled. A seal in progress always completes.
        while done
            .run_until_cancelled(self.wait_for_seal(hosted, pause, seals_early))
            .await
            .is_some()
        {
            // A failed seal frees no memory. After a failure, ignore the memory threshold, which
            // would trigger an immediate retry.
            seals_early = self.seal_once(hosted, self.disk.is_under_pressure()).await;
            pause = if seals_early { interval } else { interval.min(MAX_RETRY_DELAY) };
            if seals_early {
                watchdog.completed();
            }
            // Followers count too, because they can become the leader at any time.
            hosted.count_inactive().await;
        }
    }

    /// Returns each partition's share of the memory for unsealed data, in bytes.
    fn memory_share(&self) -> u64 {
        let spare = self.series_memory.spare_for_samples();
        self.config.seal_memory_threshold.0.saturating_add(spare)
            / self.replicas.read().len().max(1) as u64
    }

    /// Seals all partitions sequentially.
    pub async fn seal_all(&self) {
        for hosted in self.hosted() {
            self.seal_once(&hosted, self.disk.is_under_pressure()).await;
        }
    }

    /// Seals a partition, in low-space mode if `low_space` is set. Returns whether it succeeded.
    ///
    /// A failure leaves the log unchanged, so no data is lost and the next seal includes it. Does
    /// nothing on a follower, which seals when its leader does.
    pub(crate) async fn seal_once(&self, hosted: &HostedReplica, low_space: bool) -> bool {
        if !hosted.leads() {
            return true;
        }
        let age = if low_space { Duration::ZERO } else { self.config.shipped_retention.0 };
        let release = self.cuts_to_release(hosted, age).await;
        let sealed = hosted.partition.seal_and_release(&release, low_space).await;
        if let Err(error) = &sealed {
            self.metrics.seal_failures.inc();
            tracing::warn!(partition = hosted.id, %error, "failed to seal partition; the next seal will include its data");
        }
        sealed.is_ok()
    }

    /// Waits until `pause` has elapsed or, with `seals_early`, until the partition's unsealed memory
    /// reaches its share.
    async fn wait_for_seal(&self, hosted: &HostedReplica, pause: Duration, seals_early: bool) {
        let end = Instant::now() + pause;
        loop {
            // Only the leader decides when to seal.
            let _ = timeout_at(end, hosted.wait_until(true)).await;
            sleep_until(end.min(Instant::now() + MEMORY_POLL_INTERVAL)).await;
            let is_full = hosted.partition.unsealed_bytes() >= self.memory_share();
            if Instant::now() >= end || (seals_early && is_full) {
                return;
            }
        }
    }
}
