//! Detects a slow or stalled disk by sampling the WAL writer at every tick.

use std::collections::VecDeque;
use std::time::Duration;

use crate::Impairment;
use crate::config::CALL_TIMEOUT;

/// Duration from which a WAL write counts as slow.
const SLOW_WRITE: Duration = Duration::from_millis(400);
/// Number of slow writes within [`MEMORY`] at which the disk counts as slow.
const SLOW_WRITES: usize = 5;
/// Duration from which a single WAL write makes the node give up its leaderships.
const STALLED_WRITE: Duration = Duration::from_secs(1);
/// How long a slow write is remembered. Without this memory, leadership would move in circles when
/// all disks are slow.
const MEMORY: Duration = Duration::from_secs(30);

/// The condition of the disk that holds the WAL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskHealth {
    /// How long the current WAL write and sync has been running. Zero if the writer is idle.
    pub pending: Duration,
    /// The duration of the most recent slow write, if at least five writes took 400 ms or more in
    /// the last 30 seconds.
    pub slow: Option<Duration>,
}

impl DiskHealth {
    /// Returns whether the current write has taken so long that other replicas treat this node as
    /// down.
    pub fn is_stalled(&self) -> bool {
        self.pending >= CALL_TIMEOUT
    }
}

/// The recent history of WAL writes. Times are sums of ticks.
#[derive(Default)]
pub(crate) struct DiskMonitor {
    now: Duration,
    /// The write that was in progress at the last tick.
    write: Option<u64>,
    pending: Duration,
    /// The end time and the duration of each slow write within [`MEMORY`], oldest first.
    slow_writes: VecDeque<(Duration, Duration)>,
}

impl DiskMonitor {
    /// Records which write is in progress after another `tick` has passed.
    pub(crate) fn sample(&mut self, write: Option<u64>, tick: Duration) {
        self.now += tick;
        if write.is_some() && write == self.write {
            self.pending += tick;
        } else {
            if self.pending >= SLOW_WRITE {
                self.slow_writes.push_back((self.now, self.pending));
            }
            (self.write, self.pending) = (write, Duration::ZERO);
        }
        let now = self.now;
        while self.slow_writes.pop_front_if(|(ended, _)| *ended + MEMORY < now).is_some() {}
    }

    pub(crate) fn health(&self) -> DiskHealth {
        let is_slow = self.slow_writes.len() >= SLOW_WRITES;
        DiskHealth { pending: self.pending, slow: is_slow.then(|| self.last_slow_write()) }
    }

    pub(crate) fn impairment(&self) -> Impairment {
        let durations = self.slow_writes.iter().map(|(_, duration)| *duration);
        if durations.chain([self.pending]).any(|duration| duration >= STALLED_WRITE) {
            Impairment::StalledDisk
        } else if self.health().slow.is_some() {
            Impairment::SlowDisk
        } else {
            Impairment::None
        }
    }

    /// Returns how long the next write is expected to take. A single earlier stall says nothing
    /// about the next write, so it is ignored.
    pub(crate) fn expected_latency(&self) -> Duration {
        let repeated =
            if self.slow_writes.len() > 1 { self.last_slow_write() } else { Duration::ZERO };
        repeated.max(self.pending).min(STALLED_WRITE)
    }

    fn last_slow_write(&self) -> Duration {
        self.slow_writes.back().map_or(Duration::ZERO, |(_, duration)| *duration)
    }
}
