//! A representation of query results that is shared by all backends.

use std::sync::Arc;

use varve_model::{Histogram, Labels, Series};
use varve_promql::value::{QueryOutput, QueryValue, Value};

use super::api_histogram::ApiHistogram;

/// The value and annotations that a query returned.
#[derive(Clone, Debug)]
pub struct QueryResult {
    /// The result value.
    pub value: ResultValue,
    /// Warning annotations, including their positions in the query.
    pub warnings: Vec<String>,
    /// Info annotations, including their positions in the query.
    pub infos: Vec<String>,
}

/// The value of a query result.
#[derive(Clone, Debug)]
pub enum ResultValue {
    /// A scalar.
    Scalar(f64),
    /// A string.
    String(String),
    /// An instant vector, with one point per series.
    Vector(Vec<(Labels, Point)>),
    /// A range vector. The points of each series are sorted by timestamp in milliseconds.
    Matrix(Vec<(Labels, Vec<(i64, Point)>)>),
}

/// The value of one sample.
#[derive(Clone, Debug)]
pub enum Point {
    /// A float.
    Float(f64),
    /// A native histogram with all its fields.
    Histogram(Arc<Histogram>),
    /// A native histogram with only the fields that the HTTP API returns.
    ApiHistogram(ApiHistogram),
}

impl QueryResult {
    /// Converts the engine's output for the query `text`.
    pub fn of(output: QueryOutput, text: &str) -> Self {
        let (warnings, infos) = (output.warnings(text), output.infos(text));
        Self { value: output.value.into(), warnings, infos }
    }
}

impl From<QueryValue> for ResultValue {
    fn from(value: QueryValue) -> Self {
        match value {
            QueryValue::Scalar { value, .. } => Self::Scalar(value),
            QueryValue::String { value, .. } => {
                Self::String(String::from_utf8_lossy(&value).into_owned())
            }
            QueryValue::Vector(all) => {
                Self::Vector(all.into_iter().map(|s| (s.labels, s.value.into())).collect())
            }
            QueryValue::Matrix(all) => Self::Matrix(all.into_iter().map(points).collect()),
        }
    }
}

impl From<Value> for Point {
    fn from(value: Value) -> Self {
        match value {
            Value::Float(v) => Self::Float(v),
            Value::Histogram(h) => Self::Histogram(h),
        }
    }
}

fn points(series: Series) -> (Labels, Vec<(i64, Point)>) {
    let floats = series.floats.times.into_iter().zip(series.floats.values);
    let histograms = series.histograms.times.into_iter().zip(series.histograms.values);
    let mut all: Vec<(i64, Point)> = floats.map(|(t, v)| (t, Point::Float(v))).collect();
    all.extend(histograms.map(|(t, h)| (t, Point::Histogram(h))));
    all.sort_by_key(|(t, _)| *t);
    (series.labels, all)
}

impl ResultValue {
    /// Reduces a matrix to the vector of its points at `time`. Returns other values unchanged.
    pub(crate) fn at(self, time: i64) -> Self {
        let Self::Matrix(all) = self else { return self };
        let at = |points: Vec<(i64, Point)>| points.into_iter().find(|(t, _)| *t == time);
        Self::Vector(all.into_iter().filter_map(|(l, p)| Some((l, at(p)?.1))).collect())
    }
}
