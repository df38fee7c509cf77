//! Tracks the series that rules have added to their reserve of `max_series`.
//!
//! Returning and moved series may exceed `max_series` too, so the tenant's series count does not
//! show whether rules have used their reserve. Only the leader tracks the reserve, in memory.

use hashbrown::{HashMap, HashSet};
use parking_lot::Mutex;
use varve_model::{Labels, TenantId};

use crate::AppendLimits;
use crate::index::hash::label_hash;
use crate::state::State;

/// The [`label_hash`] of each series in the reserve, by tenant.
#[derive(Default)]
pub(crate) struct RuleReserves(Mutex<HashMap<TenantId, HashSet<u64>>>);

impl RuleReserves {
    /// Returns whether a tenant's reserve has space for a series. A series keeps its space if its
    /// batch is checked again.
    pub(crate) fn has_space(
        &self,
        tenant: &TenantId,
        labels: &Labels,
        limits: &AppendLimits,
    ) -> bool {
        self.0.lock().get(tenant).is_none_or(|hashes| {
            (hashes.len() as u64) < limits.rule_reserve || hashes.contains(&label_hash(labels))
        })
    }

    /// Records that a series uses a tenant's reserve.
    pub(crate) fn add(&self, tenant: &TenantId, labels: &Labels, limits: &AppendLimits) {
        let mut reserves = self.0.lock();
        let hashes = reserves.entry(tenant.clone()).or_default();
        // Series that have ended stay until `remove_inactive`, so the set needs a bound.
        if (hashes.len() as u64) < limits.max_series {
            hashes.insert(label_hash(labels));
        }
    }

    /// Frees the places of the series that are no longer active.
    pub(crate) fn remove_inactive(&self, state: &State) {
        self.0.lock().retain(|id, hashes| {
            let Some(tenant) = state.tenants.get(id) else { return false };
            hashes.retain(|hash| {
                tenant.find_hash(*hash).is_some_and(|reference| tenant.series.is_active(reference))
            });
            !hashes.is_empty()
        });
    }
}
