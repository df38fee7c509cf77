//! The engine's [`MemoryBudget`], implemented on the memory pool of the process. A reservation is
//! charged to the query, its tenant and all queries, or to none of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use prometheus::IntGauge;
use varve_model::TenantId;
use varve_promql::source::{MemoryBudget, OverBudget};
use varve_runtime::memory::{Lease, MemoryPool, MemoryUse};

use crate::QueryConfig;

const PER_QUERY_SETTING: &str = "querier.reads.max_memory_per_query";

/// The query memory of a process.
#[derive(Debug)]
pub struct Budgets {
    pool: MemoryPool,
    per_query: u64,
    gauge: IntGauge,
}

impl Budgets {
    /// Creates empty budgets. `gauge` tracks the number of bytes in use.
    pub fn new(config: &QueryConfig, gauge: IntGauge) -> Self {
        let per_tenant = ("querier.reads.max_memory_per_tenant", config.max_memory_per_tenant.0);
        let (process, limit) = (MemoryPool::process(), config.max_memory.0);
        let pool = process.with_tenant_limit(MemoryUse::Queries, limit, per_tenant);
        Self { pool, per_query: config.max_memory_per_query.0, gauge }
    }

    /// Creates the budget for a new query. The rules of a tenant have their own share, so that the
    /// tenant's dashboards cannot make them fail.
    pub fn query(&self, tenant: &TenantId, is_rule: bool) -> Arc<QueryBudget> {
        let share = match is_rule {
            // No tenant ID contains a slash.
            true => self.pool.tenant(&format!("{tenant}/rules")),
            false => self.pool.tenant(tenant.as_str()),
        };
        let lease = share.child("query", PER_QUERY_SETTING, self.per_query).lease();
        let (all, gauge) = (self.pool.clone(), self.gauge.clone());
        Arc::new(QueryBudget { lease, share, all, gauge, was_exhausted: AtomicBool::default() })
    }

    /// Returns the number of bytes that all queries currently hold.
    pub fn used(&self) -> usize {
        self.pool.used() as usize
    }
}

/// The memory budget of one query.
#[derive(Debug)]
pub struct QueryBudget {
    lease: Lease,
    share: MemoryPool,
    all: MemoryPool,
    gauge: IntGauge,
    was_exhausted: AtomicBool,
}

impl QueryBudget {
    /// Returns the number of bytes that the query currently holds.
    pub fn used(&self) -> usize {
        self.lease.bytes() as usize
    }

    /// Returns whether a reservation has failed because the tenant or the process lacked memory.
    pub(crate) fn was_exhausted(&self) -> bool {
        self.was_exhausted.load(Ordering::Relaxed)
    }
}

impl MemoryBudget for QueryBudget {
    fn reserve(&self, bytes: usize) -> Result<(), OverBudget> {
        self.lease.reserve(bytes).inspect_err(|error| {
            self.was_exhausted.fetch_or(error.cause.scope != "query", Ordering::Relaxed);
        })?;
        self.gauge.add(i64::try_from(bytes).unwrap_or(0));
        Ok(())
    }

    fn release(&self, bytes: usize) {
        self.gauge.sub(i64::try_from(bytes).unwrap_or(0));
        self.lease.release(bytes);
    }

    fn is_scarce(&self) -> bool {
        [&self.share, &self.all].iter().any(|pool| pool.used() > pool.free())
    }
}

/// A limit on the memory of optional reads, such as prefetches.
pub(crate) struct Cap(MemoryPool);

impl Cap {
    pub(crate) fn new(limit: u64) -> Self {
        // The reads are charged to the process through the budget given to `apply`.
        Self(MemoryPool::new(u64::MAX).child("query", PER_QUERY_SETTING, limit))
    }

    /// Returns a budget that reserves from `whole`. All such budgets share the limit.
    pub(crate) fn apply(&self, whole: Arc<dyn MemoryBudget>) -> Arc<dyn MemoryBudget> {
        Arc::new(CappedBudget { whole, part: self.0.lease() })
    }
}

struct CappedBudget {
    whole: Arc<dyn MemoryBudget>,
    part: Lease,
}

impl MemoryBudget for CappedBudget {
    fn reserve(&self, bytes: usize) -> Result<(), OverBudget> {
        self.part.reserve(bytes)?;
        self.whole.reserve(bytes).inspect_err(|_| self.part.release(bytes))
    }

    fn release(&self, bytes: usize) {
        self.part.release(bytes);
        self.whole.release(bytes);
    }
}

#[cfg(test)]
mod tests {
    use varve_runtime::config::ByteSize;

    use super::*;

    #[test]
    fn dashboards_leave_memory_for_rules_and_other_tenants() {
        let config = QueryConfig {
            max_memory: ByteSize(800),
            max_memory_per_tenant: ByteSize(800),
            max_memory_per_query: ByteSize(400),
            ..QueryConfig::default()
        };
        let gauge = IntGauge::new("shown", "bytes").expect("valid");
        let budgets = Budgets::new(&config, gauge.clone());
        let query = |id, is_rule| budgets.query(&TenantId::new(id).expect("valid"), is_rule);
        let (first, second) = (query("a", false), query("a", false));
        let scope = |r: Result<(), OverBudget>| r.map_err(|e| e.cause.scope);
        assert_eq!(scope(first.reserve(401)), Err("query"));
        assert_eq!(scope(first.reserve(400)), Ok(()));
        assert_eq!(scope(second.reserve(301)), Err("tenant"));
        assert_eq!(scope(second.reserve(300)), Ok(()));
        assert_eq!((first.was_exhausted(), second.was_exhausted()), (false, true));
        let (rule, other) = (query("a", true), query("b", false));
        assert_eq!((scope(rule.reserve(40)), scope(other.reserve(40))), (Ok(()), Ok(())));
        first.release(400);
        assert_eq!((budgets.used(), gauge.get()), (380, 380));
    }
}
