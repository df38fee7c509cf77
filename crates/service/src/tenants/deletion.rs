//! The deletion of a tenant, and the requests that it rejects.

use std::collections::BTreeMap;

use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use varve_model::date::CivilTime;
use varve_model::{Error, ErrorKind, TenantId};

/// The stage of a tenant's deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DeletionState {
    /// The grace period. Reads are rejected. Writes and rules continue, so canceling loses no data.
    Scheduled,
    /// The tenant's data is being removed. Reads and writes are rejected.
    Purging,
    /// The tenant's data was removed. Reads and writes are rejected.
    Deleted,
}

/// The deletion of a tenant. Times are in milliseconds since the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TenantDeletion {
    /// The current stage.
    pub state: DeletionState,
    /// Time of the request.
    pub requested_ms: i64,
    /// End of the grace period.
    pub purge_at_ms: i64,
    /// Time at which the current stage began.
    pub changed_ms: i64,
}

/// The deletions that a process has last read from the bucket.
#[derive(Debug, Default)]
pub struct DeletedTenants(RwLock<BTreeMap<TenantId, TenantDeletion>>);

impl DeletedTenants {
    /// Replaces all deletions.
    pub fn replace(&self, deletions: BTreeMap<TenantId, TenantDeletion>) {
        *self.0.write() = deletions;
    }

    /// Returns all deletions.
    pub fn all(&self) -> BTreeMap<TenantId, TenantDeletion> {
        self.0.read().clone()
    }

    /// Returns whether the tenant has a deletion in any state.
    pub fn contains(&self, tenant: &TenantId) -> bool {
        self.0.read().contains_key(tenant)
    }

    /// Returns whether the tenant has a deletion whose grace period has ended.
    pub fn is_purged(&self, tenant: &TenantId) -> bool {
        self.0.read().get(tenant).is_some_and(|deletion| deletion.state != DeletionState::Scheduled)
    }

    /// Checks that the tenant accepts writes.
    ///
    /// # Errors
    /// Returns `Forbidden` once the grace period has ended.
    pub fn check_write(&self, tenant: &TenantId) -> Result<(), Error> {
        if !self.is_purged(tenant) {
            return Ok(());
        }
        let message = format!(
            "tenant {tenant} was deleted; after its data has been removed, an administrator can \
             allow the name again with `varve tenants restore {}`",
            varve_model::shell::operand(tenant.as_str())
        );
        Err(Error::new(ErrorKind::Forbidden, message))
    }

    /// Checks that clients may read the tenant.
    ///
    /// # Errors
    /// Returns `Forbidden` if the tenant has a deletion.
    pub fn check_read(&self, tenant: &TenantId) -> Result<(), Error> {
        self.check_write(tenant)?;
        let Some(deletion) = self.0.read().get(tenant).copied() else { return Ok(()) };
        let message = format!(
            "tenant {tenant} is scheduled for deletion at {}Z; until then, an administrator can \
             cancel the deletion with `varve tenants restore {}`",
            CivilTime::from_unix(deletion.purge_at_ms / 1000),
            varve_model::shell::operand(tenant.as_str())
        );
        Err(Error::new(ErrorKind::Forbidden, message))
    }
}
