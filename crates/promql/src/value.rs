//! Query results, in the four value types of PromQL.
//!
//! A matrix reuses [`varve_model::Series`], which has one column of floats and one of histograms. A
//! result can therefore be encoded without an extra copy.

use std::fmt;
use std::sync::Arc;

use varve_model::{Histogram, Labels, Series};

use crate::ast::ValueType;
use crate::explain::PlanNode;

/// Returns the upper bound of the bucket at `index`. For a negative bucket, negate the result.
///
/// The result is bit-for-bit identical to Prometheus. It is infinite beyond the last finite bucket,
/// and negative infinity before the first custom bucket. The zero threshold is not applied.
#[must_use]
pub fn bucket_bound(histogram: &Histogram, index: i64) -> f64 {
    // Beyond this index, bucket bounds are outside the range of `f64` in every schema.
    const MAX_INDEX: i64 = 1 << 20;
    if histogram.uses_custom_buckets() {
        let Ok(index) = usize::try_from(index) else { return f64::NEG_INFINITY };
        return histogram.custom_bounds.get(index).copied().unwrap_or(f64::INFINITY);
    }
    crate::eval::histogram::bounds::exponential(
        index.clamp(-MAX_INDEX, MAX_INDEX) as i32,
        histogram.schema.clamp(-4, 8),
    )
}

/// The value of a sample.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A float.
    Float(f64),
    /// A native histogram, with float counts.
    Histogram(Arc<Histogram>),
}

/// Formats the value like Go's `%v`, for example `1e+06` or `{count:6, sum:8.4, (1,2]:5}`.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Float(v) => f.write_str(&crate::number::general(*v)),
            Self::Histogram(h) => f.write_str(&crate::eval::histogram::text(h).unwrap_or_default()),
        }
    }
}

/// An element of an instant vector.
#[derive(Clone, Debug, PartialEq)]
pub struct InstantSample {
    /// The labels of the series.
    pub labels: Labels,
    /// The evaluation time, in milliseconds since the epoch.
    pub time_ms: i64,
    /// The sample value.
    pub value: Value,
}

/// The result of a query.
#[derive(Clone, Debug, PartialEq)]
pub enum QueryValue {
    /// A scalar.
    Scalar {
        /// The evaluation time, in milliseconds since the epoch.
        time_ms: i64,
        /// The scalar value.
        value: f64,
    },
    /// A string. As in Go, it is not necessarily valid UTF-8.
    String {
        /// The evaluation time, in milliseconds since the epoch.
        time_ms: i64,
        /// The bytes of the string.
        value: Vec<u8>,
    },
    /// An instant vector, with one sample per series at the evaluation time. The order is arbitrary
    /// unless the query defines one, for example with `sort` or `topk`.
    Vector(Vec<InstantSample>),
    /// A range vector, sorted by labels. The floats and histograms of a series are each ordered by
    /// time and never share a timestamp. Their `starts` columns are empty.
    Matrix(Vec<Series>),
}

impl QueryValue {
    /// Returns the PromQL type of the result.
    pub fn value_type(&self) -> ValueType {
        match self {
            Self::Scalar { .. } => ValueType::Scalar,
            Self::String { .. } => ValueType::String,
            Self::Vector(_) => ValueType::Vector,
            Self::Matrix(_) => ValueType::Matrix,
        }
    }

    /// Returns the number of series in the result, or 1 for a scalar or string.
    pub fn series(&self) -> usize {
        match self {
            Self::Scalar { .. } | Self::String { .. } => 1,
            Self::Vector(v) => v.len(),
            Self::Matrix(m) => m.len(),
        }
    }
}

/// Statistics about the data that a query processed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueryStats {
    /// Number of samples processed, counted once for every step that uses them. A histogram counts
    /// as several samples, depending on its size.
    pub samples: u64,
    /// [`Self::samples`] broken down by step.
    pub samples_per_step: Vec<u64>,
    /// Number of samples read, each counted once.
    pub samples_read: u64,
    /// [`Self::samples_read`] broken down by the first step that uses each sample.
    pub samples_read_per_step: Vec<u64>,
    /// Number of series read, summed over all selectors.
    pub series: u64,
    /// Peak number of samples held in memory.
    pub peak_samples: u64,
}

/// An estimate of the data that a query will read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadEstimate {
    /// Estimated value of [`QueryStats::series`].
    pub series: u64,
    /// Estimated value of [`QueryStats::samples_read`], except that a histogram counts as one
    /// sample.
    pub samples: u64,
    /// Whether the estimate omits series that `info` selects during evaluation.
    pub incomplete: bool,
}

/// The result of a query, with its annotations and statistics.
#[derive(Clone, Debug, PartialEq)]
pub struct QueryOutput {
    /// The query result.
    pub value: QueryValue,
    /// The rendered `PromQL warning: …` annotations, including their positions.
    pub warnings: Vec<String>,
    /// The rendered `PromQL info: …` annotations, including their positions.
    pub infos: Vec<String>,
    /// Statistics about the data that the query processed.
    pub stats: QueryStats,
    /// The plan with the measured cost of each node, if the query enabled `analyze`.
    pub plan: Option<PlanNode>,
}
