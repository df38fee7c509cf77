//! Time-based filtering and merging of float and histogram sample columns.

use std::ops::Range;

use crate::{FloatSamples, HistogramSamples, TimeRange, TimeRanges};

/// A time-ordered column of samples of one kind, either floats or histograms.
pub trait Column: Default {
    /// Returns the sample timestamps in milliseconds since the epoch.
    fn times(&self) -> &[i64];

    /// Appends the samples of `from` at the given indices.
    fn append(&mut self, from: &Self, indices: Range<usize>);

    /// Returns the indices of the samples in `range`.
    fn indices(&self, range: TimeRange) -> Range<usize> {
        let up_to = |end: i64| self.times().partition_point(|t| *t <= end);
        up_to(range.start)..up_to(range.end)
    }

    /// Returns the samples whose timestamps satisfy `predicate`.
    #[must_use]
    fn filter_times(self, predicate: impl Fn(i64) -> bool) -> Self {
        if self.times().iter().all(|t| predicate(*t)) {
            return self;
        }
        let mut selected = Self::default();
        for (at, _) in self.times().iter().enumerate().filter(|(_, t)| predicate(**t)) {
            selected.append(&self, at..at + 1);
        }
        selected
    }

    /// Returns the samples whose timestamps are in `times`.
    #[must_use]
    fn within(self, times: &TimeRanges) -> Self {
        let ends = self.times().first().zip(self.times().last());
        let covers_all = |(first, last): (&i64, &i64)| matches!(times.as_slice(), [range] if range.contains(*first) && range.contains(*last));
        if ends.is_none_or(covers_all) {
            return self;
        }
        let mut selected = Self::default();
        for range in times.as_slice() {
            selected.append(&self, self.indices(*range));
        }
        selected
    }

    /// Merges two columns in time order. On equal timestamps, the sample from `self` wins.
    #[must_use]
    fn merge(mut self, other: Self) -> Self {
        if other.times().is_empty() {
            return self;
        } else if self.times().is_empty() {
            return other;
        } else if self.times().last() < other.times().first() {
            self.append(&other, 0..other.times().len());
            return self;
        }
        let (ours, theirs) = (self.times(), other.times());
        let (mut merged, mut own, mut next) = (Self::default(), 0, 0);
        // Copy runs from the two columns alternately.
        while let Some(time) = ours.get(own) {
            let end = next + theirs[next..].partition_point(|t| t < time);
            merged.append(&other, next..end);
            next = end + usize::from(theirs.get(end) == Some(time));
            let end = own + ours[own..].partition_point(|t| theirs.get(next).is_none_or(|n| t < n));
            merged.append(&self, own..end);
            own = end;
        }
        merged.append(&other, next..theirs.len());
        merged
    }
}

impl Column for FloatSamples {
    fn times(&self) -> &[i64] {
        &self.times
    }

    fn append(&mut self, from: &Self, indices: Range<usize>) {
        append_starts((&mut self.starts, self.times.len()), &from.starts, indices.clone());
        self.times.extend_from_slice(&from.times[indices.clone()]);
        self.values.extend_from_slice(&from.values[indices]);
    }
}

impl Column for HistogramSamples {
    fn times(&self) -> &[i64] {
        &self.times
    }

    fn append(&mut self, from: &Self, indices: Range<usize>) {
        append_starts((&mut self.starts, self.times.len()), &from.starts, indices.clone());
        self.times.extend_from_slice(&from.times[indices.clone()]);
        self.values.extend_from_slice(&from.values[indices]);
    }
}

/// Appends `from[indices]` to the start timestamps of a column with `len` samples. The vector stays
/// empty as long as no sample has a start timestamp.
fn append_starts((starts, len): (&mut Vec<i64>, usize), from: &[i64], indices: Range<usize>) {
    let later = from.get(indices.clone()).unwrap_or_default();
    if !starts.is_empty() || later.iter().any(|start| *start != 0) {
        starts.resize(len, 0);
        starts.extend_from_slice(later);
        starts.resize(len + indices.len(), 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds one sample per timestamp. A `start` of 0 means no start timestamp.
    fn samples(times: std::ops::Range<i64>, start: i64) -> FloatSamples {
        let mut samples = FloatSamples::default();
        times.for_each(|t| samples.push(t, t as f64 + start as f64 / 10.0, start));
        samples
    }

    #[test]
    fn merge_orders_samples_and_keeps_start_timestamps() {
        for (a, b) in [(0..3, 3..5), (3..5, 0..3), (0..4, 2..5), (0..0, 0..5), (0..5, 5..5)] {
            for (start_a, start_b) in [(0, 0), (7, 0), (0, 7), (7, 8)] {
                let mut expected = FloatSamples::default();
                for t in 0..5 {
                    let start = if a.contains(&t) { start_a } else { start_b };
                    expected.push(t, t as f64 + start as f64 / 10.0, start);
                }
                let both = samples(a.clone(), start_a).merge(samples(b.clone(), start_b));
                assert_eq!(both, expected, "{a:?} {b:?} {start_a} {start_b}");
            }
        }
    }
}
