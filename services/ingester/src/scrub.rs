//! Verifies the sealed files of all replicas in the background.
//!
//! Nothing else reads a follower's files. Its damage would otherwise be found only when it has to
//! take over, which is when another replica has already failed.

use std::time::Duration;

use tokio::time::{Instant, timeout};
use varve_runtime::Watchdog;

use crate::Ingester;

/// Minimum interval between two passes over all files.
const MIN_SCRUB_INTERVAL: Duration = Duration::from_secs(30);
/// The pause after a pass lasts this many times as long as the pass, which limits its share of the
/// disk's time to 1%.
const PAUSE_FACTOR: u32 = 100;
/// Maximum interval between two passes. A pass also takes long if the disk was stalled.
const MAX_SCRUB_INTERVAL: Duration = Duration::from_secs(3600);

impl Ingester {
    /// Verifies all replicas periodically, and at once when one of them is found to be damaged,
    /// because a failing disk rarely damages only one file. Never returns.
    pub(crate) async fn scrub_loop(self) {
        let watchdog = Watchdog::start("scrubbing", MAX_SCRUB_INTERVAL, Duration::ZERO);
        let mut pause = MIN_SCRUB_INTERVAL;
        loop {
            let _ = timeout(pause, self.damage_found.notified()).await;
            let started = Instant::now();
            for hosted in self.hosted() {
                if hosted.partition.scrub().await.is_ok() {
                    hosted.check_damage();
                }
            }
            watchdog.completed();
            pause =
                (started.elapsed() * PAUSE_FACTOR).clamp(MIN_SCRUB_INTERVAL, MAX_SCRUB_INTERVAL);
        }
    }
}
