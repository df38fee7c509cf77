//! Starts the tenant manager, and gives it access to the roles of this process.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use varve_bucket::ObjectPath;
use varve_model::{Error, TenantId};
use varve_tenants::{Deps, Roles, StoredSize, TenantManager};
use varve_wire::v1;

use super::admin::ProcessAdmin;
use super::ruler::members;
use super::{STAGE_LISTENERS, SharedDeps};
use crate::cli::Failure;
use crate::config::Role;

/// Reads the deleted tenants and starts the manager's periodic work.
pub(super) async fn start(
    shared: &SharedDeps,
    admin: Arc<ProcessAdmin>,
) -> Result<Arc<TenantManager>, Failure> {
    let deps = Deps {
        tenants: Arc::clone(&shared.tenants),
        roles: admin,
        catalog: Arc::clone(&shared.catalog),
        cluster: shared.cluster.clone(),
        ingesters: members(shared, Role::Ingester),
        write_timeout: shared.config.distributor.request_timeout.0,
        clock: Arc::clone(&shared.clock),
        registry: shared.registry.clone(),
    };
    let manager = Arc::new(TenantManager::new(shared.config.tenants.clone(), deps)?);
    let is_loaded = manager.load_deletions().await;
    let (token, running) =
        (shared.shutdown.register(STAGE_LISTENERS, "tenants"), Arc::clone(&manager));
    tokio::spawn(async move { running.run(is_loaded, token).await });
    Ok(manager)
}

#[async_trait]
impl Roles for ProcessAdmin {
    fn active_series(&self) -> BTreeMap<TenantId, u64> {
        let Some(ingester) = self.ingester.get() else { return BTreeMap::new() };
        let overrides = Arc::clone(&self.overrides.borrow());
        ingester.series_by_tenant(|tenant| overrides.tenant(tenant).partitions)
    }

    fn stored_sizes(&self) -> BTreeMap<TenantId, StoredSize> {
        let sizes = self.compactor.get().into_iter().flat_map(|compactor| compactor.stored_bytes());
        sizes.map(|(tenant, (version, bytes))| (tenant, StoredSize { version, bytes })).collect()
    }

    fn quotas(&self, tenant: &TenantId) -> BTreeMap<&'static str, u64> {
        self.overrides.borrow().tenant(tenant).quotas()
    }

    fn limits(&self, tenant: &TenantId) -> BTreeMap<String, serde_json::Value> {
        // Limits always serialize to an object. They contain no credentials.
        let json = serde_json::to_value(self.overrides.borrow().tenant(tenant));
        json.and_then(serde_json::from_value).unwrap_or_default()
    }

    async fn ship_samples(&self, samples: v1::Samples) -> Result<(), Error> {
        self.ingesters()?.ship(Some(samples)).await.map(drop)
    }

    async fn release_samples(&self, samples: v1::Samples) -> Result<(), Error> {
        self.ingesters()?.release(samples).await
    }

    async fn alert_state_objects(&self, tenant: &TenantId) -> Result<Vec<ObjectPath>, Error> {
        varve_ruler::state_objects(self.catalog()?.bucket(), tenant).await
    }
}
