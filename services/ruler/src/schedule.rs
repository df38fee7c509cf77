//! The evaluation times (slots) of a group.
//!
//! Slots are derived from the group's name, so all rulers agree on them and groups are spread over
//! the interval.

use xxhash_rust::xxh64::xxh64;

const NS_PER_MS: i64 = 1_000_000;

/// The slots of a group, one per interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Schedule {
    /// Interval between slots, in nanoseconds.
    interval: i64,
    /// Time of the first slot after the epoch, in nanoseconds.
    phase: i64,
}

impl Schedule {
    /// Creates the schedule that Prometheus would use for a group with this file and name.
    pub(crate) fn new(interval_ms: i64, file: &str, group: &str) -> Self {
        let mut key = Vec::new();
        for text in ["file", file, "name", group] {
            match u8::try_from(text.len()) {
                Ok(length) if length < 255 => key.push(length),
                _ => {
                    key.push(255);
                    key.extend_from_slice(&(text.len() as u32).to_le_bytes()[..3]);
                }
            }
            key.extend_from_slice(text.as_bytes());
        }
        let interval = interval_ms.max(1).saturating_mul(NS_PER_MS);
        let phase = (xxh64(&key, 0) % interval.unsigned_abs()).cast_signed();
        Self { interval, phase }
    }

    /// Creates a schedule whose slots are the multiples of the interval.
    pub(crate) fn aligned(interval_ms: i64) -> Self {
        Self { interval: interval_ms.max(1).saturating_mul(NS_PER_MS), phase: 0 }
    }

    /// Returns the latest slot at or before `now_ms`, in milliseconds since the epoch.
    pub(crate) fn last(&self, now_ms: i64) -> i64 {
        // Slots are truncated to milliseconds, so a slot within the current millisecond is due.
        let now = now_ms.saturating_mul(NS_PER_MS) + NS_PER_MS - 1;
        let number = (now - self.phase).div_euclid(self.interval);
        (number * self.interval + self.phase).div_euclid(NS_PER_MS)
    }

    /// Returns the first slot after any time.
    pub(crate) fn first_after(&self, time_ms: i64) -> i64 {
        self.after(self.last(time_ms))
    }

    /// Returns the slot that follows `slot_ms`, which must be a slot of this schedule.
    pub(crate) fn after(&self, slot_ms: i64) -> i64 {
        self.last(slot_ms + (self.interval + NS_PER_MS - 1) / NS_PER_MS)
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
