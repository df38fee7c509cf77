//! The histogram representation used for arithmetic.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use varve_model::{
    CUSTOM_BUCKETS_SCHEMA, Counts, Histogram, ResetHint, Span, bucket_indices, coarser_bucket,
    spans_from_indices,
};

use crate::eval::kahan::Sum;

/// Pairs of bucket index and count, sorted by index. May include empty buckets.
pub(crate) type Buckets = Vec<(i32, Sum)>;

/// A histogram whose counts and sum are floats with Kahan compensation terms.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FloatHistogram {
    pub(crate) schema: i32,
    pub(crate) zero_threshold: f64,
    pub(crate) zero: Sum,
    pub(crate) count: Sum,
    pub(crate) sum: Sum,
    pub(crate) hint: ResetHint,
    #[serde(with = "crate::codec::shared_floats")]
    pub(crate) bounds: Arc<[f64]>,
    pub(crate) positive: Buckets,
    pub(crate) negative: Buckets,
}

impl FloatHistogram {
    /// Converts a histogram sample for use in arithmetic.
    pub(crate) fn of(h: &Histogram) -> Self {
        let (zero, count, positive, negative) = match &h.counts {
            Counts::Float { count, zero, positive, negative } => (
                *zero,
                *count,
                unroll(&h.positive_spans, positive.iter().copied()),
                unroll(&h.negative_spans, negative.iter().copied()),
            ),
            Counts::Int { count, zero, positive, negative } => (
                *zero as f64,
                *count as f64,
                unroll(&h.positive_spans, positive.iter().map(|c| *c as f64)),
                unroll(&h.negative_spans, negative.iter().map(|c| *c as f64)),
            ),
        };
        Self {
            schema: h.schema,
            zero_threshold: h.zero_threshold,
            // A histogram with custom buckets has no zero bucket, but multiplying it by infinity
            // can leave NaN in that field. Discard the value, as Prometheus does when it copies the
            // histogram.
            zero: Sum::new(if h.uses_custom_buckets() { 0.0 } else { zero }),
            count: Sum::new(count),
            sum: Sum::new(h.sum),
            hint: h.reset_hint,
            bounds: h.custom_bounds.as_slice().into(),
            positive,
            negative,
        }
    }

    /// Creates a histogram without observations that has the bucket layout of `other`.
    pub(crate) fn empty_like(other: &Self) -> Self {
        Self {
            schema: other.schema,
            zero_threshold: 0.0,
            zero: Sum::default(),
            count: Sum::default(),
            sum: Sum::default(),
            hint: ResetHint::Unknown,
            bounds: Arc::clone(&other.bounds),
            positive: Vec::new(),
            negative: Vec::new(),
        }
    }

    /// Converts back to a histogram sample, discarding the compensation terms.
    pub(crate) fn to_model(&self) -> Histogram {
        let (positive_spans, positive) = roll(&self.positive);
        let (negative_spans, negative) = roll(&self.negative);
        Histogram {
            schema: self.schema,
            zero_threshold: self.zero_threshold,
            sum: self.sum.sum,
            reset_hint: self.hint,
            positive_spans,
            negative_spans,
            custom_bounds: self.bounds.to_vec(),
            counts: Counts::Float {
                count: self.count.sum,
                zero: self.zero.sum,
                positive,
                negative,
            },
        }
    }

    /// Returns whether the histogram uses custom buckets.
    pub(crate) fn is_custom(&self) -> bool {
        self.schema == CUSTOM_BUCKETS_SCHEMA
    }

    fn each(&mut self, f: impl Fn(&mut f64)) {
        let numbers = [&mut self.zero, &mut self.count, &mut self.sum];
        let buckets = self.positive.iter_mut().chain(&mut self.negative).map(|(_, s)| s);
        for s in numbers.into_iter().chain(buckets) {
            f(&mut s.sum);
            f(&mut s.c);
        }
    }

    /// Multiplies all counts and the sum.
    pub(crate) fn multiply(&mut self, by: f64) {
        self.each(|v| *v *= by);
        if by < 0.0 {
            self.hint = ResetHint::Gauge;
        }
    }

    /// Divides all counts and the sum. Division by zero removes all positive and negative buckets.
    pub(crate) fn divide(&mut self, by: f64) {
        if by == 0.0 {
            self.positive.clear();
            self.negative.clear();
        }
        for s in [&mut self.zero, &mut self.count, &mut self.sum] {
            s.sum /= by;
            // Avoid 0 / 0, which would turn the compensation term into NaN.
            s.c = if s.c == 0.0 { 0.0 } else { s.c / by };
        }
        for (_, s) in self.positive.iter_mut().chain(&mut self.negative) {
            s.sum /= by;
            s.c /= by;
        }
        if by < 0.0 {
            self.hint = ResetHint::Gauge;
        }
    }

    /// Adds each Kahan compensation term to its count or sum, and then sets the term to zero.
    pub(crate) fn settle(&mut self) {
        let numbers = [&mut self.zero, &mut self.count, &mut self.sum];
        let buckets = self.positive.iter_mut().chain(&mut self.negative).map(|(_, s)| s);
        for s in numbers.into_iter().chain(buckets) {
            *s = Sum::new(s.sum + s.c);
        }
    }

    /// Removes empty buckets.
    pub(crate) fn compact(mut self) -> Self {
        self.positive.retain(|(_, s)| s.sum != 0.0);
        self.negative.retain(|(_, s)| s.sum != 0.0);
        self
    }

    /// Returns whether both histograms have identical values and buckets, including empty buckets.
    /// Counter reset hints are ignored.
    pub(crate) fn same(&self, other: &Self) -> bool {
        let number = |a: &Sum, b: &Sum| a.sum.to_bits() == b.sum.to_bits();
        let buckets = |a: &Buckets, b: &Buckets| {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a.0 == b.0 && number(&a.1, &b.1))
        };
        self.schema == other.schema
            && self.bounds == other.bounds
            && self.zero_threshold == other.zero_threshold
            && number(&self.count, &other.count)
            && number(&self.sum, &other.sum)
            && number(&self.zero, &other.zero)
            && buckets(&self.positive, &other.positive)
            && buckets(&self.negative, &other.negative)
    }

    /// Returns whether the sum or any count is infinite.
    pub(crate) fn has_overflow(&self) -> bool {
        let buckets = self.positive.iter().chain(&self.negative).map(|(_, s)| s);
        [&self.zero, &self.count, &self.sum].into_iter().chain(buckets).any(|s| s.sum.is_infinite())
    }

    /// Reduces the resolution to a coarser exponential schema by merging buckets.
    pub(crate) fn reduce(&mut self, schema: i32) {
        self.reduce_by(schema, |into, from| into.sum += from.sum);
    }

    /// Reduces the resolution like [`Self::reduce`], using Kahan compensation.
    pub(crate) fn reduce_compensated(&mut self, schema: i32) {
        self.reduce_by(schema, |into, from| {
            into.add(from.sum);
            into.add(from.c);
        });
    }

    fn reduce_by(&mut self, schema: i32, add: impl Fn(&mut Sum, Sum)) {
        if schema >= self.schema || self.is_custom() {
            return;
        }
        let shift = self.schema - schema;
        for buckets in [&mut self.positive, &mut self.negative] {
            for (index, _) in buckets.iter_mut() {
                *index = coarser_bucket(*index, shift);
            }
            buckets.dedup_by(|now, before| {
                let same = now.0 == before.0;
                if same {
                    add(&mut before.1, now.1);
                }
                same
            });
        }
        self.schema = schema;
    }
}

fn unroll(spans: &[Span], counts: impl Iterator<Item = f64>) -> Buckets {
    bucket_indices(spans).zip(counts.map(Sum::new)).collect()
}

fn roll(buckets: &Buckets) -> (Vec<Span>, Vec<f64>) {
    let spans = spans_from_indices(buckets.iter().map(|(index, _)| *index));
    (spans, buckets.iter().map(|(_, s)| s.sum).collect())
}
