//! Caches the cycles among the recording rules of each tenant until the groups change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use tokio::sync::OnceCell;
use varve_model::TenantId;
use varve_runtime::run_cpu_intensive;

use super::Shared;
use crate::discovery::Groups;
use crate::rules::cyclic_rules;

/// The names of a tenant's recording rules that are part of a cycle.
type CyclicRules = Arc<BTreeSet<String>>;

/// The cyclic rules of the tenants for which they were requested.
#[derive(Default)]
pub(crate) struct CycleCache {
    /// The set of groups for which the entries are valid.
    groups: Weak<Groups>,
    tenants: BTreeMap<TenantId, Arc<OnceCell<CyclicRules>>>,
}

impl CycleCache {
    fn entry(&mut self, groups: &Arc<Groups>, tenant: &TenantId) -> Arc<OnceCell<CyclicRules>> {
        if !std::ptr::eq(self.groups.as_ptr(), Arc::as_ptr(groups)) {
            *self = Self { groups: Arc::downgrade(groups), tenants: BTreeMap::new() };
        }
        Arc::clone(self.tenants.entry(tenant.clone()).or_default())
    }
}

impl Shared {
    /// Returns the names of the tenant's recording rules that are part of a cycle.
    pub(super) async fn cyclic_rules(&self, tenant: &TenantId) -> CyclicRules {
        let groups = self.groups();
        let entry = self.cycle_cache.lock().entry(&groups, tenant);
        let search = || {
            let all: Vec<_> = groups.values().map(Arc::as_ref).collect();
            Arc::new(cyclic_rules(tenant, &all))
        };
        Arc::clone(entry.get_or_init(|| run_cpu_intensive(tenant.as_str(), search)).await)
    }
}
