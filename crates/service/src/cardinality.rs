//! Requests and results of the cardinality analysis, which covers the series that the ingesters have
//! in memory.

use serde::Serialize;
use varve_model::{Matcher, TimeRange};

/// The series to analyze.
#[derive(Clone, Debug)]
pub struct CardinalityQuery {
    /// Matchers of the request's selector. Empty selects all series.
    pub selector: Vec<Matcher>,
    /// Matchers that restrict the user's access. Unlike `selector`, they also apply to
    /// [`LabelValuesCardinality::series_count_total`].
    pub access: Vec<Matcher>,
    /// Time range in which series must have samples.
    pub range: TimeRange,
    /// Maximum number of entries in each `cardinality` list.
    pub limit: usize,
}

impl CardinalityQuery {
    /// Returns the matchers of the selected series that the user may read.
    pub fn matchers(&self) -> Vec<Matcher> {
        [&self.selector[..], &self.access[..]].concat()
    }
}

/// The number of distinct values of each label name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LabelNamesCardinality {
    /// Number of distinct values, summed over all label names.
    pub label_values_count_total: u64,
    /// Number of label names, including those cut off by the limit.
    pub label_names_count: u64,
    /// The label names with the most values, by descending count and then by name.
    pub cardinality: Vec<LabelNameCount>,
}

/// The number of distinct values of one label name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LabelNameCount {
    /// The label name.
    pub label_name: String,
    /// Number of distinct values.
    pub label_values_count: u64,
}

/// The number of series for each value of some labels.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LabelValuesCardinality {
    /// Number of the tenant's series, regardless of the selector.
    pub series_count_total: u64,
    /// The requested labels that any selected series has, by descending series count and then by
    /// name.
    pub labels: Vec<LabelCardinality>,
}

/// The number of series for each value of one label.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LabelCardinality {
    /// The label name.
    pub label_name: String,
    /// Number of distinct values, including those cut off by the limit.
    pub label_values_count: u64,
    /// Number of series that have the label.
    pub series_count: u64,
    /// The values with the most series, by descending count and then by value.
    pub cardinality: Vec<LabelValueCount>,
}

/// The number of series with one label value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LabelValueCount {
    /// The label value.
    pub label_value: String,
    /// Number of series.
    pub series_count: u64,
}
