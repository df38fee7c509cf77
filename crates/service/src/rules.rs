//! The [`Rules`] trait: the interface behind the rules and alerts API.

use std::collections::BTreeMap;

use async_trait::async_trait;
use serde::{Serialize, Serializer};
use varve_model::{Error, Labels, TenantId, TimeRange};
use varve_wire::v1::RuleGroup;

/// Access to the rule groups of all rulers in the cluster.
#[async_trait]
pub trait Rules: Send + Sync {
    /// Returns the tenant's rule groups with the outcome of their last evaluation, sorted by file
    /// and name. A group whose ruler does not respond is listed with its last saved alerts.
    ///
    /// # Errors
    /// Returns `Unavailable` if no ruler responds, or if a saved state is needed and cannot be read.
    async fn groups(&self, tenant: TenantId) -> Result<Vec<RuleGroup>, Error>;

    /// Returns the URLs of the Alertmanagers that receive the tenant's alerts.
    fn alertmanagers(&self, tenant: &TenantId) -> Vec<String>;

    /// Evaluates the named groups at each of their evaluation times in `range` and writes the
    /// results. An empty `groups` selects all groups. No notifications are sent.
    async fn backfill(
        &self,
        tenant: TenantId,
        groups: Vec<String>,
        range: TimeRange,
    ) -> Result<BackfillReport, Error>;

    /// Returns uploaded rule groups as YAML: a single group if `group` is given, otherwise a map
    /// from namespace to groups.
    ///
    /// # Errors
    /// Returns `NotFound` if no group matches.
    async fn uploaded_yaml(
        &self,
        tenant: TenantId,
        namespace: Option<String>,
        group: Option<String>,
    ) -> Result<String, Error>;

    /// Creates a rule group, or replaces the group with the same name. On return, the group is
    /// durable and in effect.
    ///
    /// # Errors
    /// Returns `Invalid`, naming the offending rule, if `yaml` is not a valid rule group.
    async fn upload(&self, tenant: TenantId, namespace: String, yaml: &str) -> Result<(), Error>;

    /// Deletes one uploaded group, or all groups of the namespace if `group` is `None`.
    ///
    /// # Errors
    /// Returns `NotFound` if no group matches.
    async fn remove(
        &self,
        tenant: TenantId,
        namespace: String,
        group: Option<String>,
    ) -> Result<(), Error>;
}

/// The outcome of evaluating rules over a past time range.
#[derive(Clone, Debug, Default, Serialize)]
pub struct BackfillReport {
    /// Number of rule evaluations.
    pub evaluations: u64,
    /// Distinct error messages of the failed evaluations.
    pub failures: Vec<String>,
    /// Alerts that fired, sorted by start time.
    pub alerts: Vec<BackfilledAlert>,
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
