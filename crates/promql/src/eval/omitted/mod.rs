//! Estimates of the samples that rollups omitted.
//!
//! A step or a range boundary can fall inside a rollup window if raw samples have expired or the
//! query sets `max_source_resolution`.
//!
//! The omitted samples next to each such boundary are then estimated and inserted into the series.
//! Selectors and range functions evaluate the requested times as they do for raw samples. A series
//! therefore has a result only while it existed, and only the values are approximate.

mod runs;
mod tails;

use std::mem::take;
use std::sync::Arc;

use varve_model::rollup::{Resolution, Windows};
use varve_model::{Column, Error, FloatSamples, Histogram, HistogramSamples, ResetHint};

use self::runs::{Kind, Run};
use self::tails::TailCheck;
use super::context::{Context, MemoryGuard};
use super::histogram::interpolate::interpolate as interpolate_histogram;
use super::histogram::scaled;
use super::range::interpolate;
use crate::ast::{BinaryOp, Span};
use crate::source::Ranges;

/// Memory size of a sample in bytes, excluding the contents of a histogram.
const SAMPLE_BYTES: usize = 24;

/// The method that derives the value of an omitted sample from the kept samples around it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interpolation {
    /// Repeats the previous kept sample, so the result is a value that the series really had.
    Previous,
    /// Interpolates linearly.
    Linear,
    /// Interpolates linearly, except across a decrease, which must remain a single counter reset.
    Counter,
}

/// A boundary inside a rollup window, with the estimated numbers of that window's samples at or
/// before the boundary.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Split {
    pub(crate) time: i64,
    /// Index of the rollup window.
    pub(crate) window: usize,
    /// Number of kept and omitted floats.
    pub(crate) floats: u32,
    /// Number of kept and omitted histograms.
    pub(crate) histograms: u32,
    /// Number of omitted samples of both kinds.
    pub(crate) omitted: u32,
    /// Number of omitted samples in the whole window.
    pub(crate) window_omitted: u32,
}

impl Split {
    fn add_omitted(&mut self, kind: Kind, count: u32) {
        self.add(kind, count);
        self.omitted += count;
    }

    fn add(&mut self, kind: Kind, count: u32) {
        match kind {
            Kind::Float => self.floats += count,
            Kind::Histogram => self.histograms += count,
            Kind::StaleMarker => {}
        }
    }
}

/// The boundaries that fall inside the rollup windows of a series, in time order. The starts of
/// exact tails are not listed (see [`Split::before_tail`]).
#[derive(Debug, Default)]
pub(crate) struct Splits {
    all: Vec<Split>,
    /// The reservation for the splits and the estimated samples.
    _guard: Option<MemoryGuard>,
}

impl Splits {
    /// Returns whether no boundary is listed, so that no sample was estimated.
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns whether a boundary is inside a window that omitted samples. A window that kept all
    /// of its samples, as it does for deltas, gives exact results at any boundary.
    pub(crate) fn is_approximate(&self) -> bool {
        self.all.iter().any(|split| split.window_omitted > 0)
    }

    /// Returns the split at the boundary `time`, if that boundary is inside a window.
    pub(crate) fn at(&self, time: i64) -> Option<&Split> {
        self.all.binary_search_by_key(&time, |split| split.time).ok().map(|i| &self.all[i])
    }
}

/// The settings for estimating the omitted samples of one selector.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Estimator {
    /// The ranges over which the selector is evaluated.
    pub(crate) ranges: Ranges,
    pub(crate) interpolation: Interpolation,
    /// Whether histograms are summed. If so, no histogram samples are inserted. Instead, the sums
    /// in [`Windows::histogram_sums`] are divided at the boundaries.
    pub(crate) sums_histograms: bool,
}

/// An omitted sample to insert.
struct Estimate {
    run: Run,
    /// The number of the sample within its run, counted from 1.
    number: u32,
    /// The number of the previous inserted sample of the run, or 0 if there is none.
    previous: u32,
}

impl Estimator {
    /// Inserts the omitted samples around each boundary that falls inside one of `windows`.
    ///
    /// `floats` and `histograms` must contain all kept samples of these windows, including stale
    /// markers.
    ///
    /// # Errors
    /// Fails if the query exceeds its memory limit.
    pub(crate) fn insert(
        &self,
        ctx: &Context<'_>,
        (floats, histograms): (&mut FloatSamples, &mut HistogramSamples),
        windows: &mut Windows,
    ) -> Result<Splits, Error> {
        let (all, estimates) = self.locate((&*floats, &*histograms), windows);
        if all.is_empty() {
            return Ok(Splits::default());
        }
        let bytes = |Estimate { run, .. }: &Estimate| match run.kind {
            Kind::Histogram => SAMPLE_BYTES + histograms.values[run.index + 1].memory(),
            _ => SAMPLE_BYTES,
        };
        let guard =
            ctx.reserve(size_of_val(&all[..]) + estimates.iter().map(bytes).sum::<usize>(), 0)?;

        let (mut new_floats, mut new_histograms) = <(FloatSamples, HistogramSamples)>::default();
        let (mut new_sums, mut divided_sums) = (HistogramSamples::default(), Vec::new());
        for Estimate { run, number, previous } in estimates {
            let time = run.time(number);
            if run.kind == Kind::Float {
                new_floats.push(time, self.float(floats, &run, time), floats.start(run.index));
            } else if !self.sums_histograms {
                let value = self.histogram(histograms, &run, time);
                new_histograms.push(time, value, histograms.start(run.index));
            } else {
                let (sums, samples) = (&windows.histogram_sums, f64::from(number - previous));
                let i = sums.times.partition_point(|t| *t <= run.from);
                let sum_time = sums.times.get(i).filter(|t| **t < run.to);
                let (source, factor) = match sum_time {
                    Some(_) => (&sums.values[i], samples / f64::from(run.count)),
                    None => (&histograms.values[run.index], samples),
                };
                divided_sums.extend(sum_time.copied());
                new_sums.push(time, scaled(source, BinaryOp::Mul, factor), 0);
            }
        }
        *floats = take(floats).merge(new_floats);
        *histograms = take(histograms).merge(new_histograms);
        let is_undivided = |time: i64| divided_sums.binary_search(&time).is_err();
        windows.histogram_sums =
            take(&mut windows.histogram_sums).filter_times(is_undivided).merge(new_sums);
        Ok(Splits { all, _guard: Some(guard) })
    }

    /// Returns the boundaries inside `windows` and the samples to insert, both in time order.
    ///
    /// A function reads at most the two samples up to a boundary and the sample after it. The
    /// earlier of the two can be in a previous run, so the last sample of each run is included.
    fn locate(
        &self,
        samples: (&FloatSamples, &HistogramSamples),
        windows: &Windows,
    ) -> (Vec<Split>, Vec<Estimate>) {
        let (mut splits, mut estimates) = (Vec::new(), Vec::new());
        // The first condition avoids a scan of all windows.
        if self.ranges.is_aligned(Resolution::Hour) || self.ranges.is_aligned(windows.resolution())
        {
            return (splits, estimates);
        }
        let mut tails = TailCheck::new(&self.ranges, [&samples.0.times, &samples.1.times]);
        for (window, range) in windows.ranges.iter().enumerate() {
            if tails.is_exact(*range) {
                continue;
            }
            let boundaries = self.ranges.boundaries_inside(*range);
            if boundaries.is_empty() {
                continue;
            }
            let (kept, runs) = runs::of_window(samples, windows, window);
            for run in &runs {
                let before = |time: i64| boundaries.partition_point(|t| *t < time);
                let inside = &boundaries[before(run.from)..before(run.to)];
                let newest = inside.iter().map(|time| run.count_up_to(*time));
                let mut previous = 0;
                for number in newest.flat_map(|n| n.saturating_sub(1)..=n + 1).chain([run.count]) {
                    if previous < number && number <= run.count {
                        estimates.push(Estimate { run: *run, number, previous });
                        previous = number;
                    }
                }
            }
            let window_omitted = runs.iter().map(|run| run.count).sum();
            let mut passed = Split { window, window_omitted, ..Split::default() };
            let (mut kept, mut runs) = (kept.iter().peekable(), runs.iter().peekable());
            for time in boundaries {
                while let Some(sample) = kept.next_if(|sample| sample.time <= time) {
                    passed.add(sample.kind, 1);
                }
                while let Some(run) = runs.next_if(|run| run.to <= time) {
                    passed.add_omitted(run.kind, run.count);
                }
                let mut split = Split { time, ..passed };
                if let Some(run) = runs.peek() {
                    split.add_omitted(run.kind, run.count_up_to(time));
                }
                splits.push(split);
            }
        }
        (splits, estimates)
    }

    fn float(&self, kept: &FloatSamples, run: &Run, time: i64) -> f64 {
        let (a, b) = (kept.values[run.index], kept.values[run.index + 1]);
        let is_linear = match self.interpolation {
            Interpolation::Previous => false,
            Interpolation::Linear => true,
            Interpolation::Counter => a <= b,
        };
        match is_linear && (b - a).is_finite() {
            true => interpolate((run.from, a), (run.to, b), time, false),
            false => a,
        }
    }

    fn histogram(&self, kept: &HistogramSamples, run: &Run, time: i64) -> Arc<Histogram> {
        let (a, b) = (&kept.values[run.index], &kept.values[run.index + 1]);
        let reset_hint = match a.reset_hint {
            ResetHint::Gauge => ResetHint::Gauge,
            _ => ResetHint::NotCounterReset,
        };
        if self.interpolation != Interpolation::Previous && b.decreased_since(a) == Some(false) {
            let (a, b) = ((run.from, &**a), (run.to, &**b));
            // Both histograms have the same layout, so there are no annotations.
            if let Ok(h) = interpolate_histogram(&|_| {}, Span::default(), a, b, time, false) {
                return Arc::new(Histogram { reset_hint, ..h.to_model() });
            }
        }
        match a.reset_hint {
            ResetHint::CounterReset => Arc::new(Histogram { reset_hint, ..(**a).clone() }),
            _ => Arc::clone(a),
        }
    }
}
