//! Lets jobs commit that take longer than half of `catalog.orphan_min_age`.
//!
//! Garbage collection and commits take the age of an uncommitted block from the time in its ID
//! (invariant C-6). After a commit has failed because of that age, the IDs of the tenant's new blocks
//! get a *lead*: their time is in the future. Both checks then wait for the job, in every release.

use std::collections::HashMap;

use parking_lot::Mutex;
use varve_bucket::CatalogError;
use varve_model::TenantId;

/// The lead of each tenant that has had a long job, in milliseconds.
#[derive(Default)]
pub(crate) struct IdLeads(Mutex<HashMap<TenantId, i64>>);

impl IdLeads {
    /// Returns the time for the ID of a block whose writing starts at `now_ms`.
    pub(crate) fn id_time_ms(&self, tenant: &TenantId, now_ms: i64) -> u64 {
        let lead_ms = self.0.lock().get(tenant).copied().unwrap_or(0);
        u64::try_from(now_ms.saturating_add(lead_ms)).unwrap_or(0)
    }

    /// Raises the tenant's lead by twice the age of a block that was too old to commit.
    pub(crate) fn note_commit_error(&self, tenant: &TenantId, error: &CatalogError) {
        if let CatalogError::BlockTooOld { age_ms, .. } = error {
            let mut leads = self.0.lock();
            let lead_ms = leads.entry(tenant.clone()).or_default();
            *lead_ms = lead_ms.saturating_add(age_ms.saturating_mul(2));
        }
    }
}
