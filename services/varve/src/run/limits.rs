//! Adapters that expose per-tenant limits to the querier and the compactor.

use std::sync::Arc;

use serde_json::json;
use tokio::sync::watch;
use varve_compactor::{LabelRules, Retention, RetentionSource};
use varve_distributor::{Limits, Overrides};
use varve_model::{METRIC_NAME, TenantId};
use varve_querier::CostLimits;
use varve_runtime::config::HumanDuration;
use varve_service::{BlockedQuery, QueryIdentity, QueryLimits};

/// The per-tenant limits currently in effect.
pub(crate) struct TenantLimits(pub(crate) watch::Receiver<Arc<Overrides>>);

impl CostLimits for TenantLimits {
    fn of(&self, tenant: &TenantId) -> QueryLimits {
        let overrides = self.0.borrow();
        let limits = overrides.tenant(tenant);
        QueryLimits {
            series: limits.query_max_series,
            samples: limits.query_max_samples_read,
            duration: limits.query_max_duration.0,
        }
    }

    fn find_block(&self, tenant: &TenantId, request: &QueryIdentity<'_>) -> Option<BlockedQuery> {
        // Release the channel's lock before matching regular expressions.
        let overrides = Arc::clone(&self.0.borrow());
        overrides
            .tenant(tenant)
            .blocked_queries
            .iter()
            .find(|block| block.matches(request))
            .cloned()
    }

    fn retention_ms(&self, tenant: &TenantId, metric: &str) -> Option<i64> {
        let overrides = Arc::clone(&self.0.borrow());
        let limits = overrides.tenant(tenant);
        let ms = |period: HumanDuration| if period.0.is_zero() { i64::MAX } else { period.as_ms() };
        let (mut of_rules, mut of_others) = (0, ms(limits.retention));
        for rule in &limits.retention_rules {
            let matchers = rule.series.matchers();
            if matchers.iter().all(|m| m.name() != METRIC_NAME || m.matches(metric)) {
                of_rules = of_rules.max(ms(rule.keep));
                // The rule selects all remaining series of the metric.
                if matchers.iter().all(|m| m.name() == METRIC_NAME) {
                    of_others = 0;
                    break;
                }
            }
        }
        let resolutions =
            [limits.raw_retention, limits.rollup_5m_retention, limits.rollup_1h_retention];
        let of_resolutions = resolutions.into_iter().map(ms).max()?;
        Some(of_rules.max(of_others).min(of_resolutions)).filter(|ms| *ms < i64::MAX)
    }
}

impl RetentionSource for TenantLimits {
    fn retention(&self, tenant: &TenantId) -> Retention {
        retention(self.0.borrow().tenant(tenant))
    }

    fn all(&self) -> (Retention, Vec<(TenantId, Retention)>) {
        let overrides = self.0.borrow();
        let (default, tenants) = overrides.all();
        let tenants = tenants.iter().map(|(tenant, limits)| (tenant.clone(), retention(limits)));
        (retention(default), tenants.collect())
    }

    fn label_rules(&self) -> Option<LabelRules> {
        let encode = |limits: &Limits| {
            json!({
                "ha_replica_labels": limits.ha_replica_labels,
                "write_relabel_configs": limits.write_relabel_configs,
            })
        };
        let overrides = Arc::clone(&self.0.borrow());
        let (default, tenants) = overrides.all();
        let default = encode(default);
        let tenants = tenants.iter().map(|(tenant, limits)| (tenant.to_string(), encode(limits)));
        let tenants = tenants.filter(|(_, rules)| *rules != default).collect();
        Some(LabelRules { default, tenants })
    }
}

/// Returns the retention settings among a tenant's limits.
pub(crate) fn retention(limits: &Limits) -> Retention {
    let rules = limits.retention_rules.iter();
    let rules = rules.map(|rule| (rule.series.matchers().to_vec(), rule.keep.as_ms()));
    Retention {
        rules: rules.collect(),
        others: limits.retention.as_ms(),
        raw: limits.raw_retention.as_ms(),
        five_minutes: limits.rollup_5m_retention.as_ms(),
        hour: limits.rollup_1h_retention.as_ms(),
        rollups_after: limits.rollups_after.as_ms(),
        hour_rollups_after: limits.rollups_1h_after.as_ms(),
        min_density: limits.rollups_5m_min_samples,
    }
}
