//! The evaluation times (slots) of a group.
//!
//! Slots are derived from the group's name, so all rulers agree on them and groups are spread over
//! the interval.

use varve_model::Labels;

const NS_PER_MS: i64 = 1_000_000;

/// The slots of a group, one per interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Schedule {
    /// Interval between slots, in milliseconds.
    interval: i64,
    /// Time of the first slot after the epoch, in milliseconds.
    phase: i64,
}

impl Schedule {
    /// Creates the schedule that Prometheus would use for a group with this file and name.
    pub(crate) fn new(interval_ms: i64, file: &str, group: &str) -> Self {
        let hash = Labels::empty().builder().set("file", file).set("name", group).build().hash64();
        // Prometheus computes the phase in nanoseconds.
        let interval = Self::aligned(interval_ms).interval;
        let phase_ns = hash % (interval * NS_PER_MS).unsigned_abs();
        Self { interval, phase: phase_ns.cast_signed() / NS_PER_MS }
    }

    /// Creates a schedule whose slots are the multiples of the interval.
    pub(crate) fn aligned(interval_ms: i64) -> Self {
        Self { interval: interval_ms.clamp(1, i64::MAX / NS_PER_MS), phase: 0 }
    }

    /// Returns the latest slot at or before `time_ms`, in milliseconds since the epoch.
    pub(crate) fn last(&self, time_ms: i64) -> i64 {
        time_ms - (time_ms - self.phase).rem_euclid(self.interval)
    }

    /// Returns the first slot after `time_ms`.
    pub(crate) fn after(&self, time_ms: i64) -> i64 {
        self.last(time_ms) + self.interval
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_match_prometheus() {
        let cases = [
            (60_000, "rules.yml", "g", 17_426),
            (60_000, "/etc/prometheus/rules/a.yml", "node", 29_204),
            (60_000, "/etc/prometheus/rules/b.yml", "node", 31_228),
            (15_000, "rules.yml", "g", 2_426),
            (15_000, "/etc/prometheus/rules/a.yml", "node", 14_204),
        ];
        for (interval, file, group, first) in cases {
            let schedule = Schedule::new(interval, file, group);
            let day = 1_800_000_000_000;
            assert_eq!(schedule.last(day + first), day + first, "{file} {group}");
            assert_eq!(schedule.last(day + first - 1), day + first - interval);
            assert_eq!(schedule.after(day + first), day + first + interval);
        }
    }
}
