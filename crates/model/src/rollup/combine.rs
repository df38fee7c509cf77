//! Combines the parts of a series that several stores hold, where rollup windows are involved.
//!
//! Two stores can each have some samples of one window, for example before and after a migration. The
//! result is the window that a single store would have built, with more kept samples.

use std::mem::take;

use super::{Resolution, Rollup, Windows, base};
use crate::{Column, FloatSamples, HistogramSamples, TimeRange, TimeRanges, nan_max, nan_min};

impl Rollup {
    /// Returns the union of two series with rollup windows. Samples outside the windows are raw.
    ///
    /// No sample of one series may lie between the first and the last sample of a window of the other.
    pub(super) fn combine(mut self, mut other: Self) -> Self {
        let shared = self.shared_windows(&other);
        let mut folded = Vec::with_capacity(shared.len());
        for range in &shared {
            folded.push(fold(*range, [self.slice(*range), other.slice(*range)]));
        }
        let unshared = TimeRanges::from(TimeRange::ALL).without(&shared.into_iter().collect());
        self.windows.keep(&unshared);
        other.windows.keep(&unshared);
        Self {
            floats: self.floats.merge(other.floats),
            histograms: self.histograms.merge(other.histograms),
            windows: Windows::join([self.windows, other.windows].into_iter().chain(folded)),
        }
    }

    /// Returns the largest windows of either series in which both series have samples.
    fn shared_windows(&self, other: &Self) -> Vec<TimeRange> {
        let mut all: Vec<TimeRange> = [(self, other), (other, self)]
            .into_iter()
            .flat_map(|(one, other)| {
                one.windows.ranges.iter().filter(|range| other.extent(**range).is_some())
            })
            .copied()
            .collect();
        // Two windows are either disjoint, or one contains the other.
        all.sort_unstable_by_key(|range| (range.start, -range.end));
        all.dedup_by(|inner, outer| inner.end <= outer.end);
        all
    }

    /// Returns the range from the first to the last sample in `range`, if there is a sample.
    pub fn extent(&self, range: TimeRange) -> Option<TimeRange> {
        let floats = &self.floats.times[self.floats.indices(range)];
        let histograms = &self.histograms.times[self.histograms.indices(range)];
        let first = floats.first().into_iter().chain(histograms.first()).min()?;
        Some(TimeRange::between(*first, *floats.last().max(histograms.last())?))
    }

    /// Returns the samples in `range` and the windows that end in it.
    fn slice(&self, range: TimeRange) -> Self {
        let (floats, histograms) = self.samples_in(range);
        let up_to = |time: i64| self.windows.ranges.partition_point(|window| window.end <= time);
        Self {
            floats,
            histograms,
            windows: self.windows.rows(up_to(range.start)..up_to(range.end)),
        }
    }

    fn samples_in(&self, range: TimeRange) -> (FloatSamples, HistogramSamples) {
        let (mut floats, mut histograms) = (FloatSamples::default(), HistogramSamples::default());
        floats.append(&self.floats, self.floats.indices(range));
        histograms.append(&self.histograms, self.histograms.indices(range));
        (floats, histograms)
    }

    /// Returns the number of value changes that the samples in the window `range` show.
    fn visible_changes(&self, range: TimeRange) -> u32 {
        let ((floats, histograms), mut summary) = (self.samples_in(range), Self::default());
        summary.extend(Resolution::Hour, &floats, &histograms);
        summary.windows.changes.iter().sum()
    }
}

/// Returns the single window `range` that summarizes all windows and raw samples of `parts`.
fn fold(range: TimeRange, parts: [Rollup; 2]) -> Windows {
    let (mut rows, mut all, mut hidden_changes) = (Vec::new(), Rollup::default(), 0);
    for part in parts {
        let windows = part.windows.ranges.iter().zip(&part.windows.changes);
        hidden_changes +=
            windows.map(|(at, count)| count.saturating_sub(part.visible_changes(*at))).sum::<u32>();
        let raw = TimeRanges::from(range).without(&part.windows.ranges.iter().copied().collect());
        let (mut single, (floats, histograms)) = (Rollup::default(), part.samples_in(range));
        single.extend(Resolution::Raw, &floats.within(&raw), &histograms.within(&raw));
        all.floats = take(&mut all.floats).merge(part.floats);
        all.histograms = take(&mut all.histograms).merge(part.histograms);
        rows.extend([part.windows, single.windows].into_iter().filter(|rows| !rows.is_empty()));
    }
    let sums = rows.iter_mut().map(|rows| take(&mut rows.histogram_sums));
    let histogram_sums = sums.reduce(Column::merge).unwrap_or_default();
    let rows = rows.into_iter().reduce(Windows::appended).unwrap_or_default();
    let changes = hidden_changes + all.visible_changes(range);
    Windows { histogram_sums, ..rows.total(range, changes) }
}

impl Windows {
    /// Returns one window with the totals of all rows. A missing column stays missing.
    fn total(&self, range: TimeRange, changes: u32) -> Self {
        let min = nan_min(&self.min);
        // The number of floats of a row, and the distances of its base and its end from the new ones.
        let shifts = |row: usize| {
            let later_ms = range.end - self.ranges[row].end;
            (f64::from(self.floats[row]), self.base(row) - base(min), later_ms as f64)
        };
        let ages = |row: usize| self.ages[row] + shifts(row).0 * shifts(row).2;
        let add = |column: &[f64], value: &dyn Fn(usize, (f64, f64, f64)) -> f64| {
            let values = (0..column.len()).map(|row| column[row] + value(row, shifts(row)));
            Vec::from_iter(values.reduce(|a, b| a + b))
        };
        let count =
            |column: &[u32]| Vec::from_iter(column.iter().copied().reduce(u32::saturating_add));
        let sum = |row: usize| self.sum.get(row).copied().unwrap_or(f64::NAN);
        Self {
            ranges: vec![range],
            floats: count(&self.floats),
            histograms: count(&self.histograms),
            changes: Vec::from_iter(self.changes.first().map(|_| changes)),
            decreases: count(&self.decreases),
            reset_corrections: add(&self.reset_corrections, &|_, _| 0.0),
            min: Vec::from_iter(self.min.first().map(|_| min)),
            max: Vec::from_iter(self.max.first().map(|_| nan_max(&self.max))),
            sum: add(&self.sum, &|_, (n, up, _)| n * up),
            squares: add(&self.squares, &|row, (n, up, _)| up * (2.0 * sum(row) + n * up)),
            ages: add(&self.ages, &|_, (n, _, later)| n * later),
            age_squares: add(&self.age_squares, &|row, (_, _, later)| {
                later * (self.ages[row] + ages(row))
            }),
            products: add(&self.products, &|row, (_, up, later)| later * sum(row) + up * ages(row)),
            histogram_sums: HistogramSamples::default(),
            is_imported: self.is_imported,
        }
    }
}
