//! Native histograms with exponential or custom buckets and integer or float counts.
//!
//! The layout follows Prometheus: spans list the populated buckets, and there is one count per
//! bucket. Integer counts are absolute. The delta encoding of the wire formats is applied only when
//! encoding and decoding.

use serde::{Deserialize, Serialize};

mod buckets;
mod compare;

pub use buckets::{bucket_indices, coarser_bucket, spans_from_indices};

/// The schema number of histograms with custom bucket bounds.
pub const CUSTOM_BUCKETS_SCHEMA: i32 = -53;
/// The coarsest exponential schema.
pub const MIN_EXPONENTIAL_SCHEMA: i32 = -4;
/// The finest exponential schema.
pub const MAX_EXPONENTIAL_SCHEMA: i32 = 8;
/// The finest exponential schema accepted from senders. Histograms finer than
/// [`MAX_EXPONENTIAL_SCHEMA`] are reduced to that schema.
pub const MAX_ACCEPTED_SCHEMA: i32 = 52;

/// A run of consecutive populated buckets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Span {
    /// The gap after the previous span or, for the first span, the index of its first bucket. Only
    /// the first span may have a negative offset.
    pub offset: i32,
    /// Number of consecutive buckets.
    pub length: u32,
}

/// A hint about whether a counter reset occurred before a histogram sample.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum ResetHint {
    /// A reset must be detected by comparing with the previous sample.
    #[default]
    Unknown = 0,
    /// A counter reset occurred.
    CounterReset = 1,
    /// No counter reset occurred.
    NotCounterReset = 2,
    /// The histogram is a gauge, so resets do not apply.
    Gauge = 3,
}

/// The counts of a histogram, as integers or floats depending on how they were sent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Counts {
    /// Absolute integer counts.
    Int {
        /// Number of observations.
        count: u64,
        /// Number of observations in the zero bucket.
        zero: u64,
        /// Count of each positive bucket, in span order.
        positive: Vec<u64>,
        /// Count of each negative bucket, in span order.
        negative: Vec<u64>,
    },
    /// Float counts.
    Float {
        /// Number of observations.
        count: f64,
        /// Number of observations in the zero bucket.
        zero: f64,
        /// Count of each positive bucket, in span order.
        positive: Vec<f64>,
        /// Count of each negative bucket, in span order.
        negative: Vec<f64>,
    },
}

/// A native histogram.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Histogram {
    /// The bucket schema. For schemas −4 to 8, the bucket bounds are powers of 2^(2^−schema). For
    /// schema −53, `custom_bounds` specifies the bounds.
    pub schema: i32,
    /// Half the width of the zero bucket.
    pub zero_threshold: f64,
    /// Sum of observations. A stale NaN here marks the series as stale.
    pub sum: f64,
    /// Whether a counter reset occurred before this sample.
    pub reset_hint: ResetHint,
    /// Spans of the populated positive buckets.
    pub positive_spans: Vec<Span>,
    /// Spans of the populated negative buckets. Empty if the histogram has custom bounds.
    pub negative_spans: Vec<Span>,
    /// Upper bounds of custom buckets, strictly increasing, without +Inf.
    pub custom_bounds: Vec<f64>,
    /// The total, zero bucket and per-bucket counts.
    pub counts: Counts,
}

/// A histogram validation error.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum HistogramError {
    /// The schema is neither in the range −4 to 8 nor −53.
    #[error("histogram schema {0} is not supported: use -4 to 8, or -53 for custom buckets")]
    Schema(i32),
    /// The number of counts differs from the number of buckets in the spans.
    #[error("histogram has {counts} {side} counts but its spans cover {spans} buckets")]
    SpanCounts {
        /// The affected side: "positive" or "negative".
        side: &'static str,
        /// Number of counts.
        counts: usize,
        /// Number of buckets in the spans.
        spans: u64,
    },
    /// A span other than the first has a negative offset.
    #[error("histogram {side} span {index} has negative offset {offset}")]
    SpanOffset {
        /// The affected side: "positive" or "negative".
        side: &'static str,
        /// Zero-based index of the span.
        index: usize,
        /// Offset of the span.
        offset: i32,
    },
    /// A span covers a bucket index that does not fit in 32 bits.
    #[error(
        "{side} side: span number {number} {edge} at bucket index {index}: histogram has a span whose bucket index is out of range"
    )]
    SpanIndex {
        /// The affected side: "positive" or "negative".
        side: &'static str,
        /// One-based number of the span.
        number: usize,
        /// The end of the span that is out of range: "starts" or "ends".
        edge: &'static str,
        /// The out-of-range bucket index.
        index: i64,
    },
    /// A bucket has a negative count.
    #[error("histogram {side} bucket {index} has negative count {count}")]
    NegativeCount {
        /// The affected counts: "positive", "negative", "zero" or "total".
        side: &'static str,
        /// Position of the bucket among those counts.
        index: usize,
        /// The negative count.
        count: f64,
    },
    /// The total count does not match the sum of the bucket counts.
    #[error("histogram count {count} does not match the {buckets} observations in its buckets")]
    CountMismatch {
        /// The total count in the histogram.
        count: f64,
        /// The sum of zero, positive and negative buckets.
        buckets: f64,
    },
    /// The custom bounds are not all finite, or are not strictly increasing.
    #[error("histogram custom bounds must be finite and strictly increasing, bound {0} is not")]
    CustomBounds(usize),
    /// A histogram with custom buckets has negative buckets, a zero bucket or a zero threshold.
    #[error("histogram with custom buckets must not have {0}")]
    CustomWith(&'static str),
    /// A bucket index exceeds the number of custom bounds.
    #[error("histogram has {bounds} custom bounds, too few for bucket {bucket}")]
    CustomTooFew {
        /// Number of bounds.
        bounds: usize,
        /// The highest bucket index in use.
        bucket: i64,
    },
    /// A histogram with an exponential schema has custom bounds.
    #[error("histogram with schema {0} must not have custom bounds")]
    ExponentialWithBounds(i32),
    /// The zero threshold is negative or NaN.
    #[error("histogram zero threshold {0} is negative or not a number")]
    ZeroThreshold(f64),
}

impl Histogram {
    /// Returns the total number of observations.
    pub fn count(&self) -> f64 {
        match &self.counts {
            Counts::Int { count, .. } => *count as f64,
            Counts::Float { count, .. } => *count,
        }
    }

    /// Returns the number of observations in the zero bucket.
    pub fn zero_count(&self) -> f64 {
        match &self.counts {
            Counts::Int { zero, .. } => *zero as f64,
            Counts::Float { zero, .. } => *zero,
        }
    }

    /// Returns whether the histogram has custom bucket bounds.
    pub fn uses_custom_buckets(&self) -> bool {
        self.schema == CUSTOM_BUCKETS_SCHEMA
    }

    /// Returns whether the histogram is a stale marker.
    pub fn is_stale(&self) -> bool {
        crate::is_stale(self.sum)
    }

    /// Returns a copy with float counts, the representation that PromQL uses.
    pub fn to_float(&self) -> Self {
        let counts = match &self.counts {
            Counts::Int { count, zero, positive, negative } => Counts::Float {
                count: *count as f64,
                zero: *zero as f64,
                positive: positive.iter().map(|c| *c as f64).collect(),
                negative: negative.iter().map(|c| *c as f64).collect(),
            },
            floats @ Counts::Float { .. } => floats.clone(),
        };
        Self {
            schema: self.schema,
            zero_threshold: self.zero_threshold,
            sum: self.sum,
            reset_hint: self.reset_hint,
            positive_spans: self.positive_spans.clone(),
            negative_spans: self.negative_spans.clone(),
            custom_bounds: self.custom_bounds.clone(),
            counts,
        }
    }

    /// Returns the memory usage in bytes.
    pub fn memory(&self) -> usize {
        let buckets = match &self.counts {
            Counts::Int { positive, negative, .. } => positive.len() + negative.len(),
            Counts::Float { positive, negative, .. } => positive.len() + negative.len(),
        };
        size_of::<Self>()
            + 8 * (self.positive_spans.len() + self.negative_spans.len())
            + 8 * (self.custom_bounds.len() + buckets)
    }

    /// Validates the histogram with the same rules as Prometheus' `Histogram.Validate`.
    pub fn validate(&self) -> Result<(), HistogramError> {
        if self.uses_custom_buckets() {
            self.validate_custom()?;
        } else if !(MIN_EXPONENTIAL_SCHEMA..=MAX_EXPONENTIAL_SCHEMA).contains(&self.schema) {
            return Err(HistogramError::Schema(self.schema));
        } else if !self.custom_bounds.is_empty() {
            return Err(HistogramError::ExponentialWithBounds(self.schema));
        } else if self.zero_threshold < 0.0 || self.zero_threshold.is_nan() {
            return Err(HistogramError::ZeroThreshold(self.zero_threshold));
        }
        match &self.counts {
            Counts::Int { count, zero, positive, negative } => {
                check_spans("positive", &self.positive_spans, positive.len())?;
                check_spans("negative", &self.negative_spans, negative.len())?;
                let buckets =
                    positive.iter().chain(negative).fold(*zero, |sum, c| sum.saturating_add(*c));
                // If the sum is NaN, some observations may not be in any bucket.
                let is_consistent =
                    if self.sum.is_nan() { buckets <= *count } else { buckets == *count };
                if !is_consistent && !self.is_stale() {
                    let (count, buckets) = (*count as f64, buckets as f64);
                    return Err(HistogramError::CountMismatch { count, buckets });
                }
            }
            Counts::Float { count, zero, positive, negative } => {
                check_spans("positive", &self.positive_spans, positive.len())?;
                check_spans("negative", &self.negative_spans, negative.len())?;
                check_float_counts("positive", positive)?;
                check_float_counts("negative", negative)?;
                for (side, value) in [("zero", *zero), ("total", *count)] {
                    if value < 0.0 {
                        let (index, count) = (0, value);
                        return Err(HistogramError::NegativeCount { side, index, count });
                    }
                }
            }
        }
        Ok(())
    }

    fn validate_custom(&self) -> Result<(), HistogramError> {
        let increasing = |(i, w): (usize, &[f64])| (w[0] >= w[1]).then_some(i + 1);
        let bad = self.custom_bounds.iter().position(|b| !b.is_finite());
        if let Some(i) = bad.or(self.custom_bounds.windows(2).enumerate().find_map(increasing)) {
            return Err(HistogramError::CustomBounds(i));
        }
        if !self.negative_spans.is_empty() {
            return Err(HistogramError::CustomWith("negative buckets"));
        }
        if self.zero_count() != 0.0 {
            return Err(HistogramError::CustomWith("a zero bucket"));
        }
        if self.zero_threshold != 0.0 {
            return Err(HistogramError::CustomWith("a zero threshold"));
        }
        let end: i64 =
            self.positive_spans.iter().map(|s| i64::from(s.offset) + i64::from(s.length)).sum();
        if end > self.custom_bounds.len() as i64 + 1 {
            let (bounds, bucket) = (self.custom_bounds.len(), end - 1);
            return Err(HistogramError::CustomTooFew { bounds, bucket });
        }
        if let Some(first) = self.positive_spans.first().filter(|s| s.offset < 0) {
            let (side, index, offset) = ("positive", 0, first.offset);
            return Err(HistogramError::SpanOffset { side, index, offset });
        }
        Ok(())
    }
}

fn check_spans(side: &'static str, spans: &[Span], counts: usize) -> Result<(), HistogramError> {
    let mut end = 0_i64;
    for (index, span) in spans.iter().enumerate() {
        let outside =
            |edge, at| HistogramError::SpanIndex { side, number: index + 1, edge, index: at };
        match span.offset {
            offset if offset < 0 && index > 0 => {
                return Err(HistogramError::SpanOffset { side, index, offset });
            }
            i32::MIN => return Err(outside("starts", i32::MIN.into())),
            offset => end += i64::from(offset) + i64::from(span.length),
        }
        if end - 1 > i64::from(i32::MAX) {
            return Err(outside("ends", end - 1));
        }
    }
    let covered: u64 = spans.iter().map(|s| u64::from(s.length)).sum();
    if covered != counts as u64 {
        return Err(HistogramError::SpanCounts { side, counts, spans: covered });
    }
    Ok(())
}

fn check_float_counts(side: &'static str, counts: &[f64]) -> Result<(), HistogramError> {
    match counts.iter().enumerate().find(|(_, c)| **c < 0.0) {
        Some((index, &count)) => Err(HistogramError::NegativeCount { side, index, count }),
        None => Ok(()),
    }
}

/// Compares floats bitwise, so identical NaNs are equal.
impl PartialEq for Histogram {
    fn eq(&self, other: &Self) -> bool {
        let bits = |v: &[f64]| v.iter().map(|v| v.to_bits()).collect::<Vec<_>>();
        self.schema == other.schema
            && self.zero_threshold.to_bits() == other.zero_threshold.to_bits()
            && self.sum.to_bits() == other.sum.to_bits()
            && self.reset_hint == other.reset_hint
            && self.positive_spans == other.positive_spans
            && self.negative_spans == other.negative_spans
            && bits(&self.custom_bounds) == bits(&other.custom_bounds)
            && self.counts == other.counts
    }
}

/// Compares floats bitwise. Integer counts never equal float counts.
impl PartialEq for Counts {
    fn eq(&self, other: &Self) -> bool {
        let bits = |v: &[f64]| v.iter().map(|v| v.to_bits()).collect::<Vec<_>>();
        match (self, other) {
            (
                Self::Int { count, zero, positive, negative },
                Self::Int { count: c, zero: z, positive: p, negative: n },
            ) => (count, zero, positive, negative) == (c, z, p, n),
            (
                Self::Float { count, zero, positive, negative },
                Self::Float { count: c, zero: z, positive: p, negative: n },
            ) => {
                count.to_bits() == c.to_bits()
                    && zero.to_bits() == z.to_bits()
                    && bits(positive) == bits(p)
                    && bits(negative) == bits(n)
            }
            _ => false,
        }
    }
}
