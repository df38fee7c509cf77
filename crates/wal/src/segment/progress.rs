//! Tracks whether the writer is waiting for the disk, so that a slow or stalled disk can be
//! detected from another thread.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Shared;

/// Interval at which a simulated sync checks whether the disk's latency has changed.
const SIMULATED_SYNC_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A counter that is incremented at the start and at the end of each write. Its value is odd while
/// a write is in progress.
#[derive(Default)]
pub(super) struct WriteProgress(AtomicU64);

/// A write in progress, which ends when this guard is dropped.
pub(super) struct WriteGuard<'a> {
    progress: &'a WriteProgress,
    number: u64,
}

impl WriteProgress {
    /// Starts a write, or joins the write in progress.
    pub(super) fn begin(&self) -> WriteGuard<'_> {
        WriteGuard { progress: self, number: self.0.fetch_or(1, Ordering::Relaxed) | 1 }
    }

    /// Returns the number of the write in progress.
    pub(super) fn current(&self) -> Option<u64> {
        Some(self.0.load(Ordering::Relaxed)).filter(|number| number % 2 == 1)
    }
}

impl Drop for WriteGuard<'_> {
    fn drop(&mut self) {
        let (counter, order) = (&self.progress.0, Ordering::Relaxed);
        // The exchange fails if another guard of the same write has already ended it.
        let _ = counter.compare_exchange(self.number, self.number + 1, order, order);
    }
}

impl Shared {
    /// Waits for as long as a sync of the simulated disk takes. Concurrent callers share one sync.
    pub(super) async fn wait_for_simulated_sync(&self) {
        if self.disk.simulated_sync_latency().is_zero() {
            return;
        }
        let (write, started) = (self.progress.begin(), Instant::now());
        while self.progress.current() == Some(write.number)
            && started.elapsed() < self.disk.simulated_sync_latency()
        {
            sleep(SIMULATED_SYNC_POLL_INTERVAL).await;
        }
    }
}
