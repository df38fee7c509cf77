//! Finds the steps at which a series can have a result.
//!
//! Most series of a long query exist for only a part of it, because pods are replaced. Operators
//! skip the other steps.

use std::ops::Range;

use super::{Grid, Lookup, RangeSource, Select};

impl Select {
    /// Returns a range that contains every step that uses one of the sorted `times`.
    pub(crate) fn steps_with<const N: usize>(
        &self,
        grid: &Grid,
        times: [&[i64]; N],
    ) -> Range<usize> {
        self.lookup.steps_near(grid, times, (self.lookback.max(0), 0))
    }
}

impl RangeSource {
    /// Returns a range that contains every step whose window contains one of the sorted `times`.
    pub(crate) fn steps_with<const N: usize>(
        &self,
        grid: &Grid,
        times: [&[i64]; N],
    ) -> Range<usize> {
        let (before, after) = self.margins();
        self.lookup.steps_near(grid, times, (self.range.saturating_add(before), after))
    }
}

impl Lookup {
    /// Returns the time at which step `first` reads data, and the distance between the following steps.
    pub(crate) fn progression(&self, grid: &Grid, first: usize) -> (i64, i64) {
        (self.of(grid.time(first)), if self.at.is_some() { 0 } else { grid.step })
    }

    /// Returns the steps that overlap the period from the first to the last of `times`. Each step
    /// reads from `before` its time to `after` its time, inclusive.
    fn steps_near<const N: usize>(
        &self,
        grid: &Grid,
        times: [&[i64]; N],
        (before, after): (i64, i64),
    ) -> Range<usize> {
        let first = times.iter().filter_map(|times| times.first()).min();
        let last = times.iter().filter_map(|times| times.last()).max();
        let Some((first, last)) = first.zip(last) else { return 0..0 };
        if grid.steps == 1 {
            return 0..1;
        }
        let time = |step: usize| self.of(grid.time(step));
        let start = count_while(grid.steps, |step| time(step).saturating_add(after) < *first);
        let end = count_while(grid.steps, |step| time(step).saturating_sub(before) <= *last);
        start..end.max(start)
    }
}

/// Returns the number of leading steps that satisfy `predicate`. No later step may satisfy it.
fn count_while(steps: usize, predicate: impl Fn(usize) -> bool) -> usize {
    // Most series span the whole query.
    if steps == 0 || !predicate(0) {
        return 0;
    } else if predicate(steps - 1) {
        return steps;
    }
    let (mut low, mut high) = (0, steps);
    while low < high {
        let middle = low.midpoint(high);
        (low, high) = if predicate(middle) { (middle + 1, high) } else { (low, middle) };
    }
    low
}
