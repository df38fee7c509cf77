//! Frees disk space when it runs low or an append is refused.
//!
//! Data in memory counts several times toward the disk reserve, because it still has to be written
//! to a seal and a block. If only the reserve is exceeded, sealing therefore frees enough space.
//! Otherwise windows are cut early and their blocks are built one at a time. Shipped samples are
//! then dropped immediately, ignoring `ingester.shipped_retention`.
//!
//! While the bucket is unavailable, seals replace the WAL with files of at most the same size. The
//! next shipped block replaces those files in turn. [`crate::disk`] reserves the space for all of
//! these steps.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use varve_runtime::Backoff;

use crate::Ingester;
use crate::disk::DISK_POLL_INTERVAL;
use crate::error::Result;
use crate::hosted::HostedReplica;

/// Minimum interval between checks, however many appends are refused.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The schedule for the next attempt to free space by shipping.
struct ShipSchedule {
    next: Instant,
    backoff: Backoff,
    /// Whether the last attempt failed, or succeeded without freeing enough space to accept
    /// appends.
    ineffective: bool,
}

impl Ingester {
    /// Frees disk space whenever it is low. Never returns.
    pub(crate) async fn disk_pressure_loop(self) {
        let first = || ShipSchedule {
            next: Instant::now(),
            backoff: self.ship_backoff(),
            ineffective: false,
        };
        let mut schedule = first();
        loop {
            sleep(MIN_CHECK_INTERVAL).await;
            if timeout(DISK_POLL_INTERVAL, self.disk.refused()).await.is_ok() {
                // The refusal may be based on an estimate, so measure again.
                self.watch_disk_once();
            }
            match self.disk.reclaim_target() {
                Some(target) => self.free_space(target, &mut schedule).await,
                None => schedule = first(),
            }
        }
    }

    /// Tries to free `target` bytes. Seals each partition that is large enough to contribute, and
    /// ships those partitions if sealing frees too little.
    async fn free_space(&self, target: u64, schedule: &mut ShipSchedule) {
        let partitions = self.hosted();
        let share = target / (2 * partitions.len().max(1) as u64);
        let ships =
            Instant::now() >= schedule.next || (self.disk.refuses() && !schedule.ineffective);
        if !(ships && self.disk.is_full()) {
            for hosted in &partitions {
                if hosted.partition.disk_use().seal >= share {
                    self.seal_once(hosted, true).await;
                }
            }
            self.watch_disk_once();
            if !(ships && self.disk.is_under_pressure()) {
                return;
            }
        }
        let shipped = self.ship_to_free_space(&partitions, share).await;
        self.watch_disk_once();
        schedule.ineffective = shipped.is_err() || self.disk.refuses();
        let delay = schedule.backoff.next_delay();
        if let Err(error) = shipped {
            tracing::warn!(%error, retry_in = ?delay, "failed to free disk space by shipping, retrying");
        }
        schedule.next = Instant::now() + delay;
    }

    /// Ships and seals the partitions that use at least `share` bytes. Returns the first shipping
    /// error.
    async fn ship_to_free_space(
        &self,
        partitions: &[Arc<HostedReplica>],
        share: u64,
    ) -> Result<()> {
        for hosted in partitions {
            // Delete built blocks to free space, unless another task is shipping them.
            if let Ok(mut pending_blocks) = hosted.pending_blocks.try_lock() {
                pending_blocks.clear();
            }
        }
        let (mut bucket_down, mut first_error) = (false, None);
        for hosted in partitions {
            let used = hosted.partition.disk_use();
            if !bucket_down
                && used.log + used.sealed + used.block >= share
                && let Err(error) = self.ship_partition(hosted).await
            {
                bucket_down = error.kind().is_retryable();
                first_error.get_or_insert(error);
            }
            if !bucket_down || used.log >= share {
                self.seal_once(hosted, true).await;
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Ships all samples of a partition. Makes no new cuts while existing ones fail to ship.
    async fn ship_partition(&self, hosted: &HostedReplica) -> Result<()> {
        if !hosted.leads() {
            return Ok(());
        }
        let mut pending_blocks = hosted.pending_blocks.lock().await;
        self.ship_cuts(hosted, &mut pending_blocks).await?;
        for key in hosted.partition.uncut() {
            hosted.partition.cut(key.window_end, true).await?;
        }
        self.ship_cuts(hosted, &mut pending_blocks).await.map(drop)
    }
}
