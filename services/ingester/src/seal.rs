//! Seals each partition periodically, staggered across partitions, and early if it has accumulated
//! much unsealed data.

use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;
use varve_runtime::Watchdog;

use crate::Ingester;
use crate::hosted::HostedReplica;

/// How long a round of the background task may take before it is reported as stalled.
const LONGEST_ROUND: Duration = Duration::from_secs(3600);
/// Interval between checks of a partition's unsealed memory.
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum delay before a failed seal is retried.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);

impl Ingester {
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
        let mut threshold = self.memory_share();
        let watchdog = Watchdog::start("sealing", interval, LONGEST_ROUND);
        hosted.count_inactive().await;
        // Only the wait is canceled. A seal in progress always completes.
        while done.run_until_cancelled(wait(hosted, pause, threshold)).await.is_some() {
            // A failed seal frees no memory. After a failure, ignore the memory threshold, which
            // would trigger an immediate retry.
            (pause, threshold) = match self.seal_once(hosted, self.disk.is_under_pressure()).await {
                true => {
                    watchdog.completed();
                    (interval, self.memory_share())
                }
                false => (interval.min(MAX_RETRY_DELAY), u64::MAX),
            };
            if hosted.leads() {
                self.report_collisions(hosted).await;
            }
            // Followers count too, because they can become the leader at any time.
            hosted.count_inactive().await;
        }
    }

    /// Returns each partition's share of `ingester.seal_memory_threshold`, in bytes.
    fn memory_share(&self) -> u64 {
        self.config.seal_memory_threshold.0 / self.replicas.read().len().max(1) as u64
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
}

/// Waits until `pause` has elapsed or the partition's unsealed memory reaches `share`.
async fn wait(hosted: &HostedReplica, pause: Duration, share: u64) {
    let end = Instant::now() + pause;
    loop {
        // Only the leader decides when to seal.
        let _ = timeout_at(end, hosted.wait_until(true)).await;
        sleep_until(end.min(Instant::now() + MEMORY_POLL_INTERVAL)).await;
        if Instant::now() >= end || hosted.partition.unsealed_bytes() >= share {
            return;
        }
    }
}
