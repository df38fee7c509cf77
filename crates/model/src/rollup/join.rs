//! Windows of several rollups put together, windows that a rollup lacks, and windows of some
//! of the time.

use std::ops::Range;

use super::{Resolution, Rollup, Windows};
use crate::{Column, FloatSamples, HistogramSamples, TimeRange, TimeRanges};

impl Rollup {
    /// Adds the windows that it lacks, of any time. Samples in windows that it has are left
    /// out: columns do not tell which of them they have counted.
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
        let there: TimeRanges = old.windows.ranges.iter().copied().collect();
        let lacking = TimeRanges::from(TimeRange::ALL).without(&there);
        // A stale marker that had a window for itself is one of its samples.
        let floats = floats.clone().and(old.floats.clone()).within(&lacking);
        new.extend(resolution, &floats, &histograms.clone().within(&lacking));
        *self = Self {
            floats: old.floats.within(&there).and(new.floats),
            histograms: old.histograms.and(new.histograms),
            windows: Windows::join([old.windows, new.windows]),
        };
    }
}

impl Windows {
    /// Keeps those that end in `times`, which cut no window.
    pub fn keep(&mut self, times: &TimeRanges) {
        let upto = |t: i64| self.ranges.partition_point(|range| range.end <= t);
        let runs = times.as_slice().iter().map(|time| upto(time.start)..upto(time.end));
        let runs: Vec<Range<usize>> = runs.filter(|run| !run.is_empty()).collect();
        if matches!(&runs[..], [all] if all.len() == self.len()) {
            return;
        }
        let rows: Vec<usize> = runs.into_iter().flatten().collect();
        self.pick(&rows);
        let left_out = std::mem::take(&mut self.left_out);
        self.left_out = in_order(left_out, |t| times.contains(t));
    }

    /// The windows of all parts in order of time. Of several that overlap the first
    /// one stays, and columns that a part lacks are left out.
    pub fn join(parts: impl IntoIterator<Item = Self>) -> Self {
        let mut parts = parts.into_iter().filter(|part| !part.is_empty());
        let mut all = parts.next().unwrap_or_default();
        for part in parts {
            all.append(part);
        }
        let is_apart = |pair: &[TimeRange]| pair[0].end <= pair[1].start;
        if !all.ranges.windows(2).all(is_apart) {
            let mut rows: Vec<usize> = (0..all.len()).collect();
            rows.sort_by_key(|row| all.ranges[*row]);
            let mut end = i64::MIN;
            rows.retain(|row| {
                let range = all.ranges[*row];
                let follows = end <= range.start;
                end = if follows { range.end } else { end };
                follows
            });
            all.pick(&rows);
            let left_out = std::mem::take(&mut all.left_out);
            all.left_out = in_order(left_out, |_| true);
        }
        all
    }

    /// Appends windows, in whatever order of time.
    fn append(&mut self, mut other: Self) {
        let lengths = (self.len(), other.len());
        let both = self.numbers_mut().into_iter().zip(other.numbers_mut());
        both.for_each(|(to, from)| append(to, from, lengths));
        append(&mut self.changes, &mut other.changes, lengths);
        append(&mut self.falls, &mut other.falls, lengths);
        self.floats.append(&mut other.floats);
        self.histograms.append(&mut other.histograms);
        self.ranges.append(&mut other.ranges);
        let left_out = &other.left_out;
        for (i, h) in left_out.values.iter().enumerate() {
            self.left_out.push(left_out.times[i], h.clone(), left_out.start(i));
        }
    }

    /// Keeps these rows, in this order; sums of histograms stay.
    fn pick(&mut self, rows: &[usize]) {
        fn column<T: Copy>(column: &mut Vec<T>, rows: &[usize]) {
            if !column.is_empty() {
                *column = rows.iter().map(|row| column[*row]).collect();
            }
        }
        column(&mut self.ranges, rows);
        let Self { floats, histograms, changes, falls, .. } = self;
        for counts in [floats, histograms, changes, falls] {
            column(counts, rows);
        }
        self.numbers_mut().into_iter().for_each(|numbers| column(numbers, rows));
    }

    fn numbers_mut(&mut self) -> [&mut Vec<f64>; 8] {
        let Self { lost, min, max, sum, squares, ages, age_squares, products, .. } = self;
        [lost, min, max, sum, squares, ages, age_squares, products]
    }
}

/// Appends a column, unless one of the two is not there.
fn append<T>(to: &mut Vec<T>, from: &mut Vec<T>, (to_len, from_len): (usize, usize)) {
    if to.len() == to_len && from.len() == from_len {
        to.append(from);
    } else {
        to.clear();
    }
}

/// Some of these samples, in order of time.
fn in_order(samples: HistogramSamples, keep: impl Fn(i64) -> bool) -> HistogramSamples {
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

    /// The windows of one sample a minute over some hours.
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
    fn parts_make_the_whole() {
        use Resolution::{FiveMinutes, Hour};
        let whole = windows(Hour, 0..9);
        let parts = [windows(Hour, 5..9), windows(Hour, 0..2), windows(Hour, 2..6)];
        assert_eq!(Windows::join(parts), whole);
        let mut some = whole;
        some.keep(
            &[TimeRange::new(0, 2 * HOUR), TimeRange::new(5 * HOUR, 9 * HOUR)]
                .into_iter()
                .collect(),
        );
        assert_eq!(some, Windows::join([windows(Hour, 0..2), windows(Hour, 5..9)]));
        // Windows of five minutes have no moments.
        let mixed = Windows::join([windows(Hour, 1..2), windows(FiveMinutes, 0..1)]);
        assert_eq!((mixed.len(), mixed.sum.len(), mixed.squares.len()), (13, 13, 0));
        assert!(mixed.ranges.is_sorted());
    }
}
