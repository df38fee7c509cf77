//! Decides whether a selector can drop the buckets of native histograms.
//!
//! The decision affects reset hints and annotations, so it must be the same as in Prometheus.

use serde::{Deserialize, Serialize};

/// The parts of a native histogram that the expressions around a selector need.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum HistogramNeeds {
    /// Whole histograms.
    #[default]
    Buckets,
    /// Only the count and the sum.
    Stats,
    /// Whole histograms for all nested selectors, because a subquery detects resets from buckets.
    Subquery,
}

impl HistogramNeeds {
    /// Returns the parts needed from the inputs of the named function, aggregation or operator.
    pub(super) fn of(self, operator: &str) -> Self {
        match operator {
            _ if self == Self::Subquery => self,
            "absent" | "histogram_avg" | "histogram_count" | "histogram_sum"
            | "start_timestamp" | "timestamp" => Self::Stats,
            _ if ignores_buckets(operator) => self,
            _ => Self::Buckets,
        }
    }

    /// Returns whether selectors can omit the buckets of histograms.
    pub(super) fn stats_only(self) -> bool {
        self == Self::Stats
    }
}

/// Returns whether the counts and sums in an operator's result are independent of buckets.
fn ignores_buckets(operator: &str) -> bool {
    if let Some(prefix) = operator.strip_suffix("_over_time") {
        return matches!(prefix, "absent" | "avg" | "count" | "first" | "last" | "present" | "sum")
            || matches!(prefix, "ts_of_first" | "ts_of_last");
    }
    matches!(operator, "*" | "/" | "and" | "or" | "unless")
        || matches!(operator, "avg" | "count" | "group" | "limit_ratio" | "limitk" | "sum")
        || matches!(operator, "delta" | "idelta" | "increase" | "irate" | "rate")
        || matches!(operator, "info" | "label_join" | "label_replace")
        || matches!(operator, "sort_by_label" | "sort_by_label_desc")
}
