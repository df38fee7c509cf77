//! Joining, filtering and backfilling rollup windows.

use std::ops::Range;

use super::{Resolution, Rollup, Windows};
use crate::{Column, FloatSamples, HistogramSamples, TimeRange, TimeRanges};

impl Rollup {
    /// Builds the windows that the rollup does not have yet from the given raw samples.
    ///
    /// Samples inside existing windows are skipped, because the columns do not record which samples
    /// they already include.
    pub fn fill(
        &mut self,
        resolution: Resolution,
        floats: &FloatSamples,
        histograms: &HistogramSamples,
    ) {
        if self.is_empty() {
            return self.extend(resolution, floats, histograms);
        }
        let (old, mut new) = (std::mem::take(self), Self::default());
        let covered: TimeRanges = old.windows.ranges.iter().copied().collect();
        let missing = TimeRanges::from(TimeRange::ALL).without(&covered);
        // A stale marker that was alone in its window has no row, so summarize it again with the
        // new samples.
        let floats = floats.clone().merge(old.floats.clone()).within(&missing);
        new.extend(resolution, &floats, &histograms.clone().within(&missing));
        *self = Self {
            floats: old.floats.within(&covered).merge(new.floats),
            histograms: old.histograms.merge(new.histograms),
            windows: Windows::join([old.windows, new.windows]),
        };
    }
}

impl Windows {
    /// Keeps only the windows that end in `times`. The boundaries of `times` must not split a
    /// window.
    pub fn keep(&mut self, times: &TimeRanges) {
        let upto = |t: i64| self.ranges.partition_point(|range| range.end <= t);
        let runs = times.as_slice().iter().map(|time| upto(time.start)..upto(time.end));
        let runs: Vec<Range<usize>> = runs.filter(|run| !run.is_empty()).collect();
        if matches!(&runs[..], [all] if all.len() == self.len()) {
            return;
        }
        let rows: Vec<usize> = runs.into_iter().flatten().collect();
        self.select_rows(&rows);
        let histogram_sums = std::mem::take(&mut self.histogram_sums);
        self.histogram_sums = sorted_subset(histogram_sums, |t| times.contains(t));
    }

    /// Joins the windows of all parts in time order.
    ///
    /// Of overlapping windows, the first is kept. A column that is missing from any part is
    /// dropped.
    pub fn join(parts: impl IntoIterator<Item = Self>) -> Self {
        let parts = parts.into_iter().filter(|part| !part.is_empty());
        let mut all = parts.reduce(Self::appended).unwrap_or_default();
        let is_disjoint = |pair: &[TimeRange]| pair[0].end <= pair[1].start;
        if !all.ranges.windows(2).all(is_disjoint) {
            let mut rows: Vec<usize> = (0..all.len()).collect();
            rows.sort_by_key(|row| all.ranges[*row]);
            let mut end = i64::MIN;
            rows.retain(|row| {
                let range = all.ranges[*row];
                let follows = end <= range.start;
                end = if follows { range.end } else { end };
                follows
            });
            all.select_rows(&rows);
            let histogram_sums = std::mem::take(&mut all.histogram_sums);
            all.histogram_sums = sorted_subset(histogram_sums, |_| true);
        }
        all
    }

    /// Returns a copy of the given rows, with their histogram sums.
    pub fn rows(&self, rows: Range<usize>) -> Self {
        fn part<T: Copy>(column: &[T], rows: &Range<usize>) -> Vec<T> {
            column.get(rows.clone()).unwrap_or_default().to_vec()
        }
        let mut some = Self { is_imported: self.is_imported, ..Self::default() };
        some.ranges = part(&self.ranges, &rows);
        let counts = [&self.floats, &self.histograms, &self.changes, &self.decreases];
        [some.floats, some.histograms, some.changes, some.decreases] =
            counts.map(|column| part(column, &rows));
        let numbers = some.numbers_mut().into_iter().zip(self.numbers());
        numbers.for_each(|(to, from)| *to = part(from, &rows));
        if let Some((first, last)) = some.ranges.first().zip(some.ranges.last()) {
            let sums = self.histogram_sums.indices(TimeRange::new(first.start, last.end));
            some.histogram_sums.append(&self.histogram_sums, sums);
        }
        some
    }

    /// Appends windows without sorting them.
    pub(super) fn appended(mut self, mut other: Self) -> Self {
        let lengths = (self.len(), other.len());
        let both = self.numbers_mut().into_iter().zip(other.numbers_mut());
        both.for_each(|(to, from)| append(to, from, lengths));
        append(&mut self.changes, &mut other.changes, lengths);
        append(&mut self.decreases, &mut other.decreases, lengths);
        self.floats.append(&mut other.floats);
        self.histograms.append(&mut other.histograms);
        self.ranges.append(&mut other.ranges);
        self.is_imported |= other.is_imported;
        let histogram_sums = &other.histogram_sums;
        for (i, h) in histogram_sums.values.iter().enumerate() {
            self.histogram_sums.push(histogram_sums.times[i], h.clone(), histogram_sums.start(i));
        }
        self
    }

    /// Keeps only the given rows, in the given order. Histogram sums are not changed.
    fn select_rows(&mut self, rows: &[usize]) {
        fn column<T: Copy>(column: &mut Vec<T>, rows: &[usize]) {
            if !column.is_empty() {
                *column = rows.iter().map(|row| column[*row]).collect();
            }
        }
        column(&mut self.ranges, rows);
        let Self { floats, histograms, changes, decreases, .. } = self;
        for counts in [floats, histograms, changes, decreases] {
            column(counts, rows);
        }
        self.numbers_mut().into_iter().for_each(|numbers| column(numbers, rows));
    }

    fn numbers_mut(&mut self) -> [&mut Vec<f64>; 8] {
        let Self { reset_corrections, min, max, sum, squares, ages, age_squares, products, .. } =
            self;
        [reset_corrections, min, max, sum, squares, ages, age_squares, products]
    }
}

/// Appends `from` to `to`, or clears `to` if either column is missing.
fn append<T>(to: &mut Vec<T>, from: &mut Vec<T>, (to_len, from_len): (usize, usize)) {
    if to.len() == to_len && from.len() == from_len {
        to.append(from);
    } else {
        to.clear();
    }
}

/// Returns the samples whose timestamps satisfy `keep`, sorted and deduplicated by time.
fn sorted_subset(samples: HistogramSamples, keep: impl Fn(i64) -> bool) -> HistogramSamples {
    let mut rows: Vec<usize> = (0..samples.len()).filter(|i| keep(samples.times[*i])).collect();
    rows.sort_by_key(|row| samples.times[*row]);
    rows.dedup_by_key(|row| samples.times[*row]);
    let mut out = HistogramSamples::default();
    for row in rows {
        out.push(samples.times[row], samples.values[row].clone(), samples.start(row));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    /// Builds the windows for one sample per minute over the given hours.
    fn windows(resolution: Resolution, hours: Range<i64>) -> Windows {
        let mut floats = FloatSamples::default();
        for minute in hours.start * 60 + 1..=hours.end * 60 {
            floats.push(minute * 60_000, (minute % 7) as f64, 0);
        }
        let mut rollup = Rollup::default();
        rollup.extend(resolution, &floats, &HistogramSamples::default());
        rollup.windows
    }

    #[test]
    fn joined_time_ranges_equal_a_rollup_of_the_full_range() {
        use Resolution::{FiveMinutes, Hour};
        let whole = windows(Hour, 0..9);
        let parts = [windows(Hour, 5..9), windows(Hour, 0..2), windows(Hour, 2..6)];
        assert_eq!(Windows::join(parts), whole);
        let mut filtered = whole;
        filtered.keep(
            &[TimeRange::new(0, 2 * HOUR), TimeRange::new(5 * HOUR, 9 * HOUR)]
                .into_iter()
                .collect(),
        );
        assert_eq!(filtered, Windows::join([windows(Hour, 0..2), windows(Hour, 5..9)]));
        // Five-minute windows have no second moments.
        let mixed = Windows::join([windows(Hour, 1..2), windows(FiveMinutes, 0..1)]);
        assert_eq!((mixed.len(), mixed.sum.len(), mixed.squares.len()), (13, 13, 0));
        assert!(mixed.ranges.is_sorted());
    }
}
