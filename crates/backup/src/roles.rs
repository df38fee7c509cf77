//! The knowledge of Varve's roles that backups and restores need.

use async_trait::async_trait;
use varve_bucket::{Bucket, BucketAddress, MissingPeriod};
use varve_model::{Labels, TenantId};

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

/// Returns whether retention removes a series, given its labels, the age of its samples in
/// milliseconds, and whether these are raw samples.
pub type IsPastFn = Box<dyn Fn(&Labels, i64, bool) -> bool>;

/// The limits by which the compactors remove the data of a tenant.
pub struct Expiry {
    /// The retention.
    pub is_past: IsPastFn,
    /// Whether `compactor.max_bucket_size` is set.
    pub has_size_limit: bool,
}

/// The state of the bucket from which earlier snapshots were made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BucketUse {
    /// A cluster runs on the bucket.
    Running,
    /// The bucket has tenants, but no running cluster was found.
    Stopped,
    /// The bucket has no tenants.
    Gone,
    /// The bucket is inaccessible.
    Unknown,
}

/// Interprets the objects that the roles store in a bucket.
#[async_trait(?Send)]
pub trait Roles {
    /// Reads the limits that the compactors of `bucket` apply to a tenant.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable.
    async fn expiry(&self, bucket: &Bucket, tenant: &TenantId) -> Result<Expiry>;

    /// Examines another bucket, and only reads it. A cluster counts as running if it responds, or if
    /// it has probed its bucket recently and after `since_ms`.
    async fn use_of(&self, bucket: &BucketAddress, since_ms: Option<i64>) -> BucketUse;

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
