//! Sums the usage of tenants over all nodes.

use std::collections::{BTreeMap, HashMap};

use varve_cluster::{Channel, MAX_MESSAGE};
use varve_model::{Error, TenantId};
use varve_service::{TenantList, TenantRegistry, TenantStatus};
use varve_wire::v1::tenants_client::TenantsClient;
use varve_wire::v1::{TenantUsage, TenantUsageRequest, TenantUsageResponse, UnreachableNode};

use crate::TenantManager;

/// The usage by tenant name.
pub(crate) type UsageByTenant = BTreeMap<String, TenantUsage>;

/// Returns the usage counters of this process. Removes the counters of purged tenants first.
pub(crate) fn counters(tenants: &TenantRegistry) -> HashMap<String, TenantUsage> {
    // A query or rule that was in flight during the purge may have created counters again.
    let deleted = tenants.deleted.all().into_keys();
    deleted.filter(|id| tenants.deleted.is_purged(id)).for_each(|id| tenants.usage.remove(&id));
    tenants.usage.snapshot()
}

/// Returns whether the tenant has any usage other than stored data.
pub(crate) fn is_active(usage: &TenantUsage) -> bool {
    usage.active_series + usage.accepted_samples + usage.queries + usage.rule_evaluations > 0
        || !usage.rejected_samples.is_empty()
}

/// Combines the reports of several nodes. All compactors measure the same stored bytes, so only the
/// newest measurement is used.
pub(crate) fn sum(reports: impl IntoIterator<Item = TenantUsageResponse>) -> UsageByTenant {
    let (mut totals, mut versions) = (UsageByTenant::new(), HashMap::new());
    for TenantUsageResponse { tenants, catalog_versions } in reports {
        for (tenant, usage) in tenants {
            let total = totals.entry(tenant.clone()).or_default();
            if let Some(version) = catalog_versions.get(&tenant)
                && versions.get(&tenant) < Some(version)
            {
                total.stored_bytes = usage.stored_bytes;
                versions.insert(tenant, *version);
            }
            total.active_series += usage.active_series;
            total.samples_per_second += usage.samples_per_second;
            total.max_distributor_samples_per_second = total
                .max_distributor_samples_per_second
                .max(usage.max_distributor_samples_per_second);
            total.query_cpu_cores += usage.query_cpu_cores;
            total.accepted_samples += usage.accepted_samples;
            for (reason, count) in usage.rejected_samples {
                *total.rejected_samples.entry(reason).or_default() += count;
            }
            total.queries += usage.queries;
            total.query_cpu_seconds += usage.query_cpu_seconds;
            total.query_read_bytes += usage.query_read_bytes;
            total.rule_evaluations += usage.rule_evaluations;
            total.failed_rule_evaluations += usage.failed_rule_evaluations;
        }
    }
    totals
}

impl TenantManager {
    /// Returns this node's share of the usage of one tenant, or of all tenants if `only` is empty.
    pub(crate) fn local_usage(&self, only: &str) -> TenantUsageResponse {
        let (mut tenants, mut catalog_versions) = (counters(&self.deps.tenants), HashMap::new());
        for (tenant, series) in self.deps.roles.active_series() {
            tenants.entry(tenant.to_string()).or_default().active_series = series;
        }
        for (tenant, size) in self.deps.roles.stored_sizes() {
            if !self.deps.tenants.deleted.is_purged(&tenant) {
                tenants.entry(tenant.to_string()).or_default().stored_bytes = Some(size.bytes);
                catalog_versions.insert(tenant.to_string(), size.version);
            }
        }
        tenants.retain(|tenant, _| only.is_empty() || tenant == only);
        catalog_versions.retain(|tenant, _| tenants.contains_key(tenant));
        TenantUsageResponse { tenants, catalog_versions }
    }

    /// Returns the usage of one tenant in the whole cluster, or of all tenants if `only` is empty.
    pub(crate) async fn gather(&self, only: &str) -> (UsageByTenant, Vec<UnreachableNode>) {
        let call = |_: u64, channel: Channel| {
            let request = TenantUsageRequest { tenant: only.to_owned() };
            let mut client = TenantsClient::new(channel).max_decoding_message_size(MAX_MESSAGE);
            async move { client.usage(request).await.map(tonic::Response::into_inner) }
        };
        let (reports, unreachable) = self.deps.cluster.call_nodes(|_| true, call).await;
        (sum(reports.into_iter().map(|(_, report)| report)), unreachable)
    }

    pub(crate) async fn list_all(&self) -> Result<TenantList, Error> {
        let (in_bucket, (mut usage, unreachable)) =
            tokio::join!(self.deps.catalog.tenants(), self.gather(""));
        let (in_bucket, deletions) = (in_bucket?, self.deps.tenants.deleted.all());
        for tenant in in_bucket.iter().chain(deletions.keys()).chain(&self.deps.tenants.known.all())
        {
            usage.entry(tenant.to_string()).or_default();
        }
        let status = |(tenant, mut usage): (String, TenantUsage)| {
            let Ok(id) = TenantId::new(&tenant) else {
                return TenantStatus { tenant, usage, limits: BTreeMap::new(), deletion: None };
            };
            if in_bucket.binary_search(&id).is_err() || self.deps.tenants.deleted.is_purged(&id) {
                usage.stored_bytes = Some(0);
            }
            let quotas = self.deps.roles.quotas(&id).into_iter();
            let limits = quotas.map(|(name, value)| (name.to_owned(), value.into())).collect();
            TenantStatus { tenant, usage, limits, deletion: deletions.get(&id).copied() }
        };
        Ok(self.tenant_list(usage.into_iter().map(status).collect(), unreachable))
    }

    pub(crate) async fn list_one(&self, tenant: &TenantId) -> Result<TenantList, Error> {
        let (catalog, (mut usage, unreachable)) =
            tokio::join!(self.deps.catalog.newest(tenant), self.gather(tenant.as_str()));
        let mut usage = usage.remove(tenant.as_str()).unwrap_or_default();
        usage.stored_bytes = Some(catalog?.stored_bytes().await?);
        let status = TenantStatus {
            tenant: tenant.to_string(),
            usage,
            limits: self.deps.roles.limits(tenant),
            deletion: self.deps.tenants.deleted.all().remove(tenant),
        };
        Ok(self.tenant_list(vec![status], unreachable))
    }

    fn tenant_list(
        &self,
        tenants: Vec<TenantStatus>,
        unreachable: Vec<UnreachableNode>,
    ) -> TenantList {
        let grace_period_seconds = self.config.deletion_grace_period.0.as_secs();
        TenantList { tenants, unreachable, grace_period_seconds }
    }
}
