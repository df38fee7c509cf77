//! Sets of timestamps, represented as sorted ranges.

use crate::TimeRange;

/// A set of timestamps, stored as sorted ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TimeRanges(Vec<TimeRange>);

impl TimeRanges {
    /// The empty set.
    pub const EMPTY: Self = Self(Vec::new());

    /// Returns the ranges in ascending order.
    pub fn as_slice(&self) -> &[TimeRange] {
        &self.0
    }

    /// Returns whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether the set contains `t`.
    pub fn contains(&self, t: i64) -> bool {
        self.ranges_from(t).first().is_some_and(|range| range.start < t)
    }

    /// Returns whether the set contains any timestamp in `range`.
    pub fn overlaps(&self, range: TimeRange) -> bool {
        !range.is_empty()
            && self
                .ranges_from(range.start.saturating_add(1))
                .first()
                .is_some_and(|r| r.start < range.end)
    }

    /// Returns the timestamps that are in both sets.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        let mut both = Vec::new();
        for range in &self.0 {
            for o in other.ranges_from(range.start.saturating_add(1)) {
                if o.start >= range.end {
                    break;
                }
                both.push(TimeRange::new(range.start.max(o.start), range.end.min(o.end)));
            }
        }
        Self(both)
    }

    /// Returns the timestamps that are in `self` but not in `other`.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        let mut rest = Vec::new();
        for range in &self.0 {
            let mut start = range.start;
            for o in other.ranges_from(range.start.saturating_add(1)) {
                if o.start >= range.end {
                    break;
                }
                rest.push(TimeRange::new(start, o.start));
                start = o.end;
            }
            rest.push(TimeRange::new(start, range.end));
        }
        rest.retain(|range| !range.is_empty());
        Self(rest)
    }

    /// Returns the timestamps that are in either set.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        self.0.iter().chain(&other.0).copied().collect()
    }

    /// Returns the ranges that end at or after `t`.
    fn ranges_from(&self, t: i64) -> &[TimeRange] {
        &self.0[self.0.partition_point(|range| range.end < t)..]
    }
}

impl From<TimeRange> for TimeRanges {
    fn from(range: TimeRange) -> Self {
        Self(if range.is_empty() { Vec::new() } else { vec![range] })
    }
}

/// Collects ranges in any order, merging those that overlap or touch.
impl FromIterator<TimeRange> for TimeRanges {
    fn from_iter<I: IntoIterator<Item = TimeRange>>(ranges: I) -> Self {
        let mut all: Vec<TimeRange> = ranges.into_iter().filter(|r| !r.is_empty()).collect();
        all.sort_unstable();
        all.dedup_by(|next, before| {
            let touch = next.start <= before.end;
            if touch {
                before.end = before.end.max(next.end);
            }
            touch
        });
        Self(all)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ranges() -> impl Strategy<Value = TimeRanges> {
        let range = (0i64..30, 0i64..8).prop_map(|(start, len)| TimeRange::new(start, start + len));
        proptest::collection::vec(range, 0..6).prop_map(|all| all.into_iter().collect())
    }

    proptest! {
        #[test]
        fn set_operations_match_pointwise_membership(a in ranges(), b in ranges(), start in 0i64..30, len in 0i64..9) {
            for t in 0..40 {
                let (in_a, in_b) = (a.contains(t), b.contains(t));
                prop_assert_eq!(in_a, a.as_slice().iter().any(|range| range.contains(t)));
                prop_assert_eq!(a.intersection(&b).contains(t), in_a && in_b);
                prop_assert_eq!(a.union(&b).contains(t), in_a || in_b);
                prop_assert_eq!(a.without(&b).contains(t), in_a && !in_b);
            }
            let range = TimeRange::new(start, start + len);
            prop_assert_eq!(a.overlaps(range), (0..40).any(|t| range.contains(t) && a.contains(t)));
            for set in [a.intersection(&b), a.union(&b), a.without(&b)] {
                let is_disjoint = |pair: &[TimeRange]| pair[0].end < pair[1].start;
                prop_assert!(set.as_slice().windows(2).all(is_disjoint), "{:?}", set);
                prop_assert!(!set.as_slice().iter().any(TimeRange::is_empty));
            }
        }
    }
}
