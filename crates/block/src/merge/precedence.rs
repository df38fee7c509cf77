//! The total order that selects one of several samples with the same timestamp. The greatest sample
//! is kept.
//!
//! The order depends only on the samples' contents. Blocks can therefore be merged in any order and
//! any number of times with the same result.

use std::cmp::Ordering;

use varve_model::{Counts, Histogram, ResetHint, Span, is_stale};

/// A sample without its timestamp.
#[derive(Clone, Copy)]
pub(super) struct Sample<'a> {
    pub(super) value: Value<'a>,
    /// The start timestamp, or 0 if there is none.
    pub(super) start: i64,
}

#[derive(Clone, Copy)]
pub(super) enum Value<'a> {
    Float(f64),
    Histogram(&'a Histogram),
}

/// Compares two samples by these keys:
///
/// 1. Class, in ascending order: stale markers, NaNs, other floats, histograms.
/// 2. Value. Floats use the IEEE 754 total order, so −0 precedes 0 and NaNs compare by their bits.
///    Histograms compare by count, sum and then their remaining fields.
/// 3. Start timestamp.
///
/// Samples that compare equal have the same contents. Counter reset hints are ignored because they
/// are derived from adjacent samples, but the gauge flag is compared.
pub(super) fn compare(a: &Sample<'_>, b: &Sample<'_>) -> Ordering {
    let values = match (a.value, b.value) {
        (Value::Float(a), Value::Float(b)) => compare_floats(a, b),
        (Value::Histogram(a), Value::Histogram(b)) => compare_histograms(a, b),
        (a, b) => rank(a).cmp(&rank(b)),
    };
    values.then(a.start.cmp(&b.start))
}

/// Returns the rank of a value's class, from lowest to highest: stale float, stale histogram, NaN,
/// other float, other histogram.
fn rank(value: Value<'_>) -> u8 {
    match value {
        Value::Float(v) if is_stale(v) => 0,
        Value::Histogram(h) if h.is_stale() => 1,
        Value::Float(v) if v.is_nan() => 2,
        Value::Float(_) => 3,
        Value::Histogram(_) => 4,
    }
}

fn compare_floats(a: f64, b: f64) -> Ordering {
    rank(Value::Float(a)).cmp(&rank(Value::Float(b))).then(a.total_cmp(&b))
}

fn compare_histograms(a: &Histogram, b: &Histogram) -> Ordering {
    let spans = |spans: &[Span]| spans.iter().map(|s| (s.offset, s.length)).collect::<Vec<_>>();
    let is_gauge = |h: &Histogram| h.reset_hint == ResetHint::Gauge;
    rank(Value::Histogram(a))
        .cmp(&rank(Value::Histogram(b)))
        .then_with(|| a.count().total_cmp(&b.count()))
        .then_with(|| compare_floats(a.sum, b.sum))
        .then_with(|| (a.schema, is_gauge(a)).cmp(&(b.schema, is_gauge(b))))
        .then_with(|| a.zero_threshold.total_cmp(&b.zero_threshold))
        .then_with(|| compare_lists(&a.custom_bounds, &b.custom_bounds))
        .then_with(|| spans(&a.positive_spans).cmp(&spans(&b.positive_spans)))
        .then_with(|| spans(&a.negative_spans).cmp(&spans(&b.negative_spans)))
        .then_with(|| compare_counts(&a.counts, &b.counts))
}

/// Compares counts, ordering float counts before integer counts.
fn compare_counts(a: &Counts, b: &Counts) -> Ordering {
    match (a, b) {
        (Counts::Float { .. }, Counts::Int { .. }) => Ordering::Less,
        (Counts::Int { .. }, Counts::Float { .. }) => Ordering::Greater,
        (
            Counts::Int { count, zero, positive, negative },
            Counts::Int { count: c, zero: z, positive: p, negative: n },
        ) => (count, zero, positive, negative).cmp(&(c, z, p, n)),
        (
            Counts::Float { zero, positive, negative, .. },
            Counts::Float { zero: z, positive: p, negative: n, .. },
        ) => zero
            .total_cmp(z)
            .then_with(|| compare_lists(positive, p))
            .then_with(|| compare_lists(negative, n)),
    }
}

fn compare_lists(a: &[f64], b: &[f64]) -> Ordering {
    let differs = a.iter().zip(b).map(|(a, b)| a.total_cmp(b)).find(|order| order.is_ne());
    differs.unwrap_or_else(|| a.len().cmp(&b.len()))
}

#[cfg(test)]
mod tests {
    use varve_model::stale_nan;

    use super::*;

    fn histogram(count: u64, sum: f64, schema: i32) -> Histogram {
        Histogram {
            schema,
            zero_threshold: 0.0,
            sum,
            reset_hint: ResetHint::Unknown,
            positive_spans: Vec::new(),
            negative_spans: Vec::new(),
            custom_bounds: Vec::new(),
            counts: Counts::Int { count, zero: count, positive: Vec::new(), negative: Vec::new() },
        }
    }

    #[test]
    fn compare_is_a_total_order() {
        let marker = histogram(9, stale_nan(), 0);
        let gauge = Histogram { reset_hint: ResetHint::Gauge, ..histogram(2, 1.0, 0) };
        let hists = [histogram(1, 9.0, 3), histogram(2, 1.0, 0), gauge, histogram(2, 1.0, 1)];
        let other = f64::from_bits(f64::NAN.to_bits() + 1);
        let floats = [stale_nan(), f64::NAN, other, f64::NEG_INFINITY, -0.0, 0.0, f64::INFINITY];
        let mut sorted: Vec<Value<'_>> = floats.map(Value::Float).to_vec();
        sorted.insert(1, Value::Histogram(&marker));
        sorted.extend(hists.iter().map(Value::Histogram));
        let starts = [0, 5];
        let sorted: Vec<Sample<'_>> =
            sorted.iter().flat_map(|v| starts.map(|start| Sample { value: *v, start })).collect();
        for (i, a) in sorted.iter().enumerate() {
            for (j, b) in sorted.iter().enumerate() {
                assert_eq!(compare(a, b), i.cmp(&j), "{i} and {j}");
            }
        }
    }

    #[test]
    fn compare_ignores_counter_reset_hints() {
        let (a, b) = (histogram(1, 1.0, 0), histogram(1, 1.0, 0));
        let b = Histogram { reset_hint: ResetHint::NotCounterReset, ..b };
        let sample = |h| Sample { value: Value::Histogram(h), start: 0 };
        assert_eq!(compare(&sample(&a), &sample(&b)), Ordering::Equal);
    }
}
