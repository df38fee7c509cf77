//! Creates the tenant registry and the tenant manager, and gives them access to the configuration and
//! the roles of this process.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::watch;
use varve_auth::AccessPolicy;
use varve_bucket::ObjectPath;
use varve_config::{Config, Role};
use varve_distributor::Overrides;
use varve_ingester::Ingester;
use varve_model::{Error, TenantId};
use varve_service::{KnownTenants, TenantRegistry, UsageMeter};
use varve_tenants::{Deps, KeptLimits, Roles, StoredSize, TenantManager};
use varve_wire::v1;

use super::admin::ProcessAdmin;
use super::ruler::members;
use super::{STAGE_LISTENERS, SharedDeps};
use crate::cli::Failure;

/// Creates the registry of this process's tenants. The limits and the users can change at run time.
pub(super) fn registry(
    config: &Config,
    overrides: watch::Receiver<Arc<Overrides>>,
    access: AccessPolicy,
) -> Arc<TenantRegistry> {
    let files = config.ruler.rule_files.iter().filter_map(|files| files.tenant.as_ref());
    let objects = config.ruler.kubernetes.prometheus_rules.iter();
    let named: HashSet<String> = files
        .chain(objects.filter_map(|selector| selector.tenant.as_ref()))
        .chain(config.federation.store_api.tenants.values())
        .cloned()
        .collect();
    let known = KnownTenants::new(move |tenant| {
        named.contains(tenant.as_str())
            || overrides.borrow().all().1.contains_key(tenant)
            || access.users().is_some_and(|users| users.lists_tenant(tenant))
    });
    let usage = UsageMeter::new(config.tenants.max_tracked);
    Arc::new(TenantRegistry { usage, known, ..TenantRegistry::default() })
}

/// Creates the tenant manager.
pub(super) fn manager(
    shared: &SharedDeps,
    admin: Arc<ProcessAdmin>,
    kept_limits: Arc<dyn KeptLimits>,
) -> Result<Arc<TenantManager>, Failure> {
    let deps = Deps {
        tenants: Arc::clone(&shared.tenants),
        roles: admin,
        kept_limits,
        catalog: Arc::clone(&shared.catalog),
        cluster: shared.cluster.clone(),
        ingesters: members(shared, Role::Ingester),
        write_timeout: shared.config.distributor.request_timeout.0,
        names_file: shared.config.data_dir.join("known-tenants"),
        deletions_file: shared.config.data_dir.join("tenant-deletions.json"),
        wiped_file: shared.config.data_dir.join("wiped-tenants.json"),
        clock: Arc::clone(&shared.clock),
        registry: shared.registry.clone(),
    };
    Ok(TenantManager::new(shared.config.tenants.clone(), deps)?)
}

/// Starts the periodic work of the tenant manager.
pub(super) fn spawn(shared: &SharedDeps, manager: Arc<TenantManager>, is_loaded: bool) {
    let token = shared.shutdown.register(STAGE_LISTENERS, "tenants");
    varve_runtime::spawn(async move { manager.run(is_loaded, token).await });
}

#[async_trait]
impl Roles for ProcessAdmin {
    fn active_series(&self) -> BTreeMap<TenantId, u64> {
        let Some(ingester) = self.ingester.get() else { return BTreeMap::new() };
        let overrides = Arc::clone(&self.overrides.borrow());
        ingester.series_by_tenant(|tenant| overrides.tenant(tenant).partitions)
    }

    fn tenants_with_series(&self) -> Vec<TenantId> {
        self.ingester.get().map(Ingester::tenants_with_series).unwrap_or_default()
    }

    fn active_series_by_group(
        &self,
        tenant: &TenantId,
        limit: usize,
    ) -> BTreeMap<String, BTreeMap<String, u64>> {
        let Some(ingester) = self.ingester.get() else { return BTreeMap::new() };
        let overrides = Arc::clone(&self.overrides.borrow());
        let limits = overrides.tenant(tenant);
        let groupings = limits.series_groups.iter().map(|grouping| &grouping.by);
        groupings
            .map(|by| {
                (by.join(","), ingester.series_by_group(tenant, limits.partitions, by, limit))
            })
            .collect()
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

    async fn wipe_caches(&self, tenants: &[TenantId]) -> Result<(), Error> {
        for tenant in tenants {
            self.catalog()?.wipe_cache(tenant).await;
            if let Some(querier) = self.querier.get() {
                querier.wipe_caches(tenant).await?;
            }
        }
        match self.gateway.get() {
            Some(gateway) => gateway.wipe_caches(tenants).await,
            None => Ok(()),
        }
    }
}
