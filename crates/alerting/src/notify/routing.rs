//! Selects the Alertmanagers of each tenant.
//!
//! A client is built from one configuration entry and sends only to the addresses of that entry, so
//! credentials never reach other addresses. Tenants share a client and its queues only if their
//! entries are equal.

use std::collections::HashMap;
use std::sync::Arc;

use varve_runtime::memory::MemoryPool;

use super::client::Client;
use super::targets::Targets;
use crate::AlertmanagerConfig;
use crate::metrics::Metrics;

/// The Alertmanagers that the limits configure.
#[derive(Default)]
pub(super) struct Routing {
    /// The Alertmanagers of the tenants that have no limits of their own.
    default: Vec<Arc<Targets>>,
    tenants: HashMap<String, Vec<Arc<Targets>>>,
    /// All Alertmanagers, by the debug representation of their entry.
    entries: HashMap<String, Arc<Targets>>,
}

impl Routing {
    /// Returns the routing for new limits. Unchanged entries keep their queues and addresses.
    pub(super) fn updated<'a>(
        &self,
        default: &[AlertmanagerConfig],
        tenants: impl Iterator<Item = (&'a str, &'a [AlertmanagerConfig])>,
        queue_memory: &MemoryPool,
        metrics: &Metrics,
    ) -> Self {
        let mut entries: HashMap<String, Arc<Targets>> = HashMap::new();
        let mut targets = |config: &AlertmanagerConfig| {
            let entry = entries.entry(format!("{config:?}")).or_insert_with_key(|key| {
                self.entries.get(key).cloned().unwrap_or_else(|| {
                    let client = Client::for_tenant(config, metrics.clone());
                    Targets::start(config.clone(), client, queue_memory.clone())
                })
            });
            Arc::clone(entry)
        };
        let default = default.iter().map(&mut targets).collect();
        let tenants = tenants
            .map(|(tenant, all)| (tenant.to_owned(), all.iter().map(&mut targets).collect()))
            .collect();
        Self { default, tenants, entries }
    }

    /// Returns the Alertmanagers of `tenant`, or `None` if its limits list none.
    pub(super) fn of(&self, tenant: &str) -> Option<&[Arc<Targets>]> {
        let own = self.tenants.get(tenant).unwrap_or(&self.default);
        (!own.is_empty()).then_some(own)
    }

    /// Returns the Alertmanagers of all tenants.
    pub(super) fn all(&self) -> impl Iterator<Item = &Arc<Targets>> {
        self.entries.values()
    }
}
