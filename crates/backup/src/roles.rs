//! The knowledge of Varve's roles that backups and restores need.

use async_trait::async_trait;
use varve_bucket::{Bucket, MissingPeriod};
use varve_model::TenantId;

use crate::Result;

/// The samples that the blocks in a bucket lack.
#[derive(Clone, Debug, Default)]
pub struct Coverage {
    /// The time up to which the ingesters have shipped all samples, in milliseconds since the epoch,
    /// if it is known.
    pub shipped_until_ms: Option<i64>,
    /// The lost periods that no operator has acknowledged.
    pub missing: Vec<MissingPeriod>,
}

/// The state of a tenant according to one record of its deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TenantState {
    /// The deletion was canceled, or the name was released.
    Active,
    /// The purge starts after the grace period.
    Scheduled,
    /// The purge has started.
    Purged,
}

/// Interprets the objects that the roles store in a bucket.
#[async_trait]
pub trait Roles: Send + Sync {
    /// Reads the coverage of `bucket` from its cluster table. Contacts no node.
    ///
    /// # Errors
    /// Returns `Corrupt` if the table is damaged. Also fails if the bucket is unavailable.
    async fn coverage(&self, bucket: &Bucket) -> Result<Coverage>;

    /// Decodes a record of a tenant's deletion.
    fn tenant_state(&self, record: &[u8]) -> TenantState;

    /// Returns whether an object holds the alert state of one of a tenant's rule groups.
    fn is_alert_state_of(&self, object: &[u8], tenant: &TenantId) -> bool;
}
