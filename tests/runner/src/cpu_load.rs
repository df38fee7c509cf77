//! Measures whether the machine has CPU time left for another test.

use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(200);

/// Observes the CPUs for a moment, and returns whether a quarter of their time was available.
/// Returns true on systems other than Linux.
pub(crate) fn has_capacity() -> bool {
    let read = || Ticks::parse(&std::fs::read_to_string("/proc/stat").ok()?);
    let Some(before) = read() else { return true };
    std::thread::sleep(INTERVAL);
    read().is_none_or(|after| after.has_capacity_since(before))
}

/// The time of all CPUs since the system started.
#[derive(Clone, Copy)]
struct Ticks {
    /// Idle time, and the time of processes with a lowered priority.
    available: u64,
    total: u64,
}

impl Ticks {
    fn parse(stat: &str) -> Option<Self> {
        // The columns after the eighth repeat parts of the first two.
        let columns = stat.split_whitespace().skip(1).take(8);
        let ticks: Vec<u64> = columns.map(|column| column.parse().ok()).collect::<Option<_>>()?;
        let [_user, nice, _system, idle, iowait, ..] = ticks[..] else { return None };
        Some(Self { available: nice + idle + iowait, total: ticks.iter().sum() })
    }

    fn has_capacity_since(self, before: Self) -> bool {
        4 * self.available.saturating_sub(before.available)
            >= self.total.saturating_sub(before.total)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn background_work_counts_as_available_time() {
        let ticks = |line| Ticks::parse(line).expect("parse the line");
        let before = ticks("cpu  100 100 100 100 100 0 0 0 0 0\ncpu0 1");
        assert!(ticks("cpu  110 130 100 100 100 0 0 0 0 0").has_capacity_since(before));
        assert!(ticks("cpu  120 100 110 105 105 0 0 0 0 0").has_capacity_since(before));
        assert!(!ticks("cpu  120 102 110 102 100 0 0 6 0 0").has_capacity_since(before));
    }
}
