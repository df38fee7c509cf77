//! The latest report of a peer's series memory.

use std::time::Duration;

use tokio::time::Instant;
use varve_wire::v1::SeriesMemoryReport;

/// Age from which a report belongs to a peer that is down. Peers report every second.
const MAX_AGE: Duration = Duration::from_secs(10);

/// A report and its arrival time.
pub(super) struct PeerReport {
    pub report: SeriesMemoryReport,
    received: Instant,
}

impl PeerReport {
    pub(super) fn new(report: SeriesMemoryReport) -> Self {
        Self { report, received: Instant::now() }
    }

    /// Returns the peer's retiring memory, if this node has `own` bytes. A peer that is down frees its
    /// retiring memory only when it returns. Writes must not wait for that once the other replicas have
    /// shipped, which is unknown while the peer `has_moving_groups`.
    pub(super) fn retiring(&self, own: u64, has_moving_groups: bool) -> u64 {
        let is_outdated = self.received.elapsed() >= MAX_AGE && !has_moving_groups;
        if is_outdated { self.report.retiring.min(own) } else { self.report.retiring }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn retiring_memory_of_a_silent_peer_ends_with_the_local_retiring_memory() {
        let peer = PeerReport::new(SeriesMemoryReport { retiring: 300, ..Default::default() });
        assert_eq!([0, 500].map(|own| peer.retiring(own, false)), [300, 300]);
        tokio::time::advance(Duration::from_secs(10)).await;
        assert_eq!([0, 500].map(|own| peer.retiring(own, false)), [0, 300]);
        assert_eq!(peer.retiring(0, true), 300);
    }
}
