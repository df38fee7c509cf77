//! The HTTP API's representation of native histograms: count, sum, and buckets with explicit
//! bounds. It has no schema or reset hint.

use serde_json::Value;
use varve_model::{CUSTOM_BUCKETS_SCHEMA, Counts, Histogram};

use super::compare::almost_equal;

/// A native histogram as returned by the HTTP API.
#[derive(Clone, Debug)]
pub struct ApiHistogram {
    count: f64,
    sum: f64,
    buckets: Vec<Bucket>,
}

#[derive(Clone, Debug)]
struct Bucket {
    /// The API's code for which bounds are inclusive: 0 = upper, 1 = lower, 2 = neither, 3 = both.
    bounds: u64,
    lower: f64,
    upper: f64,
    count: f64,
}

impl ApiHistogram {
    /// Parses a histogram from an API response. Returns `None` if it is malformed.
    pub(crate) fn from_json(json: &Value) -> Option<Self> {
        let bucket = |b: &Value| {
            let parts = b.as_array().filter(|b| b.len() == 4)?;
            let bounds = parts[0].as_u64()?;
            Some(Bucket {
                bounds,
                lower: number(&parts[1])?,
                upper: number(&parts[2])?,
                count: number(&parts[3])?,
            })
        };
        let buckets = match &json["buckets"] {
            Value::Null => Vec::new(),
            list => list.as_array()?.iter().map(bucket).collect::<Option<_>>()?,
        };
        Some(Self { count: number(&json["count"])?, sum: number(&json["sum"])?, buckets })
    }

    /// Returns the expected API representation of `h`.
    pub(crate) fn from_histogram(h: &Histogram) -> Self {
        let h = h.to_float();
        let Counts::Float { count, zero, positive, negative } = &h.counts else {
            unreachable!("to_float returns float counts")
        };
        let mut buckets = Vec::new();
        for (index, count) in populated(&h.negative_spans, negative) {
            let (lower, upper) = (-bound(&h, index), -bound(&h, index - 1));
            let clip = upper < 0.0 && upper > -h.zero_threshold;
            let upper = if clip { -h.zero_threshold } else { upper };
            buckets.push(Bucket {
                bounds: boundary_rule(lower < 0.0, upper > 0.0),
                lower,
                upper,
                count,
            });
        }
        buckets.reverse();
        // The API omits the zero bucket unless its count is positive.
        if *zero > 0.0 {
            let (lower, upper) = (-h.zero_threshold, h.zero_threshold);
            buckets.push(Bucket { bounds: 3, lower, upper, count: *zero });
        }
        for (index, count) in populated(&h.positive_spans, positive) {
            let (lower, upper) = (bound(&h, index - 1), bound(&h, index));
            let clip = lower > 0.0 && lower < h.zero_threshold;
            let bounds = match h.schema == CUSTOM_BUCKETS_SCHEMA {
                true => boundary_rule(index == 0, true),
                false => boundary_rule(lower < 0.0, upper > 0.0),
            };
            let lower = if clip { h.zero_threshold } else { lower };
            buckets.push(Bucket { bounds, lower, upper, count });
        }
        Self { count: *count, sum: h.sum, buckets }
    }

    /// Returns whether the histograms are equal within the scripts' tolerance.
    pub(crate) fn equals(&self, other: &Self) -> bool {
        let same = |a: &Bucket, b: &Bucket| {
            a.bounds == b.bounds
                && almost_equal(a.lower, b.lower)
                && almost_equal(a.upper, b.upper)
                && almost_equal(a.count, b.count)
        };
        almost_equal(self.count, other.count)
            && almost_equal(self.sum, other.sum)
            && self.buckets.len() == other.buckets.len()
            && self.buckets.iter().zip(&other.buckets).all(|(a, b)| same(a, b))
    }
}

/// Returns the API's boundary rule code for the given inclusive bounds.
fn boundary_rule(lower: bool, upper: bool) -> u64 {
    match (lower, upper) {
        (false, true) => 0,
        (true, false) => 1,
        (false, false) => 2,
        (true, true) => 3,
    }
}

/// Parses a number, which the API encodes as a string.
pub(crate) fn number(json: &Value) -> Option<f64> {
    json.as_str()?.parse().ok()
}

/// Returns the index and count of each non-empty bucket.
fn populated(spans: &[varve_model::Span], counts: &[f64]) -> Vec<(i64, f64)> {
    let (mut out, mut index, mut counts) = (Vec::new(), 0, counts.iter());
    for span in spans {
        index += i64::from(span.offset);
        for _ in 0..span.length {
            let count = counts.next().copied().unwrap_or(0.0);
            if count != 0.0 {
                out.push((index, count));
            }
            index += 1;
        }
    }
    out
}

/// Returns the upper bound of the positive bucket at `index`.
fn bound(h: &Histogram, index: i64) -> f64 {
    if h.schema == CUSTOM_BUCKETS_SCHEMA {
        return match usize::try_from(index) {
            Err(_) => f64::NEG_INFINITY,
            Ok(i) => h.custom_bounds.get(i).copied().unwrap_or(f64::INFINITY),
        };
    }
    let exponent = index as f64 * f64::from(-h.schema).exp2();
    // The last bucket for finite values ends at `f64::MAX`.
    if exponent == 1024.0 { f64::MAX } else { exponent.exp2() }
}
