//! Per-tenant locks, which keep two tasks of this process from compacting the same blocks.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use ulid::Ulid;
use varve_model::TenantId;

/// The results of earlier runs for each day, by the day's end time.
pub(crate) type DayStates = HashMap<i64, DayState>;

/// The results of earlier runs for one day. The state is dropped when `hash` changes.
#[derive(Default)]
pub(crate) struct DayState {
    /// A hash of the day's catalog entries and its retention filter.
    pub(crate) hash: u64,
    /// Whether the day needs no compaction, so that runs skip it.
    pub(crate) is_settled: bool,
    /// The blocks that contain no series past their retention.
    pub(crate) unexpired: HashSet<Ulid>,
}

/// One lock per tenant, which also guards the tenant's [`DayStates`].
#[derive(Default)]
pub(crate) struct TenantLocks(Mutex<HashMap<TenantId, Arc<tokio::sync::Mutex<DayStates>>>>);

impl TenantLocks {
    /// Locks the tenant until the guard is dropped.
    pub(crate) async fn lock(&self, tenant: &TenantId) -> OwnedMutexGuard<DayStates> {
        let mutex = Arc::clone(self.0.lock().entry(tenant.clone()).or_default());
        mutex.lock_owned().await
    }
}
