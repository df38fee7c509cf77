//! Query results, in the four value types of PromQL.
//!
//! A matrix reuses [`varve_model::Series`], which has one column of floats and one of histograms. A
//! result can therefore be encoded without an extra copy.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use varve_model::{Histogram, Labels, Series};

use crate::annotations::{Annotations, Monotonicity, Severity};
use crate::ast::{Span, ValueType};
use crate::concatenation::Concatenation;
use crate::engine::Query;
use crate::explain::{Cost, PlanNode};
use crate::plan::Grid;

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
    /// A range vector, sorted by labels unless it is an operand with converted histograms. The
    /// floats and histograms of a series are each ordered by time and never share a timestamp.
    /// Their `starts` columns are empty.
    Matrix(Vec<Series>),
}

impl Default for QueryValue {
    fn default() -> Self {
        Self::Vector(Vec::new())
    }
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

    /// Returns the number of samples of a vector or matrix.
    pub(crate) fn samples(&self) -> u64 {
        match self {
            Self::Matrix(series) => series.iter().map(|one| one.len() as u64).sum(),
            _ => self.series() as u64,
        }
    }

    /// Returns the memory usage in bytes.
    pub fn memory(&self) -> usize {
        let sample = |s: &InstantSample| {
            let histogram = match &s.value {
                Value::Float(_) => 0,
                Value::Histogram(h) => h.memory(),
            };
            size_of::<InstantSample>() + s.labels.memory() + histogram
        };
        match self {
            Self::Scalar { .. } => 0,
            Self::String { value, .. } => value.len(),
            Self::Vector(samples) => samples.iter().map(sample).sum(),
            Self::Matrix(series) => matrix_memory(series),
        }
    }

    /// Returns the series of a matrix, or each sample of a vector as a series.
    pub fn into_series(self) -> impl Iterator<Item = Series> {
        let (samples, series) = match self {
            Self::Vector(samples) => (samples, Vec::new()),
            Self::Matrix(series) => (Vec::new(), series),
            Self::Scalar { .. } | Self::String { .. } => Default::default(),
        };
        let of_sample = |InstantSample { labels, time_ms, value }| {
            let mut series = Series { labels, ..Series::default() };
            match value {
                Value::Float(value) => series.floats.push(time_ms, value, 0),
                Value::Histogram(value) => series.histograms.push(time_ms, value, 0),
            }
            series
        };
        samples.into_iter().map(of_sample).chain(series)
    }
}

/// Returns the memory usage of the series of a matrix, in bytes.
pub fn matrix_memory(series: &[Series]) -> usize {
    series.iter().map(|s| size_of_val(s) + s.memory()).sum()
}

/// Statistics about the data that a query processed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
#[derive(Clone, Debug, Default, PartialEq)]
pub struct QueryOutput {
    /// The query result.
    pub value: QueryValue,
    /// The warnings and infos. Their positions refer to the text of the query.
    pub annotations: Annotations,
    /// Statistics about the data that the query processed.
    pub stats: QueryStats,
    /// The plan with the measured cost of each node, if the query enabled `analyze`.
    pub plan: Option<PlanNode>,
    /// The costs of the nodes of a [part](crate::part), by their positions. They are measured if
    /// the query enabled `analyze`, or estimated if the part requests only estimates.
    pub costs: Vec<(Span, Cost)>,
}

impl QueryOutput {
    /// Returns the `PromQL warning: …` annotations with their positions in the text of the query.
    pub fn warnings(&self, text: &str) -> Vec<String> {
        self.annotations.render(text, Severity::Warning)
    }

    /// Returns the `PromQL info: …` annotations with their positions in the text of the query.
    pub fn infos(&self, text: &str) -> Vec<String> {
        self.annotations.render(text, Severity::Info)
    }

    /// Appends the output of `query`, whose steps directly follow the steps of this output.
    ///
    /// The number of series is the maximum of both outputs, which mostly read the same series.
    pub fn append(&mut self, query: &Query, later: Self) {
        let Self { value, annotations, stats, plan: _, costs } = later;
        let earlier = std::mem::take(&mut self.value).into_series();
        let mut matrix = Concatenation::default();
        earlier.chain(value.into_series()).for_each(|series| matrix.merge(series));
        self.value = QueryValue::Matrix(matrix.into_sorted());
        let (last_ms, step_ms) = (Grid::of(query).last(), query.step_ms);
        let growth = Monotonicity::growth(query.start_ms.saturating_sub(step_ms), last_ms, step_ms);
        self.annotations.grow_corrections(growth);
        self.annotations.join(annotations, last_ms, step_ms);
        for (span, cost) in costs {
            match self.costs.iter_mut().find(|(earlier, _)| *earlier == span) {
                Some((_, earlier)) => earlier.append(&cost),
                None => self.costs.push((span, cost)),
            }
        }
        let all = &mut self.stats;
        all.samples += stats.samples;
        all.samples_read += stats.samples_read;
        all.samples_per_step.extend(stats.samples_per_step);
        all.samples_read_per_step.extend(stats.samples_read_per_step);
        all.series = all.series.max(stats.series);
        all.peak_samples = all.peak_samples.max(stats.peak_samples);
    }
}
