//! Time bounds: the periods in which each store of a member serves samples.
//!
//! A *store* is the local cluster or a remote cluster. Stores with the same label value form one
//! member. A store with `min_time` or `max_time` serves exactly its period, and the stores without
//! bounds serve all other times. Stores that serve the same time are deduplicated.

mod lists;
mod source;
mod steps;
mod timestamp;

use varve_model::{TimeRange, TimeRanges};

pub(crate) use self::lists::BoundedLists;
pub(crate) use self::source::BoundedSource;
pub(crate) use self::steps::{BoundedDelegate, next_output};
pub use self::timestamp::Timestamp;

/// The stores of one member over all time.
#[derive(Debug, PartialEq)]
pub(crate) struct Timeline(Vec<Period>);

/// A period in which the same stores serve samples.
#[derive(Debug, PartialEq)]
struct Period {
    range: TimeRange,
    /// The indexes of the stores. There can be none.
    stores: Vec<usize>,
}

impl Timeline {
    /// Creates the timeline of stores with the given bounds.
    pub(crate) fn new(bounds: &[Option<TimeRange>]) -> Self {
        Self::of_present(&Vec::from_iter(bounds.iter().copied().map(Some)))
    }

    /// Creates the timeline of stores with the given bounds. A store that is `None` serves nothing, and
    /// takes no time away from the others.
    pub(crate) fn of_present(stores: &[Option<Option<TimeRange>>]) -> Self {
        let bounded: TimeRanges = stores.iter().flatten().flatten().copied().collect();
        let remaining = TimeRanges::from(TimeRange::ALL).without(&bounded);
        let times = |store: &Option<Option<TimeRange>>| match store {
            None => TimeRanges::EMPTY,
            Some(None) => remaining.clone(),
            Some(Some(bounds)) => TimeRanges::from(*bounds),
        };
        Self::of_times(&Vec::from_iter(stores.iter().map(times)))
    }

    /// Creates the timeline of stores that serve the given times.
    pub(crate) fn of_times(stores: &[TimeRanges]) -> Self {
        let ranges = stores.iter().flat_map(TimeRanges::as_slice).chain([&TimeRange::ALL]);
        let mut edges: Vec<i64> = ranges.flat_map(|range| [range.start, range.end]).collect();
        edges.sort_unstable();
        edges.dedup();
        let period = |edges: &[i64]| {
            let range = TimeRange::new(edges[0], edges[1]);
            Period {
                range,
                stores: (0..stores.len()).filter(|at| stores[*at].overlaps(range)).collect(),
            }
        };
        Self(edges.windows(2).map(period).collect())
    }

    /// Returns the timeline in which only the included stores serve their periods.
    pub(crate) fn restricted(&self, is_included: impl Fn(usize) -> bool) -> Self {
        let period = |one: &Period| Period {
            range: one.range,
            stores: one.stores.iter().copied().filter(|store| is_included(*store)).collect(),
        };
        Self(self.0.iter().map(period).collect())
    }

    /// Returns the times at which any of the included stores serves samples.
    pub(crate) fn times_of_any(&self, is_included: impl Fn(usize) -> bool) -> TimeRanges {
        let is_served = |one: &&Period| one.stores.iter().any(|store| is_included(*store));
        self.0.iter().filter(is_served).map(|one| one.range).collect()
    }

    /// Returns the times at which a store serves samples.
    pub(crate) fn times_of(&self, store: usize) -> TimeRanges {
        self.times_of_any(|other| other == store)
    }

    /// Returns the periods that overlap `range`, each limited to `range`.
    fn periods(&self, range: TimeRange) -> impl Iterator<Item = (TimeRange, &[usize])> {
        self.0.iter().filter(move |one| one.range.overlaps(&range)).map(move |one| {
            let (start, end) = (one.range.start.max(range.start), one.range.end.min(range.end));
            (TimeRange::new(start, end), &*one.stores)
        })
    }

    /// Returns the store that serves all of `ranges` on its own, if there is one.
    pub(crate) fn only_store(&self, ranges: impl Iterator<Item = TimeRange>) -> Option<usize> {
        let mut all = ranges.flat_map(|range| self.periods(range)).map(|(_, stores)| stores);
        let first @ [store] = all.next()? else { return None };
        all.all(|stores| stores == first).then_some(*store)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stores_without_bounds_serve_the_remaining_times() {
        let (old, middle) = (TimeRange::new(i64::MIN, 10), TimeRange::new(5, 20));
        let timeline = Timeline::new(&[None, Some(old), Some(middle), None]);
        let periods: Vec<_> = timeline.periods(TimeRange::new(0, 30)).collect();
        let expected = [(0, 5, &[1][..]), (5, 10, &[1, 2]), (10, 20, &[2]), (20, 30, &[0, 3])];
        assert_eq!(periods, expected.map(|(from, to, stores)| (TimeRange::new(from, to), stores)));
        let only = |from, to| timeline.only_store([TimeRange::new(from, to)].into_iter());
        assert_eq!(
            [only(0, 5), only(0, 6), only(10, 20), only(20, 21)],
            [Some(1), None, Some(2), None]
        );
    }
}
