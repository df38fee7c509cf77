//! Removes the buckets of histograms for queries that only need the count and sum.
//!
//! As in Prometheus' `HistogramStatsIterator`, counter resets are first detected from the buckets
//! and recorded in the reset hints. Enclosing functions can then still detect resets, and may
//! report conflicting hints.

use std::sync::Arc;

use varve_model::{Counts, Histogram, HistogramSamples, ResetHint, TimeRange};

use super::detect_reset;

/// Returns the samples in `range`, reduced to their count, sum and reset hint. Stale markers are
/// preserved.
pub(crate) fn stats(samples: HistogramSamples, range: TimeRange) -> HistogramSamples {
    let mut out = HistogramSamples::default();
    let mut before: Option<&Histogram> = None;
    for (i, h) in samples.values.iter().enumerate() {
        if !range.contains(samples.times[i]) {
            continue;
        }
        let hint = match (h.reset_hint, before) {
            // A stored `CounterReset` hint is reliable here, because `before` is the previous
            // stored sample. Without that hint, compare the samples.
            (ResetHint::Unknown | ResetHint::CounterReset, Some(before)) if !h.is_stale() => {
                let is_reset = h.reset_hint == ResetHint::CounterReset;
                match is_reset || detect_reset(h, before) {
                    true => ResetHint::CounterReset,
                    false => ResetHint::NotCounterReset,
                }
            }
            (ResetHint::CounterReset, None) => ResetHint::Unknown,
            (hint, _) => hint,
        };
        if !h.is_stale() {
            before = Some(h);
        }
        out.push(samples.times[i], Arc::new(stripped(h, hint)), samples.start(i));
    }
    out
}

/// Returns a histogram with only the count and sum of `h`, and the given reset hint.
pub(crate) fn stripped(h: &Histogram, reset_hint: ResetHint) -> Histogram {
    Histogram {
        schema: h.schema,
        zero_threshold: 0.0,
        sum: h.sum,
        reset_hint,
        positive_spans: Vec::new(),
        negative_spans: Vec::new(),
        custom_bounds: Vec::new(),
        counts: Counts::Float {
            count: h.count(),
            zero: 0.0,
            positive: Vec::new(),
            negative: Vec::new(),
        },
    }
}
