//! Time ranges and the aligned windows that delimit blocks and rollups.
//!
//! Timestamps are `i64` milliseconds since the Unix epoch. Ranges are left-open and right-closed.

/// The length of a block window: two hours, in milliseconds.
pub const WINDOW_MS: i64 = 2 * 60 * 60 * 1000;

/// The length of a day, in milliseconds.
pub const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// The length of a week, in milliseconds. Aligned weeks begin on Thursday, like the Unix epoch.
pub const WEEK_MS: i64 = 7 * DAY_MS;

/// Returns the end of the aligned two-hour window `(end - WINDOW_MS, end]` that contains `t`.
///
/// Like PromQL ranges, windows are left-open and right-closed. A sample exactly on a boundary
/// belongs to the earlier window.
#[inline]
pub fn window_end(t: i64) -> i64 {
    aligned_end(t, WINDOW_MS)
}

/// Rounds `t` up to a multiple of `length`.
#[inline]
fn aligned_end(t: i64, length: i64) -> i64 {
    let floor = t.div_euclid(length).saturating_mul(length);
    if floor == t { t } else { floor.saturating_add(length) }
}

/// A left-open, right-closed time range `(start, end]` in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TimeRange {
    /// Exclusive lower bound.
    pub start: i64,
    /// Inclusive upper bound.
    pub end: i64,
}

impl TimeRange {
    /// The range that covers every valid sample timestamp.
    pub const ALL: Self = Self { start: i64::MIN, end: i64::MAX };

    /// Creates the range `(start, end]`.
    pub fn new(start: i64, end: i64) -> Self {
        Self { start, end }
    }

    /// Returns the two-hour window that ends at `end`.
    pub fn window(end: i64) -> Self {
        Self { start: end.saturating_sub(WINDOW_MS), end }
    }

    /// Returns the range of `length` milliseconds that contains `t` and is aligned to a multiple of
    /// `length`. `length` must be positive.
    #[inline]
    pub fn aligned(t: i64, length: i64) -> Self {
        let end = aligned_end(t, length);
        Self { start: end.saturating_sub(length), end }
    }

    /// Extends the range to multiples of `length` milliseconds. `length` must be positive.
    #[must_use]
    pub fn whole(self, length: i64) -> Self {
        let start = self.start.div_euclid(length).saturating_mul(length);
        Self { start, end: aligned_end(self.end, length) }
    }

    /// Returns whether the range is exactly one aligned week.
    pub fn is_week(&self) -> bool {
        *self == Self::aligned(self.end, WEEK_MS)
    }

    /// Creates the range from `first` to `last`, both inclusive.
    pub fn between(first: i64, last: i64) -> Self {
        Self { start: first.saturating_sub(1), end: last }
    }

    /// Returns whether the range contains `t`.
    pub fn contains(&self, t: i64) -> bool {
        self.start < t && t <= self.end
    }

    /// Returns whether the two ranges overlap.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.start < other.end && other.start < self.end
    }

    /// Returns the shortest range that contains both ranges.
    #[must_use]
    pub fn hull(self, other: Self) -> Self {
        Self { start: self.start.min(other.start), end: self.end.max(other.end) }
    }

    /// Returns whether the range contains no timestamp.
    pub fn is_empty(&self) -> bool {
        self.start >= self.end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_are_left_open_and_right_closed() {
        assert_eq!(window_end(0), 0);
        assert_eq!(window_end(1), WINDOW_MS);
        assert_eq!(window_end(WINDOW_MS), WINDOW_MS);
        assert_eq!(window_end(WINDOW_MS + 1), 2 * WINDOW_MS);
        assert_eq!(window_end(-1), 0);
        assert_eq!(window_end(-WINDOW_MS), -WINDOW_MS);
        assert_eq!(window_end(i64::MAX), i64::MAX);
    }
}
