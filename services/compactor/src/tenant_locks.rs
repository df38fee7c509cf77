//! Per-tenant locks, which keep two tasks of this process from compacting the same blocks.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use varve_model::TenantId;

/// The days that needed no compaction when they were last checked. Maps the end time of each day to
/// a hash of its catalog entries. A day is skipped until its hash changes.
pub(crate) type SettledDays = HashMap<i64, u64>;

/// One lock per tenant, which also guards the tenant's [`SettledDays`].
#[derive(Default)]
pub(crate) struct TenantLocks(Mutex<HashMap<TenantId, Arc<tokio::sync::Mutex<SettledDays>>>>);

impl TenantLocks {
    /// Locks the tenant until the guard is dropped.
    pub(crate) async fn lock(&self, tenant: &TenantId) -> OwnedMutexGuard<SettledDays> {
        let mutex = Arc::clone(self.0.lock().entry(tenant.clone()).or_default());
        mutex.lock_owned().await
    }
}
