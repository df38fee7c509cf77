//! The per-tenant limits that affect queries.

use std::time::Duration;

use varve_model::TenantId;
use varve_promql::engine::ReadLimits;
use varve_service::{BlockedQuery, Query, QueryIdentity, QueryLimits};

use crate::Service;

/// A source of per-tenant query limits. It is consulted for every query.
pub trait CostLimits: Send + Sync {
    /// Returns the limits of one query. A zero duration means that `querier.timeout` applies.
    fn of(&self, tenant: &TenantId) -> QueryLimits;

    /// Returns the first of the tenant's `blocked_queries` that matches a request.
    fn find_block(&self, tenant: &TenantId, request: &QueryIdentity<'_>) -> Option<BlockedQuery>;

    /// Returns the longest time for which any series of `metric` is kept, in milliseconds, or `None` if
    /// there is no limit.
    fn retention_ms(&self, tenant: &TenantId, metric: &str) -> Option<i64>;
}

impl Service {
    /// Returns the strictest limits among all tenants of a request. The duration is never zero.
    pub(crate) fn limits_of(&self, tenant: &TenantId) -> QueryLimits {
        let of = |tenant: &TenantId| match self.limits.of(tenant) {
            limits if limits.duration.is_zero() => {
                QueryLimits { duration: self.config.timeout.0, ..limits }
            }
            limits => limits,
        };
        let both = |a: QueryLimits, b: QueryLimits| QueryLimits {
            series: lower(a.series, b.series),
            samples: lower(a.samples, b.samples),
            duration: a.duration.min(b.duration),
        };
        let tenants = self.tenants_of(tenant).iter().chain(&self.caller.owner);
        tenants.map(of).reduce(both).unwrap_or_else(|| of(tenant))
    }
}

/// Returns the timeout of a query. The tenant's limit may exceed `querier.timeout`.
pub(crate) fn timeout_of(query: &Query) -> Duration {
    query.timeout.unwrap_or(Duration::MAX).min(query.limits.duration)
}

/// Returns the limits on the series and samples read.
pub(crate) fn read_limits(limits: QueryLimits) -> ReadLimits {
    ReadLimits { series: limits.series, samples: limits.samples }
}

/// Returns the stricter of two limits, where 0 means no limit.
pub(crate) fn lower(a: u64, b: u64) -> u64 {
    if a == 0 || b == 0 { a.max(b) } else { a.min(b) }
}

/// Returns whether `count` exceeds `limit`, where a limit of 0 means no limit.
pub(crate) fn exceeds(count: u64, limit: u64) -> bool {
    limit > 0 && count > limit
}
