//! Per-tenant limits on the cost of queries, enabled by the `query-cost` feature.

use std::time::Duration;

use varve_model::TenantId;
use varve_service::{Query, QueryLimits};

use crate::Service;

/// A source of per-tenant query limits. It is consulted for every query.
pub trait CostLimits: Send + Sync {
    /// Returns the limits of one query. A zero duration means that `querier.timeout` applies.
    fn of(&self, tenant: &TenantId) -> QueryLimits;
}

impl Service {
    /// Returns a tenant's query limits, or `None` if the `query-cost` feature is disabled.
    pub(crate) fn limits_of(&self, tenant: &TenantId) -> Option<QueryLimits> {
        self.engine.options().query_cost.then(|| {
            let limits = self.strictest_limits(tenant);
            let duration = Some(limits.duration).filter(|d| !d.is_zero());
            QueryLimits { duration: duration.unwrap_or(self.config.timeout.0), ..limits }
        })
    }

    /// Returns the strictest limits among all tenants of the request.
    fn strictest_limits(&self, tenant: &TenantId) -> QueryLimits {
        let several = self.tenants.iter().map(|tenant| self.limits.of(tenant));
        let lower = |a: u64, b: u64| if a == 0 || b == 0 { a.max(b) } else { a.min(b) };
        let both = |a: QueryLimits, b: QueryLimits| QueryLimits {
            series: lower(a.series, b.series),
            samples: lower(a.samples, b.samples),
            duration: match (a.duration.is_zero(), b.duration.is_zero()) {
                (false, false) => a.duration.min(b.duration),
                _ => a.duration.max(b.duration),
            },
        };
        several.reduce(both).unwrap_or_else(|| self.limits.of(tenant))
    }

    /// Returns the timeout of a query. The tenant's limit may exceed `querier.timeout`.
    pub(crate) fn timeout_of(&self, query: &Query) -> Duration {
        let max = query.limits.map_or(self.config.timeout.0, |limits| limits.duration);
        query.timeout.unwrap_or(Duration::MAX).min(max)
    }
}
