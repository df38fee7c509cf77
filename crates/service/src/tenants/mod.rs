//! The [`Tenants`] trait behind the tenant management API, and the [`TenantRegistry`] that the
//! roles of one process share.

mod deletion;
mod known;
mod meter;

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use serde::Serialize;
use varve_model::{Error, TenantId};
use varve_wire::v1::{TenantUsage, UnreachableNode};

pub use deletion::{DeletedTenants, DeletionState, TenantDeletion};
pub use known::{KnownTenants, TenantCreator};
pub use meter::{OTHER_TENANTS, UsageMeter};
pub use varve_model::TENANT_LABEL;

/// Maximum number of tenants that one query reads. The query opens a session for each of them.
pub const MAX_TENANTS_PER_QUERY: usize = 1000;

/// The usage and the deletion of tenants, for the whole cluster.
#[async_trait]
pub trait Tenants: Send + Sync {
    /// Returns all tenants that have data, recent activity or a deletion.
    ///
    /// # Errors
    /// Returns `Unavailable` if the bucket is unavailable.
    async fn list(&self) -> Result<TenantList, Error>;

    /// Returns a list with only `tenant`, including all of its limits and its current stored bytes.
    ///
    /// # Errors
    /// Fails if the tenant's catalog cannot be read.
    async fn describe(&self, tenant: TenantId) -> Result<TenantList, Error>;

    /// Schedules the deletion of a tenant, or changes the time of a scheduled deletion. The default
    /// grace period is `tenants.deletion_grace_period`. The deletion is durable on return.
    ///
    /// # Errors
    /// Returns `NotFound` for an unknown tenant, and `Conflict` if the grace period has ended.
    async fn delete(
        &self,
        tenant: TenantId,
        grace_period: Option<Duration>,
    ) -> Result<TenantDeletion, Error>;

    /// Cancels a scheduled deletion, or makes the name of a deleted tenant usable again.
    ///
    /// # Errors
    /// Returns `NotFound` if the tenant has no deletion, and `Conflict` while it is being purged.
    /// A deleted tenant that has received data is purged again.
    async fn restore(&self, tenant: TenantId) -> Result<(), Error>;
}

/// Tenants with their usage.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TenantList {
    /// The tenants, sorted by name.
    pub tenants: Vec<TenantStatus>,
    /// The nodes whose share of the usage is missing.
    pub unreachable: Vec<UnreachableNode>,
    /// The default grace period of a deletion.
    pub grace_period_seconds: u64,
}

/// The usage, limits and deletion of one tenant.
#[derive(Clone, Debug, Serialize)]
pub struct TenantStatus {
    /// The tenant's name, or [`OTHER_TENANTS`].
    pub tenant: String,
    /// The usage, summed over all nodes.
    pub usage: TenantUsage,
    /// The effective limits, by their keys in the limits file.
    pub limits: BTreeMap<String, serde_json::Value>,
    /// The tenant's deletion, if it has one.
    pub deletion: Option<TenantDeletion>,
}

/// The state of tenants in one process.
#[derive(Debug, Default)]
pub struct TenantRegistry {
    /// The usage that the roles of this process have recorded.
    pub usage: UsageMeter,
    /// The deletions that this process enforces.
    pub deleted: DeletedTenants,
    /// The tenants that exist.
    pub known: KnownTenants,
}
