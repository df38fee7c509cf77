//! Builds rollups from raw samples by selecting the kept samples and computing the columns.

use std::ops::Range;
use std::sync::Arc;

use super::totals::HistogramSum;
use super::{Resolution, Rollup, Windows, base};
use crate::{
    FloatSamples, Histogram, HistogramSamples, ResetHint, TimeRange, is_stale, nan_max, nan_min,
};

/// The maximum number of float decreases in a window for which the samples before and after each
/// decrease are kept. Keeping these samples preserves counter resets exactly.
///
/// A window with more decreases records them in the `decreases` and `reset_corrections` columns,
/// which takes less space.
const MAX_KEPT_DECREASES: u32 = 2;

/// The longest interval between two samples that does not interrupt a series, in milliseconds. It
/// equals the default lookback of PromQL.
///
/// Readers assume that omitted samples are evenly spaced. A window with a longer interval and no
/// stale marker in that interval therefore keeps all of its samples.
const MAX_SAMPLE_INTERVAL_MS: i64 = 5 * 60 * 1000;

#[derive(Clone, Copy)]
enum Value<'a> {
    Float(f64),
    Histogram(&'a Arc<Histogram>),
}

#[derive(Clone, Copy)]
struct Sample<'a> {
    time: i64,
    start: i64,
    value: Value<'a>,
}

impl Rollup {
    /// Appends windows for the given samples. The samples must make up whole windows that are later
    /// than all existing ones.
    ///
    /// With [`Resolution::Raw`], each sample is its own window.
    pub fn extend(
        &mut self,
        resolution: Resolution,
        floats: &FloatSamples,
        histograms: &HistogramSamples,
    ) {
        let (mut float, mut histogram) = (0, 0);
        loop {
            let next = [floats.times.get(float), histograms.times.get(histogram)];
            let Some(next) = next.into_iter().flatten().min() else { return };
            let range = resolution.window(*next);
            let after = |times: &[i64], first: usize| {
                first + times[first..].iter().take_while(|t| **t <= range.end).count()
            };
            let f = float..after(&floats.times, float);
            let h = histogram..after(&histograms.times, histogram);
            (float, histogram) = (f.end, h.end);
            if h.is_empty()
                && !floats.values[f.clone()].iter().any(|v| v.is_nan())
                && !floats.times[f.clone()].windows(2).any(|t| is_gap(t[0], t[1]))
            {
                self.add_float_window(resolution, range, floats, f);
            } else {
                self.add_mixed_window(
                    resolution,
                    range,
                    merge_by_time((floats, f), (histograms, h)),
                );
            }
        }
    }

    /// Adds a window that has only non-NaN floats and no gap. This is the fast path.
    fn add_float_window(
        &mut self,
        resolution: Resolution,
        range: TimeRange,
        floats: &FloatSamples,
        indices: Range<usize>,
    ) {
        let (times, values) = (&floats.times[indices.clone()], &floats.values[indices.clone()]);
        let starts = floats.starts.get(indices).unwrap_or_default();
        let (decreases, first) = (Decreases::from_values(values), self.floats.len());
        let kept = if decreases.are_kept_as_samples() { decreases.count } else { 0 };
        let steady = kept == 0 && starts.windows(2).all(|s| s[0] == s[1]);
        let has_event =
            |i: usize| kept > 0 && values[i + 1] < values[i] || starts.get(i) != starts.get(i + 1);
        for i in 0..values.len() {
            if i == 0 || i + 2 >= values.len() || !steady && (has_event(i - 1) || has_event(i)) {
                self.floats.push(times[i], values[i], starts.get(i).copied().unwrap_or(0));
            }
        }
        let changes = values.windows(2).filter(|v| v[0] != v[1]).count();
        let decreases = decreases.excluding(&self.floats.values[first..]);
        self.windows.push(resolution, range, (times, values), (0, changes as u32), decreases);
    }

    /// Adds a window with any mix of floats, NaNs, histograms, stale markers and gaps.
    fn add_mixed_window<'a>(
        &mut self,
        resolution: Resolution,
        range: TimeRange,
        samples: impl Iterator<Item = Sample<'a>>,
    ) {
        let (markers, window): (Vec<_>, Vec<_>) = samples.partition(Sample::is_stale);
        if window.is_empty() {
            return markers.iter().for_each(|marker| self.keep_sample(marker));
        }
        let (mut times, mut values) = (Vec::new(), Vec::new());
        for sample in &window {
            if let Value::Float(v) = sample.value {
                times.push(sample.time);
                values.push(v);
            }
        }
        let (decreases, first) = (Decreases::from_values(&values), self.floats.len());
        let changes = self.select_samples(&window, &markers, decreases.are_kept_as_samples());
        let kept = self.floats.values[first..].iter().copied().filter(|v| !is_stale(*v));
        let decreases = decreases.excluding(&kept.collect::<Vec<_>>());
        let histograms = (window.len() - values.len()) as u32;
        self.windows.push(resolution, range, (&times, &values), (histograms, changes), decreases);
    }

    /// Stores the kept samples and the stale `markers` of a window, sums the omitted histograms and
    /// returns the number of value changes. If `few_decreases` is set, the samples before and after
    /// each float decrease are kept.
    fn select_samples(
        &mut self,
        window: &[Sample<'_>],
        markers: &[Sample<'_>],
        few_decreases: bool,
    ) -> u32 {
        let markers_before =
            |sample: &Sample<'_>| markers.partition_point(|m| m.time < sample.time);
        let has_unmarked_gap = window.windows(2).any(|pair| {
            is_gap(pair[0].time, pair[1].time)
                && markers_before(&pair[0]) == markers_before(&pair[1])
        });
        let mut kept_markers = markers_before(&window[0]);
        markers[..kept_markers].iter().for_each(|marker| self.keep_sample(marker));
        let (mut changes, mut had_event) = (0, true);
        let mut omitted: Option<(i64, HistogramSum)> = None;
        for (i, sample) in window.iter().enumerate() {
            let next = window.get(i + 1);
            let following_markers =
                &markers[kept_markers..next.map_or(markers.len(), markers_before)];
            kept_markers += following_markers.len();
            let has_event = has_unmarked_gap
                || !following_markers.is_empty()
                || next.is_none_or(|next| sample.has_event_before(next, few_decreases));
            changes += u32::from(next.is_some_and(|next| sample.differs_from(next)));
            if had_event || has_event || i + 2 == window.len() {
                if let Some((time, total)) = omitted.take() {
                    self.windows.histogram_sums.push(time, Arc::new(total.into()), 0);
                }
                self.keep_sample(sample);
                following_markers.iter().for_each(|marker| self.keep_sample(marker));
            } else if let Value::Histogram(h) = sample.value {
                let (time, total) = omitted.get_or_insert_with(|| (0, HistogramSum::empty_like(h)));
                *time = sample.time;
                total.add(h);
            }
            had_event = has_event;
        }
        changes
    }

    fn keep_sample(&mut self, sample: &Sample<'_>) {
        match sample.value {
            Value::Float(v) => self.floats.push(sample.time, v, sample.start),
            Value::Histogram(h) => self.histograms.push(sample.time, Arc::clone(h), sample.start),
        }
    }
}

/// Returns whether the interval between two consecutive samples interrupts the series.
fn is_gap(before: i64, after: i64) -> bool {
    after - before > MAX_SAMPLE_INTERVAL_MS
}

impl Sample<'_> {
    fn is_stale(&self) -> bool {
        match self.value {
            Value::Float(v) => is_stale(v),
            Value::Histogram(h) => h.is_stale(),
        }
    }

    /// Returns whether both this sample and `next` must be kept, for example because a counter
    /// reset lies between them. A float decrease counts only if `few_decreases` is set.
    fn has_event_before(&self, next: &Self, few_decreases: bool) -> bool {
        let gauge = |h: &Histogram| h.reset_hint == ResetHint::Gauge;
        self.start != next.start
            || match (self.value, next.value) {
                (Value::Float(a), Value::Float(b)) => {
                    few_decreases && b < a || a.is_nan() != b.is_nan()
                }
                (Value::Histogram(a), Value::Histogram(b)) => {
                    gauge(a) != gauge(b)
                        || b.reset_hint == ResetHint::CounterReset
                        || b.decreased_since(a) != Some(false)
                }
                _ => true,
            }
    }

    /// Returns whether PromQL's `changes` counts a change between this sample and `next`.
    fn differs_from(&self, next: &Self) -> bool {
        match (self.value, next.value) {
            (Value::Float(a), Value::Float(b)) => a != b && !(a.is_nan() && b.is_nan()),
            (Value::Histogram(a), Value::Histogram(b)) => !a.same_observations(b),
            _ => true,
        }
    }
}

/// The number of decreases in a sequence of floats, and the sum of the values that precede each
/// decrease.
#[derive(Clone, Copy, Default)]
struct Decreases {
    count: u32,
    correction: f64,
}

impl Decreases {
    fn from_values(values: &[f64]) -> Self {
        let decreases = values.windows(2).filter(|v| v[1] < v[0]);
        let count = decreases.clone().count() as u32;
        let correction = if count == 0 { 0.0 } else { compensated_sum(decreases.map(|v| v[0])) };
        Self { count, correction }
    }

    /// Returns whether the decreases are represented by kept samples instead of columns.
    ///
    /// This is the case if there are few decreases. It is also the case if the correction is not
    /// finite, because the share of the kept samples could not be subtracted from it.
    fn are_kept_as_samples(self) -> bool {
        self.count <= MAX_KEPT_DECREASES || !self.correction.is_finite()
    }

    /// Returns the decreases that are not visible in the `kept` values.
    fn excluding(self, kept: &[f64]) -> Self {
        if self.are_kept_as_samples() {
            return Self::default();
        }
        let visible = Self::from_values(kept);
        Self { count: self.count - visible.count, correction: self.correction - visible.correction }
    }
}

impl Windows {
    /// Appends the row for a window from its floats, its histogram and change counts, and the
    /// decreases not visible in its kept samples. Second moments are omitted if the resolution has
    /// none.
    fn push(
        &mut self,
        resolution: Resolution,
        range: TimeRange,
        (times, values): (&[i64], &[f64]),
        (histograms, changes): (u32, u32),
        decreases: Decreases,
    ) {
        let (min, max) = (nan_min(values), nan_max(values));
        let base = base(min);
        let above = || values.iter().map(|v| v - base);
        self.ranges.push(range);
        self.floats.push(values.len() as u32);
        self.histograms.push(histograms);
        self.changes.push(changes);
        self.decreases.push(decreases.count);
        self.reset_corrections.push(decreases.correction);
        self.min.push(min);
        self.max.push(max);
        self.sum.push(compensated_sum(above()));
        if !resolution.has_moments() {
            return;
        }
        let ages = || times.iter().map(|t| range.end.abs_diff(*t));
        self.squares.push(compensated_sum(above().map(|v| v * v)));
        self.ages.push(ages().sum::<u64>() as f64);
        self.age_squares.push(ages().map(|a| u128::from(a * a)).sum::<u128>() as f64);
        self.products.push(compensated_sum(ages().zip(above()).map(|(age, v)| age as f64 * v)));
    }
}

/// Sums the numbers with rounding error compensation. This is three times as fast as
/// [`Sum`](crate::Sum), but the result is not bit-identical to Prometheus'.
fn compensated_sum(numbers: impl Iterator<Item = f64>) -> f64 {
    let (mut sum, mut compensation) = (0.0, 0.0);
    for v in numbers {
        let next = sum + v;
        let added = next - sum;
        compensation += (sum - (next - added)) + (v - added);
        sum = next;
    }
    // The compensation term is meaningless once the sum is not finite.
    if f64::is_finite(sum) { sum + compensation } else { sum }
}

/// Merges ranges of float and histogram samples in time order.
fn merge_by_time<'a>(
    (floats, mut f): (&'a FloatSamples, Range<usize>),
    (histograms, mut h): (&'a HistogramSamples, Range<usize>),
) -> impl Iterator<Item = Sample<'a>> {
    std::iter::from_fn(move || {
        let time = |times: &[i64], indices: &Range<usize>| {
            (!indices.is_empty()).then(|| times[indices.start])
        };
        let (float, histogram) = (time(&floats.times, &f), time(&histograms.times, &h));
        if float.is_some_and(|t| histogram.is_none_or(|h| t < h)) {
            let i = f.next()?;
            let value = Value::Float(floats.values[i]);
            return Some(Sample { time: floats.times[i], start: floats.start(i), value });
        }
        let i = h.next()?;
        let value = Value::Histogram(&histograms.values[i]);
        Some(Sample { time: histograms.times[i], start: histograms.start(i), value })
    })
}
