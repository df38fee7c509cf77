//! Reports a reference cache that is too small in the cluster status. The condition is the same as
//! for the `VarveReferenceCacheFull` alert.

use std::time::{Duration, Instant};

use varve_runtime::failpoint;
use varve_wire::v1::ClusterProblem;

use crate::Distributor;

/// Length of the windows in which the cache's miss ratio is measured.
const WINDOW: Duration = Duration::from_secs(10 * 60);
/// Number of consecutive windows with a full cache after which the problem is reported. A cache is
/// briefly full after many pods are replaced.
const MIN_FULL_WINDOWS: u32 = 3;
/// Maximum share of lookups that may miss a full cache, in percent.
const MAX_MISS_PERCENT: u64 = 10;

/// Returns [`WINDOW`], unless a test has shortened it.
fn window() -> Duration {
    failpoint!("distributor.short-cache-window", |_| Duration::from_millis(500));
    WINDOW
}

/// The values of the reference cache's counters.
#[derive(Clone, Copy, Default)]
pub(crate) struct CacheCounts {
    pub(crate) hits: u64,
    pub(crate) misses: u64,
    pub(crate) rejections: u64,
}

/// The recent history of the reference cache.
pub(crate) struct CacheHealth {
    window_start: Instant,
    /// The counters at `window_start`.
    counts: CacheCounts,
    /// Number of consecutive windows in which the cache was full and missed too often.
    full_windows: u32,
}

impl CacheHealth {
    pub(crate) fn new(now: Instant) -> Self {
        Self { window_start: now, counts: CacheCounts::default(), full_windows: 0 }
    }

    /// Ends the current window if it is over, and returns whether the cache is too small.
    fn is_too_small(&mut self, now: Instant, counts: impl FnOnce() -> CacheCounts) -> bool {
        if now.saturating_duration_since(self.window_start) >= window() {
            let counts = counts();
            let misses = counts.misses - self.counts.misses;
            let lookups = misses + (counts.hits - self.counts.hits);
            let is_full = counts.rejections > self.counts.rejections
                && misses * 100 > lookups * MAX_MISS_PERCENT;
            let full_windows = if is_full { self.full_windows + 1 } else { 0 };
            *self = Self { window_start: now, counts, full_windows };
        }
        self.full_windows >= MIN_FULL_WINDOWS
    }
}

impl Distributor {
    /// Returns a problem if the reference cache has been too small for 30 minutes. `node` describes
    /// this node. Call this method regularly, because it also takes the measurements.
    pub fn problem(&self, node: &str) -> Option<ClusterProblem> {
        let now = self.clock.monotonic();
        let is_too_small =
            self.cache_health.lock().is_too_small(now, || self.metrics.cache_counts());
        is_too_small.then(|| ClusterProblem {
            summary: format!(
                "the reference cache of {node} is too small for the active series, so writes use \
                 more CPU time, network traffic and WAL space"
            ),
            impact: String::new(),
            remedy: "drop unneeded series, or raise distributor.reference_cache_size".to_owned(),
            runbook: "VarveReferenceCacheFull".to_owned(),
            group: "reference caches are too small".to_owned(),
            ..Default::default()
        })
    }
}
