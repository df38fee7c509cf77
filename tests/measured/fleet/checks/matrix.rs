//! Reads series from Varve or Prometheus in a form that can be compared.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde_json::Value;
use varve_tests::compare::compare_value;
use varve_tests::http;

use crate::fleet::scale::Scale;

/// Series by label set, without the external labels that only Varve has.
pub(super) type Matrix = BTreeMap<String, Samples>;
/// Values by scenario time. A value is a histogram or a number formatted as a string.
pub(super) type Samples = BTreeMap<i64, Value>;

/// A query API. Its methods take and return scenario times, and fail if a query fails or warns.
pub(super) struct Api {
    pub(super) url: String,
    pub(super) origin_ms: i64,
}

impl Api {
    /// Returns the stored samples in `window`.
    pub(super) fn samples(&self, selector: &str, window: &Range<i64>) -> Result<Matrix, String> {
        let query = format!("{selector}[{}ms]", window.end - window.start);
        self.query("query", &[("query", &query), ("time", &self.seconds(window.end - 1))])
    }

    /// Evaluates `expr` at every `step_ms` in `window`.
    pub(super) fn evaluate(
        &self,
        expr: &str,
        window: &Range<i64>,
        step_ms: i64,
    ) -> Result<Matrix, String> {
        let (start, end) = (self.seconds(window.start), self.seconds(window.end - 1));
        let step = format!("{step_ms}ms");
        self.query(
            "query_range",
            &[("query", expr), ("start", &start), ("end", &end), ("step", &step)],
        )
    }

    fn seconds(&self, time_ms: i64) -> String {
        let epoch_ms = self.origin_ms + time_ms;
        format!("{}.{:03}", epoch_ms / 1000, epoch_ms % 1000)
    }

    fn query(&self, route: &str, params: &[(&str, &str)]) -> Result<Matrix, String> {
        let response = http::get(&format!("{}/api/v1/{route}", self.url), params);
        let body = response.json();
        let Some(result) = body["data"]["result"].as_array().filter(|_| body["warnings"].is_null())
        else {
            return Err(format!(
                "failed to query {} for {params:?}: {:.300}",
                self.url, response.body
            ));
        };
        let sample = |point: &Value| {
            let seconds = point[0].as_f64().expect("the sample has a timestamp");
            ((seconds * 1000.0).round() as i64 - self.origin_ms, point[1].clone())
        };
        let series = |series: &Value| {
            let points = ["values", "histograms"].map(|kind| series[kind].as_array());
            let labels = format_labels(&series["metric"], &["cluster", "prometheus"]);
            (labels, points.into_iter().flatten().flatten().map(sample).collect())
        };
        let matrix: Matrix = result.iter().map(series).collect();
        if matrix.len() < result.len() {
            return Err(format!("{params:?} returned series that differ only in external labels"));
        }
        Ok(matrix)
    }
}

/// Formats a JSON label set without the `ignored` labels.
pub(super) fn format_labels(labels: &Value, ignored: &[&str]) -> String {
    let pairs = labels.as_object().into_iter().flatten();
    let kept = pairs.filter(|(name, _)| !ignored.contains(&name.as_str()));
    let mut kept: Vec<String> = kept.map(|(name, value)| format!("{name}={value}")).collect();
    kept.sort();
    format!("{{{}}}", kept.join(", "))
}

/// Returns the value of a series at exactly `time_ms`.
pub(super) fn value_at<'a>(matrix: &'a Matrix, series: &str, time_ms: i64) -> Option<&'a Value> {
    matrix.get(series)?.get(&time_ms)
}

pub(super) fn count(matrix: &Matrix) -> usize {
    matrix.values().map(Samples::len).sum()
}

/// Checks that two optional values are equal.
pub(super) fn check_equal(actual: Option<&Value>, expected: Option<&Value>) -> Result<(), String> {
    compare_value(actual.unwrap_or(&Value::Null), expected.unwrap_or(&Value::Null))
}

/// Calls `check` for every series and time in any of the matrices. Returns one message for each
/// series with errors.
pub(super) fn check_all<'a>(
    matrices: impl IntoIterator<Item = &'a Matrix>,
    scale: Scale,
    check: impl Fn(&str, i64) -> Result<(), String>,
) -> Vec<String> {
    let mut times: BTreeMap<&str, BTreeSet<i64>> = BTreeMap::new();
    for (series, samples) in matrices.into_iter().flatten() {
        times.entry(series).or_default().extend(samples.keys());
    }
    let summarize = |(series, times): (&str, BTreeSet<i64>)| {
        let failed = |time| check(series, time).err().map(|error| (time, error));
        let errors: Vec<_> = times.into_iter().filter_map(failed).collect();
        let ((first, error), (last, _)) = (errors.first()?, errors.last()?);
        let (count, first, last) = (errors.len(), scale.format(*first), scale.format(*last));
        Some(format!("{series}: {count} wrong from {first} to {last}, first: {error:.200}"))
    };
    times.into_iter().filter_map(summarize).collect()
}
