//! The [`Rules`] trait: the interface behind the rules and alerts API.

use std::sync::Arc;

use async_trait::async_trait;
use varve_model::{Error, RequestMemory, TenantId};
use varve_wire::v1::RuleGroup;

use crate::{BackfillProgress, BackfillReport, BackfillRequest};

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

    /// Evaluates rule groups at each of their past evaluation times and stores the results as
    /// blocks. No notifications are sent. `on_progress` is first called when the request has been
    /// validated.
    ///
    /// On return, the results are durable and visible to all queriers. After an error, or if the
    /// future is dropped, some results may be stored. Repeating the request stores the others.
    ///
    /// # Errors
    /// Returns `Invalid` if the request selects no rule or no retained time, and a retryable error
    /// if queries or the bucket are unavailable.
    async fn backfill(
        &self,
        tenant: TenantId,
        request: BackfillRequest,
        on_progress: &(dyn Fn(BackfillProgress) + Send + Sync),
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
    /// durable and in effect. A canceled call either has no effect or completes in the background.
    ///
    /// # Errors
    /// Returns `Invalid`, naming the offending rule, if `yaml` is not a valid rule group.
    async fn upload(
        self: Arc<Self>,
        tenant: TenantId,
        namespace: String,
        yaml: &str,
        memory: &RequestMemory,
    ) -> Result<(), Error>;

    /// Deletes one uploaded group, or all groups of the namespace if `group` is `None`. A canceled
    /// call either has no effect or completes in the background.
    ///
    /// # Errors
    /// Returns `NotFound` if no group matches.
    async fn remove(
        self: Arc<Self>,
        tenant: TenantId,
        namespace: String,
        group: Option<String>,
    ) -> Result<(), Error>;
}
