//! The request and response types of a rule backfill.

use std::collections::BTreeMap;

use serde::{Serialize, Serializer};
use varve_model::{
    Labels, {RequestMemory, TimeRange},
};

/// A request to evaluate rules over a past time range.
#[derive(Clone, Debug)]
pub struct BackfillRequest {
    /// Range of the evaluation times. Times in the future are not evaluated.
    pub range: TimeRange,
    /// Names of the groups to evaluate. An empty list selects all groups.
    pub groups: Vec<String>,
    /// A rule file or a single group, as YAML, to evaluate instead of the loaded groups.
    pub rules: Option<String>,
    /// The `for_each` label of the groups in `rules`.
    pub for_each: Option<String>,
    /// Whether the stored results of the rules in `range` are deleted first.
    pub replace: bool,
    /// The account to which the groups in `rules` are charged.
    pub memory: RequestMemory,
}

/// The work that a backfill has done so far. Sample counts exclude staleness markers.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BackfillProgress {
    /// Completed fraction of the backfill, from 0 to 1.
    pub completed: f64,
    /// Number of rule evaluations.
    pub evaluations: u64,
    /// Number of samples that were stored durably.
    pub stored_samples: u64,
    /// Number of samples that were skipped, because their series already has a sample for that
    /// evaluation.
    pub existing_samples: u64,
    /// Number of samples that a limit refused.
    pub refused_samples: u64,
}

/// The outcome of a backfill.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BackfillReport {
    /// The final counts.
    #[serde(flatten)]
    pub progress: BackfillProgress,
    /// Number of refused samples by the name of the limit.
    pub refusals: BTreeMap<&'static str, u64>,
    /// Distinct messages about rules and times that could not be backfilled.
    pub failures: Vec<String>,
    /// Alerts that fired, sorted by start time.
    pub alerts: Vec<BackfilledAlert>,
    /// Number of further alerts that fired after `alerts` had reached its maximum length.
    pub omitted_alerts: u64,
}

/// An alert that fired during a backfill. Times are in milliseconds since the epoch.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BackfilledAlert {
    /// Labels that identify the alert.
    #[serde(serialize_with = "serialize_labels")]
    pub labels: Labels,
    /// Annotations at the time the alert started firing.
    pub annotations: BTreeMap<String, String>,
    /// Time at which the alert started firing.
    pub starts_ms: i64,
    /// Time at which the alert was resolved, or `None` if it was still firing.
    pub ends_ms: Option<i64>,
}

fn serialize_labels<S: Serializer>(labels: &Labels, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(labels)
}
