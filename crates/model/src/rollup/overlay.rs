//! Merges the copies of a series that several stores hold, if some copies have rollup windows.
//!
//! A window cannot be divided. Wherever another copy has samples between the first and the last sample
//! of a window, the copy with more samples is used. All other samples are combined.

use std::mem::take;

use super::{Rollup, Windows};
use crate::{Column, TimeRange, TimeRanges, is_stale};

/// The relation between the samples of two copies of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Copies {
    /// Each sample counts, as for stores that serve different periods.
    Distinct,
    /// The copies may come from servers that scrape the same target at different times.
    Replicated,
}

/// Consecutive samples of one copy.
#[derive(Clone, Copy)]
struct Run {
    /// The range from the first to the last sample.
    extent: TimeRange,
    count: u32,
}

impl Run {
    /// Returns the range in which the samples of another copy are duplicates. That range extends to
    /// an end of `window` unless a scrape is missing there.
    fn claim(self, window: TimeRange, copies: Copies) -> TimeRange {
        let Self { extent: TimeRange { start, end }, count } = self;
        if copies == Copies::Distinct {
            return self.extent;
        }
        let interval = (end - start - 1) / i64::from(count.max(2) - 1);
        TimeRange::new(
            if start - interval < window.start { window.start } else { start - interval / 2 },
            if end + interval > window.end { window.end } else { end + interval / 2 },
        )
    }
}

impl Rollup {
    /// Removes and returns the samples that do not depend on a window. They include the samples of the
    /// windows that omit no sample, which are removed too.
    pub fn take_raw(&mut self) -> Self {
        if self.windows.is_empty() {
            return take(self);
        }
        let rows = self.windows.ranges.iter().enumerate();
        let needed = rows.filter(|(row, _)| self.omits_samples(*row));
        let needed: TimeRanges = needed.map(|(_, range)| *range).collect();
        let mut raw = Self { windows: Windows::default(), ..self.clone() };
        raw.keep(&TimeRanges::from(TimeRange::ALL).without(&needed));
        self.keep(&needed);
        raw
    }

    /// Removes the window `range` if it omits no sample, so that its kept samples become raw samples.
    /// Returns whether the window was removed.
    pub fn expand(&mut self, range: TimeRange) -> bool {
        let is_whole =
            self.windows.ranges.binary_search(&range).is_ok_and(|row| !self.omits_samples(row));
        if is_whole {
            self.windows.keep(&TimeRanges::from(TimeRange::ALL).without(&range.into()));
        }
        is_whole
    }

    fn omits_samples(&self, row: usize) -> bool {
        let windows = &self.windows;
        windows.is_imported || self.count_samples(windows.ranges[row]) < windows.count(row)
    }

    /// Keeps only the samples in `times` and the windows that end in `times`.
    pub fn keep(&mut self, times: &TimeRanges) {
        self.floats = take(&mut self.floats).within(times);
        self.histograms = take(&mut self.histograms).within(times);
        self.windows.keep(times);
    }

    /// Adds the windows of `other`, which must have no raw samples. On a tie, the data of `self` is used.
    /// Adding the copies with the shortest windows first drops the fewest samples.
    ///
    /// Returns `false` if samples were dropped, because two windows had different parts of one period.
    pub fn overlay(&mut self, mut other: Self, copies: Copies) -> bool {
        let (mut added, mut replaced, mut is_exact) = (Vec::new(), Vec::new(), true);
        for (row, window) in other.windows.ranges.iter().enumerate() {
            let Some(extent) = other.extent(*window) else { continue };
            let new = Run { extent, count: other.windows.count(row) };
            let claim = new.claim(*window, copies);
            let Some((old, old_windows)) = self.run(claim) else {
                added.push(*window);
                continue;
            };
            // The counts of two servers differ by one, depending on the phase of their scrapes.
            let is_shifted = old.extent.start != extent.start && old.extent.end != extent.end;
            let slack = u32::from(copies == Copies::Replicated && is_shifted);
            let (winner, loser) = match old.count.saturating_add(slack) >= new.count {
                true => (old.claim(window.hull(old_windows.unwrap_or(*window)), copies), extent),
                false => {
                    added.push(*window);
                    replaced.extend([claim].into_iter().chain(old_windows));
                    (claim, if old_windows.is_some() { old.extent } else { claim })
                }
            };
            is_exact &= winner.hull(loser) == winner;
        }
        self.keep(&TimeRanges::from(TimeRange::ALL).without(&replaced.into_iter().collect()));
        other.keep(&added.into_iter().collect());
        *self = take(self).combine(other);
        is_exact
    }

    /// Returns the raw samples in `range` together with the windows whose samples overlap `range`. Also
    /// returns the range of these windows.
    fn run(&self, range: TimeRange) -> Option<(Run, Option<TimeRange>)> {
        let ranges = &self.windows.ranges;
        let first = ranges.partition_point(|window| window.end <= range.start);
        let (mut count, mut covered) = (0_u32, None::<TimeRange>);
        for (row, window) in ranges.iter().enumerate().skip(first) {
            if window.start >= range.end {
                break;
            }
            if self.extent(*window).is_some_and(|extent| extent.overlaps(&range)) {
                let omitted = self.windows.count(row).saturating_sub(self.count_samples(*window));
                count = count.saturating_add(omitted);
                covered = Some(covered.map_or(*window, |earlier| earlier.hull(*window)));
            }
        }
        let range = covered.map_or(range, |covered| covered.hull(range));
        let count = count.saturating_add(self.count_samples(range));
        Some((Run { extent: self.extent(range)?, count }, covered))
    }

    /// Returns the number of raw and kept samples in `range`, without stale markers.
    fn count_samples(&self, range: TimeRange) -> u32 {
        let floats = self.floats.values[self.floats.indices(range)].iter();
        let histograms = self.histograms.values[self.histograms.indices(range)].iter();
        let floats = floats.filter(|value| !is_stale(**value)).count();
        (floats + histograms.filter(|value| !value.is_stale()).count()) as u32
    }
}

impl Windows {
    /// Returns the number of samples that a row summarizes.
    fn count(&self, row: usize) -> u32 {
        self.floats[row].saturating_add(self.histograms[row])
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use proptest::prelude::*;

    use super::super::Resolution;
    use super::*;
    use crate::{FloatSamples, HistogramSamples};

    const SAMPLES: usize = 720;
    const INTERVAL_MS: i64 = 15_000;

    /// Returns the copy with the scrapes `indices`, as raw samples and as windows.
    fn copy(
        values: &[u8],
        (resolution, indices): &(Resolution, Range<usize>),
        phase: i64,
    ) -> [Rollup; 2] {
        let (mut floats, mut rollup) = (FloatSamples::default(), Rollup::default());
        for at in indices.clone() {
            floats.push(at as i64 * INTERVAL_MS + phase, values[at].into(), 0);
        }
        match resolution {
            Resolution::Raw => rollup.floats = floats,
            _ => rollup.extend(*resolution, &floats, &HistogramSamples::default()),
        }
        [rollup.take_raw(), rollup]
    }

    fn merge(
        [raw, windows]: [Rollup; 2],
        [more_raw, more]: [Rollup; 2],
        copies: Copies,
    ) -> (Rollup, bool) {
        let mut all = Rollup { floats: raw.floats.merge(more_raw.floats), ..Rollup::default() };
        let mut parts = [windows, more];
        parts.sort_by_key(|part| part.windows.resolution());
        let is_exact = parts.map(|part| all.overlay(part, copies)) == [true; 2];
        (all, is_exact)
    }

    /// Asserts that `merged` has the windows and the raw samples of the scrapes `indices`.
    fn assert_summarizes(merged: &Rollup, values: &[u8], indices: Range<usize>) {
        let [all, _] = copy(values, &(Resolution::Raw, indices), 1_000);
        let covered: TimeRanges = merged.windows.ranges.iter().copied().collect();
        let raw = TimeRanges::from(TimeRange::ALL).without(&covered);
        assert_eq!(merged.floats.clone().within(&raw), all.floats.clone().within(&raw));
        for (row, range) in merged.windows.ranges.iter().enumerate() {
            let (ours, mut expected) = (merged.windows.rows(row..row + 1), Rollup::default());
            let samples = all.floats.clone().within(&(*range).into());
            expected.extend(ours.resolution(), &samples, &HistogramSamples::default());
            // The decreases that the kept samples show are not in the columns.
            let normalize = |mut windows: Windows, kept: FloatSamples| {
                for pair in kept.values.windows(2).filter(|pair| pair[1] < pair[0]) {
                    windows.decreases[0] += 1;
                    windows.reset_corrections[0] += pair[0];
                }
                if ours.squares.is_empty() {
                    let Windows { squares, ages, age_squares, products, .. } = &mut windows;
                    [squares, ages, age_squares, products].into_iter().for_each(Vec::clear);
                }
                windows
            };
            let kept = merged.floats.clone().within(&(*range).into());
            assert_eq!(normalize(ours.clone(), kept), normalize(expected.windows, expected.floats));
        }
    }

    fn values() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(1..6_u8, SAMPLES)
    }

    fn resolution() -> impl Strategy<Value = Resolution> {
        prop::sample::select(&Resolution::ALL[..])
    }

    proptest! {
        #[test]
        fn consecutive_copies_equal_one_rollup(
            values in values(), first in resolution(), second in resolution(), switch in 0..SAMPLES,
            copies in prop::sample::select(&[Copies::Distinct, Copies::Replicated][..]),
        ) {
            let parts = [(first, 0..switch), (second, switch..SAMPLES)];
            let [a, b] = parts.map(|part| copy(&values, &part, 1_000));
            let (merged, is_exact) = merge(a, b, copies);
            prop_assert!(is_exact);
            assert_summarizes(&merged, &values, 0..SAMPLES);
        }

        #[test]
        fn overlapping_copies_equal_one_rollup_or_are_reported(
            values in values(), first in resolution(), second in resolution(),
            start in 0..SAMPLES, length in 0..SAMPLES,
        ) {
            let end = SAMPLES.min(start + length);
            let [a, b] = [(first, 0..end), (second, start..SAMPLES)].map(|part| copy(&values, &part, 1_000));
            let (merged, is_exact) = merge(a, b, Copies::Replicated);
            prop_assert!(is_exact || (first != Resolution::Raw && second != Resolution::Raw && length < 480));
            if is_exact {
                assert_summarizes(&merged, &values, 0..SAMPLES);
            }
        }

        #[test]
        fn scrapes_of_two_servers_count_once(
            values in values(), first in resolution(), second in 1..3_usize, phase in 1..INTERVAL_MS,
        ) {
            let a = copy(&values, &(first, 0..SAMPLES), 1_000);
            let b = copy(&values, &(Resolution::ALL[second], 0..SAMPLES), phase);
            let (mut merged, is_exact) = merge(a, b, Copies::Replicated);
            let raw = merged.take_raw().floats.len() as u32;
            prop_assert_eq!((raw + merged.windows.floats.iter().sum::<u32>(), is_exact), (SAMPLES as u32, true));
        }
    }
}
