//! A cached time range in which a series has no gaps. Any sample of another replica in this range
//! is a duplicate.

use super::gap::reaches;

/// The unit of [`GaplessRange::interval`] in milliseconds.
const INTERVAL_UNIT: u32 = 100;
/// Percentage of its interval down to which a range has no gaps. It allows for jitter.
const MIN_INTERVAL_PERCENT: u32 = 75;

/// A range between two stored samples, given by their *ages*: the times to the newest sample. The
/// range is empty if they are equal.
///
/// The struct is packed because it is stored for every series.
#[derive(Clone, Copy, Debug, Default)]
#[repr(C, packed(2))]
pub(super) struct GaplessRange {
    first: u32,
    last: u32,
    /// The scrape interval at which the range has no gaps. It may have gaps at a shorter one.
    interval: u16,
}

impl GaplessRange {
    /// Returns whether a series with the given interval has no gap at `age`.
    pub(super) fn contains(self, age: u32, interval: u32) -> bool {
        (self.last..self.first).contains(&age) && self.holds_at(interval)
    }

    /// Extends the range by another one, or replaces it if they are not connected.
    pub(super) fn include(&mut self, (first, last): (u32, u32), interval: u32) {
        let units = u16::try_from(interval / INTERVAL_UNIT).unwrap_or(u16::MAX);
        let old = *self;
        *self = if last <= old.first && old.last <= first && old.holds_at(interval) {
            Self {
                first: first.max(old.first),
                last: last.min(old.last),
                interval: units.max(old.interval),
            }
        } else {
            Self { first, last, interval: units }
        };
    }

    /// Accounts for a new newest sample, `step` after the previous one. `interval` is set if the
    /// step is not a gap. `other_age` is the age of the other replica's last sample.
    pub(super) fn advance(&mut self, step: u32, interval: Option<u32>, other_age: u32) {
        self.first = self.first.saturating_add(step);
        self.last = self.last.saturating_add(step);
        match interval {
            Some(interval) if self.last == step => self.include((step, 0), interval),
            // A range that has ended is useful until the other replica has passed it.
            _ if self.last < other_age && self.last < self.first => {}
            _ => *self = Self::default(),
        }
    }

    fn holds_at(self, interval: u32) -> bool {
        reaches(interval, MIN_INTERVAL_PERCENT, u32::from(self.interval) * INTERVAL_UNIT)
    }
}
