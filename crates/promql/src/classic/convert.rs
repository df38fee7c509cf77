//! Converts the samples of native histograms to the float samples of classic series.

use std::collections::HashMap;
use std::ops::AddAssign;

use varve_model::rollup::Windows;
use varve_model::{
    Counts, Error, FloatSamples, Histogram, HistogramSamples, METRIC_NAME, Series, TimeRange,
    bucket_indices,
};

use super::windows::{NativeRollup, WINDOW_BYTES};
use super::{BUCKET_LABEL, Component, Conversion};
use crate::annotations::Annotation;
use crate::ast::Span;
use crate::engine::Cancel;
use crate::number::open_metrics;
use crate::source::{DecodedBatch, Reservation, Selection};

/// Memory size of a float sample with a start timestamp, in bytes.
const SAMPLE_BYTES: usize = 24;
/// Approximate memory size of a converted series in bytes, without its samples and copied labels.
const SERIES_BYTES: usize = 256;

/// The `le` value and the samples of each classic series, in order of appearance.
type Columns = Vec<(String, FloatSamples)>;

impl Conversion {
    /// Converts a batch of native series that was read for `selection`. Also returns an annotation
    /// if the conversion of a rollup window is approximate.
    ///
    /// # Errors
    /// Fails if the query is canceled or exceeds its memory limit.
    pub(crate) fn convert(
        &self,
        native: &DecodedBatch,
        selection: &Selection,
        cancel: &Cancel,
    ) -> Result<(DecodedBatch, Option<Annotation>), Error> {
        let reserved = Reservation::new(native.reserved.budget(), 0)?;
        let mut out = DecodedBatch { series: Vec::new(), windows: Vec::new(), reserved };
        let (no_windows, mut approximated) = (Windows::default(), None);
        let has_tails = selection.rollups.has_tails();
        for (i, series) in native.series.iter().enumerate() {
            let windows = native.windows.get(i).unwrap_or(&no_windows);
            // A rollup window must keep its samples even if it extends beyond the range.
            let range = if windows.is_empty() { selection.range } else { TimeRange::ALL };
            let mut columns = |samples| self.columns(samples, range, &mut out.reserved, cancel);
            let mut sums: HashMap<_, _> = columns(&windows.histogram_sums)?.into_iter().collect();
            let kept = columns(&series.histograms)?;
            let rollup = NativeRollup { kept: &series.histograms, windows, has_tails };
            let hides_decreases =
                self.component == Component::Sum && rollup.may_hide_sum_decreases();
            for (bound, floats) in kept {
                cancel.check()?;
                out.reserved.grow(series.labels.memory() + windows.len() * WINDOW_BYTES)?;
                if !native.windows.is_empty() {
                    let (converted, is_exact) =
                        rollup.convert(&floats, &sums.remove(&bound).unwrap_or_default());
                    if hides_decreases || !is_exact {
                        approximated = approximated.max(Some(windows.resolution()));
                    }
                    out.windows.push(converted);
                }
                let mut labels = series.labels.builder();
                labels.set(METRIC_NAME, &self.name);
                labels.set(BUCKET_LABEL, &bound);
                out.series.push(Series { labels: labels.build(), floats, ..Series::default() });
            }
        }
        Ok((out, approximated.map(|r| Annotation::approximate(r, &self.name, Span::default()))))
    }

    /// Converts the samples in `range`. Like Prometheus, skips stale markers and exponential
    /// histograms.
    fn columns(
        &self,
        samples: &HistogramSamples,
        range: TimeRange,
        reserved: &mut Reservation,
        cancel: &Cancel,
    ) -> Result<Columns, Error> {
        let (mut columns, mut indexes) = (Columns::new(), HashMap::new());
        // For the current layout, the index of each selected value and the index of its column.
        let (mut layout, mut targets) = (None, Vec::new());
        for (i, (time, h)) in samples.times.iter().zip(&samples.values).enumerate() {
            cancel.check()?;
            if !range.contains(*time) || !h.uses_custom_buckets() || h.is_stale() {
                continue;
            }
            if layout.replace(&h.custom_bounds) != Some(&h.custom_bounds) {
                targets.clear();
                for (value, bound) in self.selected_bounds(h, cancel)? {
                    let column = *indexes.entry(bound.clone()).or_insert(columns.len());
                    if column == columns.len() {
                        reserved.grow(SERIES_BYTES)?;
                        columns.push((bound, FloatSamples::default()));
                    }
                    targets.push((value, column));
                }
            }
            reserved.grow(targets.len() * SAMPLE_BYTES)?;
            let values = self.values(h);
            for (value, column) in &targets {
                columns[*column].1.push(*time, values[*value], samples.start(i));
            }
        }
        Ok(columns)
    }

    /// Returns the `le` values that the selector matches, with their indexes in [`Self::values`].
    fn selected_bounds(
        &self,
        h: &Histogram,
        cancel: &Cancel,
    ) -> Result<Vec<(usize, String)>, Error> {
        if self.component != Component::Buckets {
            return Ok(vec![(0, String::new())]);
        }
        let bounds = h.custom_bounds.iter().copied().chain([f64::INFINITY]).map(open_metrics);
        let mut selected = Vec::new();
        for (index, le) in bounds.enumerate() {
            let text = le.as_str();
            if varve_model::Matcher::try_all(&self.bound_matchers, |_| text, |_| cancel.check())? {
                selected.push((index, le));
            }
        }
        Ok(selected)
    }

    /// Returns the value of each classic series for one histogram.
    fn values(&self, h: &Histogram) -> Vec<f64> {
        match (self.component, &h.counts) {
            (Component::Count, _) => vec![h.count()],
            (Component::Sum, _) => vec![h.sum],
            (Component::Buckets, Counts::Float { positive, .. }) => {
                cumulative(h, positive.iter().copied()).collect()
            }
            // Integers are added before they are rounded.
            (Component::Buckets, Counts::Int { positive, .. }) => {
                cumulative(h, positive.iter().copied().map(u128::from)).map(|n| n as f64).collect()
            }
        }
    }
}

/// Returns the running total of the bucket `counts` at each bound of `h`, including +Inf.
fn cumulative<T: AddAssign + Copy + Default>(
    h: &Histogram,
    counts: impl Iterator<Item = T>,
) -> impl Iterator<Item = T> {
    let mut populated = bucket_indices(&h.positive_spans).zip(counts).peekable();
    let mut total = T::default();
    (0..).take(h.custom_bounds.len() + 1).map(move |bucket| {
        if let Some((_, count)) = populated.next_if(|(index, _)| *index == bucket) {
            total += count;
        }
        total
    })
}
