//! The range window: the samples of one series that a range function receives at one step. The
//! window slides forward from step to step.

use std::sync::Arc;

use varve_model::{FloatSamples, Histogram, HistogramSamples};

use super::{OmittedCounts, RangeSeries};
use crate::eval::cursor::Cursor;
use crate::plan::RangeSource;

/// The float samples in a range window.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Floats<'a> {
    /// Index of the window's first float within the series.
    pub(crate) first: usize,
    pub(crate) times: &'a [i64],
    pub(crate) values: &'a [f64],
    /// Start timestamps: either one per sample, or empty.
    pub(crate) starts: &'a [i64],
}

/// The histogram samples in a range window.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Histograms<'a> {
    /// Index of the window's first histogram within the series.
    pub(crate) first: usize,
    pub(crate) times: &'a [i64],
    pub(crate) values: &'a [Arc<Histogram>],
    /// Start timestamps: either one per sample, or empty.
    pub(crate) starts: &'a [i64],
}

impl Floats<'_> {
    pub(crate) fn len(&self) -> usize {
        self.times.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.times.is_empty()
    }

    pub(crate) fn start(&self, i: usize) -> i64 {
        self.starts.get(i).copied().unwrap_or(0)
    }
}

impl Histograms<'_> {
    pub(crate) fn len(&self) -> usize {
        self.times.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.times.is_empty()
    }

    pub(crate) fn start(&self, i: usize) -> i64 {
        self.starts.get(i).copied().unwrap_or(0)
    }
}

/// The samples that a range function receives at one step.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window<'a> {
    /// The evaluation time.
    pub(crate) time: i64,
    /// Exclusive start of the range. Anchored and smoothed windows also contain earlier samples.
    pub(crate) start: i64,
    /// Inclusive end of the range. Smoothed windows also contain later samples.
    pub(crate) end: i64,
    pub(crate) floats: Floats<'a>,
    pub(crate) histograms: Histograms<'a>,
    /// Counts of the samples in the range that rollups omitted.
    pub(crate) omitted: OmittedCounts,
}

impl<'a> Window<'a> {
    /// Creates the window for the step at `time`, from the start and end indexes of its samples.
    #[inline]
    pub(super) fn new(
        s: &'a RangeSeries,
        time: i64,
        (start, end): (i64, i64),
        floats: (usize, usize),
        histograms: (usize, usize),
    ) -> Self {
        let (lo, hi) = floats;
        let floats = Floats {
            first: lo,
            times: &s.floats.times[lo..hi],
            values: &s.floats.values[lo..hi],
            starts: s.floats.starts.get(lo..hi).unwrap_or_default(),
        };
        let (lo, hi) = histograms;
        let histograms = Histograms {
            first: lo,
            times: &s.histograms.times[lo..hi],
            values: &s.histograms.values[lo..hi],
            starts: s.histograms.starts.get(lo..hi).unwrap_or_default(),
        };
        Self { time, start, end, floats, histograms, omitted: OmittedCounts::default() }
    }

    /// Returns whether the range has no samples, including samples omitted by rollups.
    pub(crate) fn is_empty(&self) -> bool {
        self.count() == 0
    }

    /// Returns whether the window contains any sample values. Samples omitted by rollups do not
    /// count.
    pub(crate) fn has_samples(&self) -> bool {
        !self.floats.is_empty() || !self.histograms.is_empty()
    }

    /// Returns the number of samples, including samples omitted by rollups.
    pub(crate) fn count(&self) -> usize {
        self.floats.len() + self.omitted.floats + self.histogram_count()
    }

    /// Returns the number of histograms, including histograms omitted by rollups.
    pub(crate) fn histogram_count(&self) -> usize {
        self.histograms.len() + self.omitted.histograms
    }

    /// Copies the window's samples into a new series with the labels of `source`.
    pub(crate) fn to_series(self, source: &RangeSeries) -> RangeSeries {
        let mut floats = FloatSamples::default();
        for i in 0..self.floats.len() {
            floats.push(self.floats.times[i], self.floats.values[i], 0);
        }
        let mut histograms = HistogramSamples::default();
        for i in 0..self.histograms.len() {
            histograms.push(self.histograms.times[i], Arc::clone(&self.histograms.values[i]), 0);
        }
        RangeSeries::new(source.labels.clone(), source.drop_name, (floats, histograms))
    }
}

/// A cursor that moves a range window forward over one series.
#[derive(Debug)]
pub(crate) struct WindowCursor<'a> {
    series: &'a RangeSeries,
    floats: Bounds,
    histograms: Bounds,
}

/// Cursors for the start and end index of a time range within a list that is sorted by time. Both
/// cursors only move forward.
#[derive(Debug, Default)]
pub(super) struct Bounds(Cursor, Cursor);

impl<'a> WindowCursor<'a> {
    /// Creates a cursor positioned before the first sample.
    pub(crate) fn new(series: &'a RangeSeries) -> Self {
        Self { series, floats: Bounds::default(), histograms: Bounds::default() }
    }

    /// Advances to the step at `time` and returns its window. `time` must never decrease.
    pub(crate) fn window(&mut self, source: &RangeSource, time: i64) -> Window<'a> {
        let end = source.lookup.of(time);
        self.within(time, (end.saturating_sub(source.range), end), source.margins())
    }

    /// Advances to the range `(start, end]` and returns its samples as the window for the step at
    /// `time`. The window also includes the samples up to `before` milliseconds before the range
    /// and `after` milliseconds after it.
    pub(super) fn within(
        &mut self,
        time: i64,
        (start, end): (i64, i64),
        (before, after): (i64, i64),
    ) -> Window<'a> {
        let (from, to) = (start.saturating_sub(before), end.saturating_add(after));
        let s = self.series;
        let floats = self.floats.advance(&s.floats.times, from, to);
        let histograms = self.histograms.advance(&s.histograms.times, from, to);
        Window::new(s, time, (start, end), floats, histograms)
    }
}

impl Bounds {
    /// Advances to `(from, to]` and returns the start and end index of the times in that range.
    pub(super) fn advance(&mut self, times: &[i64], from: i64, to: i64) -> (usize, usize) {
        (self.0.up_to(times, from), self.1.up_to(times, to))
    }

    /// Advances like [`Self::advance`], using `time` to get the timestamp of each item.
    pub(super) fn advance_by<T>(
        &mut self,
        items: &[T],
        time: impl Fn(&T) -> i64,
        from: i64,
        to: i64,
    ) -> (usize, usize) {
        (self.0.up_to_by(items, &time, from), self.1.up_to_by(items, &time, to))
    }

    /// Returns the start and end index that the last call to `advance` or `advance_by` returned.
    pub(super) fn last(&self) -> (usize, usize) {
        (self.0.seen(), self.1.seen())
    }
}
