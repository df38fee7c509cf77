//! The per-tenant metrics. They are built at each scrape, so removed tenants leave no series.
//!
//! Each value has one source in the cluster, so sums over all processes are correct. Counters come
//! from the process that coordinated the work, and active series from the partition's leader. Only
//! the owner exports stored bytes and limits.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{CounterVec, GaugeVec, Opts};
use varve_model::TenantId;
use varve_service::{OTHER_TENANTS, TenantRegistry};
use varve_wire::v1::TenantUsage;

use crate::usage::{UsageByTenant, counters, is_active};
use crate::{Config, Deps, Roles};

/// Maximum number of exported groups per tenant and entry of `series_groups`.
const MAX_GROUPS_PER_GROUPING: usize = 100;
/// Maximum number of exported groups of all tenants.
const MAX_GROUPS: usize = 10_000;
/// The name under which the series of all further groups are exported.
const OTHER_GROUPS: &str = "__other__";

/// The collector of all per-tenant metrics.
pub(crate) struct TenantMetrics {
    descriptions: Vec<Desc>,
    max_tenants: usize,
    tenants: Arc<TenantRegistry>,
    roles: Arc<dyn Roles>,
    cluster_usage: Arc<Mutex<UsageByTenant>>,
}

/// The series of one scrape.
struct Families {
    accepted: CounterVec,
    rejected: CounterVec,
    queries: CounterVec,
    query_cpu: CounterVec,
    query_bytes: CounterVec,
    evaluations: CounterVec,
    active_series: GaugeVec,
    group_series: GaugeVec,
    stored_bytes: GaugeVec,
    limit: GaugeVec,
    utilization: GaugeVec,
}

impl Families {
    fn new() -> prometheus::Result<Self> {
        let counter = |name: &str, help: &str, labels: &[&str]| {
            CounterVec::new(Opts::new(name, help), labels)
        };
        let gauge =
            |name: &str, help: &str, labels: &[&str]| GaugeVec::new(Opts::new(name, help), labels);
        Ok(Self {
            accepted: counter(
                "varve_tenant_accepted_samples_total",
                "Samples of the tenant that were acknowledged as written, including rule results.",
                &["tenant"],
            )?,
            rejected: counter(
                "varve_tenant_rejected_samples_total",
                "Samples of the tenant that were refused, rate limited or dropped by relabeling.",
                &["tenant", "reason"],
            )?,
            queries: counter(
                "varve_tenant_queries_total",
                "Finished read requests of the tenant, including the queries of rules.",
                &["tenant"],
            )?,
            query_cpu: counter(
                "varve_tenant_query_cpu_seconds_total",
                "CPU time of the tenant's read requests.",
                &["tenant"],
            )?,
            query_bytes: counter(
                "varve_tenant_query_read_bytes_total",
                "Bytes that the tenant's read requests have read from ingesters and blocks.",
                &["tenant"],
            )?,
            evaluations: counter(
                "varve_tenant_rule_evaluations_total",
                "Evaluations of the tenant's rules, by outcome (ok or failed).",
                &["tenant", "outcome"],
            )?,
            active_series: gauge(
                "varve_tenant_active_series",
                "Series that count toward the tenant's max_series, in the partitions that this \
                 process leads.",
                &["tenant"],
            )?,
            group_series: gauge(
                "varve_tenant_group_active_series",
                "Active series of the largest groups of each entry of series_groups, in the \
                 partitions that this process leads. The group __other__ has all other series.",
                &["tenant", "by", "group"],
            )?,
            stored_bytes: gauge(
                "varve_tenant_stored_bytes",
                "Size of the tenant's blocks at the last compactor run. One ingester exports it.",
                &["tenant"],
            )?,
            limit: gauge(
                "varve_tenant_limit",
                "Effective limit of an active tenant, unless it is unlimited. One ingester exports \
                 it.",
                &["tenant", "limit"],
            )?,
            utilization: gauge(
                "varve_tenant_limit_utilization_ratio",
                "Fraction of max_series or ingestion_rate that the tenant uses. One ingester \
                 exports it.",
                &["tenant", "limit"],
            )?,
        })
    }

    fn all(&self) -> [&dyn Collector; 11] {
        [
            &self.accepted,
            &self.rejected,
            &self.queries,
            &self.query_cpu,
            &self.query_bytes,
            &self.evaluations,
            &self.active_series,
            &self.group_series,
            &self.stored_bytes,
            &self.limit,
            &self.utilization,
        ]
    }

    fn add_counters(&self, tenant: &str, usage: &TenantUsage) {
        let add = |family: &CounterVec, labels: &[&str], value: u64| {
            family.with_label_values(labels).inc_by(value as f64);
        };
        add(&self.accepted, &[tenant], usage.accepted_samples);
        for (reason, count) in &usage.rejected_samples {
            add(&self.rejected, &[tenant, reason.as_str()], *count);
        }
        add(&self.queries, &[tenant], usage.queries);
        self.query_cpu.with_label_values(&[tenant]).inc_by(usage.query_cpu_seconds);
        add(&self.query_bytes, &[tenant], usage.query_read_bytes);
        if usage.rule_evaluations > 0 {
            let failed = usage.failed_rule_evaluations;
            add(&self.evaluations, &[tenant, "ok"], usage.rule_evaluations - failed);
            add(&self.evaluations, &[tenant, "failed"], failed);
        }
    }
}

impl TenantMetrics {
    pub(crate) fn new(
        config: &Config,
        deps: &Deps,
        cluster_usage: Arc<Mutex<UsageByTenant>>,
    ) -> prometheus::Result<Self> {
        let families = Families::new()?;
        Ok(Self {
            descriptions: families.all().into_iter().flat_map(Collector::desc).cloned().collect(),
            max_tenants: config.max_tracked,
            tenants: Arc::clone(&deps.tenants),
            roles: Arc::clone(&deps.roles),
            cluster_usage,
        })
    }

    /// Exports the highest values that are not 0, and the sum of the others.
    fn add_largest<'a>(&self, family: &GaugeVec, values: impl Iterator<Item = (u64, &'a str)>) {
        let mut values: Vec<_> = values.filter(|(value, _)| *value > 0).collect();
        values.sort_unstable_by(|a, b| b.cmp(a));
        for (rank, (value, tenant)) in values.into_iter().enumerate() {
            let tenant = if rank < self.max_tenants { tenant } else { OTHER_TENANTS };
            family.with_label_values(&[tenant]).add(value as f64);
        }
    }

    /// Exports the largest groups of the tenants that have the most series. The groups of each entry
    /// of `series_groups` add up to the tenant's `series`.
    fn add_groups(&self, family: &GaugeVec, series: &BTreeMap<TenantId, u64>) {
        let mut tenants: Vec<_> = series.iter().collect();
        tenants.sort_by_key(|(_, series)| Reverse(**series));
        let mut capacity = MAX_GROUPS;
        for (tenant, total) in tenants.into_iter().take(self.max_tenants) {
            for (by, groups) in self.roles.active_series_by_group(tenant, MAX_GROUPS_PER_GROUPING) {
                let mut groups: Vec<_> = groups.into_iter().collect();
                groups.sort_by_key(|(_, series)| Reverse(*series));
                groups.truncate(capacity.min(MAX_GROUPS_PER_GROUPING));
                capacity -= groups.len();
                let others = total.saturating_sub(groups.iter().map(|(_, series)| series).sum());
                groups.extend((others > 0).then(|| (OTHER_GROUPS.to_owned(), others)));
                for (group, series) in groups {
                    family.with_label_values(&[tenant.as_str(), &by, &group]).set(series as f64);
                }
            }
        }
    }

    /// Exports the limits of the active tenants that have the most series.
    fn add_limits(&self, families: &Families, usage: &UsageByTenant) {
        let active = usage.iter().filter(|(_, usage)| is_active(usage));
        let mut active: Vec<_> =
            active.filter_map(|(name, usage)| Some((TenantId::new(name).ok()?, usage))).collect();
        active.retain(|(tenant, _)| !self.tenants.deleted.is_purged(tenant));
        active.sort_by_key(|(_, usage)| Reverse(usage.active_series));
        for (tenant, usage) in active.into_iter().take(self.max_tenants) {
            for (name, limit) in self.roles.quotas(&tenant).into_iter().filter(|(_, n)| *n > 0) {
                let labels = [tenant.as_str(), name];
                families.limit.with_label_values(&labels).set(limit as f64);
                let used = match name {
                    "max_series" => usage.active_series as f64,
                    "ingestion_rate" => usage.max_distributor_samples_per_second,
                    _ => continue,
                };
                families.utilization.with_label_values(&labels).set(used / limit as f64);
            }
        }
    }
}

impl Collector for TenantMetrics {
    fn desc(&self) -> Vec<&Desc> {
        self.descriptions.iter().collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        // The same call has succeeded in `new`.
        let Ok(families) = Families::new() else { return Vec::new() };
        for (tenant, usage) in counters(&self.tenants) {
            families.add_counters(&tenant, &usage);
        }
        let series = self.roles.active_series();
        self.add_largest(&families.active_series, series.iter().map(|(id, n)| (*n, id.as_str())));
        self.add_groups(&families.group_series, &series);
        let usage = self.cluster_usage.lock();
        let stored = usage.iter().filter_map(|(id, usage)| Some((usage.stored_bytes?, &**id)));
        self.add_largest(&families.stored_bytes, stored);
        self.add_limits(&families, &usage);
        families.all().into_iter().flat_map(Collector::collect).collect()
    }
}
