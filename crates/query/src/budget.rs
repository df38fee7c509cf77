//! Memory budgets for queries, at three levels: query, tenant and process. A reservation is charged
//! to all three levels or to none.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use prometheus::IntGauge;
use varve_model::TenantId;
use varve_promql::source::{MemoryBudget, OverBudget};

use crate::QueryConfig;

/// The memory in use under one limit.
#[derive(Debug)]
struct Account {
    scope: &'static str,
    setting: &'static str,
    limit: usize,
    used: AtomicUsize,
}

impl Account {
    fn new(scope: &'static str, setting: &'static str, limit: u64) -> Arc<Self> {
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        Arc::new(Self { scope, setting, limit, used: AtomicUsize::new(0) })
    }

    fn reserve(&self, bytes: usize) -> Result<(), OverBudget> {
        let more = |used: usize| used.checked_add(bytes).filter(|sum| *sum <= self.limit);
        self.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, more).map(drop).map_err(
            |used| OverBudget {
                scope: self.scope,
                limit: self.limit,
                used,
                requested: bytes,
                setting: self.setting,
                largest: None,
            },
        )
    }

    fn release(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// The query memory budgets of a process and its tenants.
#[derive(Debug)]
pub struct Budgets {
    config: QueryConfig,
    process: Arc<Account>,
    tenants: Mutex<HashMap<TenantId, Weak<Account>>>,
    gauge: IntGauge,
}

impl Budgets {
    /// Creates empty budgets. `gauge` tracks the number of bytes in use.
    pub fn new(config: &QueryConfig, gauge: IntGauge) -> Self {
        let process = Account::new("process", "querier.reads.max_memory", config.max_memory.0);
        Self { config: config.clone(), process, tenants: Mutex::default(), gauge }
    }

    /// Creates the budget for a new query. A tenant's account exists only while the tenant has
    /// running queries.
    pub fn query(&self, tenant: &TenantId) -> Arc<QueryBudget> {
        let limit = self.config.max_memory_per_query.0;
        Arc::new(QueryBudget {
            query: Account::new("query", "querier.reads.max_memory_per_query", limit),
            tenant: self.tenant(tenant),
            process: Arc::clone(&self.process),
            gauge: self.gauge.clone(),
        })
    }

    /// Returns the number of bytes that all queries currently hold.
    pub fn used(&self) -> usize {
        self.process.used.load(Ordering::Relaxed)
    }

    fn tenant(&self, tenant: &TenantId) -> Arc<Account> {
        let mut tenants = self.tenants.lock();
        tenants.retain(|_, account| account.strong_count() > 0);
        if let Some(account) = tenants.get(tenant).and_then(Weak::upgrade) {
            return account;
        }
        let limit = self.config.max_memory_per_tenant.0;
        let account = Account::new("tenant", "querier.reads.max_memory_per_tenant", limit);
        tenants.insert(tenant.clone(), Arc::downgrade(&account));
        account
    }
}

/// The memory budget of one query.
#[derive(Debug)]
pub struct QueryBudget {
    query: Arc<Account>,
    tenant: Arc<Account>,
    process: Arc<Account>,
    gauge: IntGauge,
}

impl QueryBudget {
    /// Returns the number of bytes that the query currently holds.
    pub fn used(&self) -> usize {
        self.query.used.load(Ordering::Relaxed)
    }
}

impl MemoryBudget for QueryBudget {
    fn reserve(&self, bytes: usize) -> Result<(), OverBudget> {
        self.query.reserve(bytes)?;
        self.tenant.reserve(bytes).inspect_err(|_| self.query.release(bytes))?;
        self.process.reserve(bytes).inspect_err(|_| {
            self.tenant.release(bytes);
            self.query.release(bytes);
        })?;
        self.gauge.add(i64::try_from(bytes).unwrap_or(0));
        Ok(())
    }

    fn release(&self, bytes: usize) {
        self.gauge.sub(i64::try_from(bytes).unwrap_or(0));
        self.process.release(bytes);
        self.tenant.release(bytes);
        self.query.release(bytes);
    }

    fn is_scarce(&self) -> bool {
        let is_scarce =
            |account: &Account| account.used.load(Ordering::Relaxed) > account.limit / 2;
        is_scarce(&self.tenant) || is_scarce(&self.process)
    }
}

/// A limit on the memory of optional reads, such as prefetches.
pub(crate) struct Cap(Arc<Account>);

impl Cap {
    pub(crate) fn new(limit: u64) -> Self {
        Self(Account::new("query", "querier.reads.max_memory_per_query", limit))
    }

    /// Returns a budget that reserves from `whole`. All such budgets share the limit.
    pub(crate) fn apply(&self, whole: Arc<dyn MemoryBudget>) -> Arc<dyn MemoryBudget> {
        Arc::new(CappedBudget { whole, part: Arc::clone(&self.0) })
    }
}

struct CappedBudget {
    whole: Arc<dyn MemoryBudget>,
    part: Arc<Account>,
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
    use super::*;
    use varve_runtime::config::ByteSize;

    #[test]
    fn rejected_reservation_leaves_all_accounts_unchanged() {
        let config = QueryConfig {
            max_memory: ByteSize(150),
            max_memory_per_tenant: ByteSize(120),
            max_memory_per_query: ByteSize(100),
            ..QueryConfig::default()
        };
        let gauge = IntGauge::new("shown", "bytes").expect("valid");
        let budgets = Budgets::new(&config, gauge.clone());
        let tenant = |id| TenantId::new(id).expect("valid");
        let (a, b, c) =
            (budgets.query(&tenant("a")), budgets.query(&tenant("a")), budgets.query(&tenant("c")));
        let scope = |r: Result<(), OverBudget>| r.map_err(|e| e.scope);
        assert_eq!(scope(a.reserve(101)), Err("query"));
        assert_eq!(scope(a.reserve(100)), Ok(()));
        assert_eq!(scope(b.reserve(21)), Err("tenant"));
        assert_eq!(scope(c.reserve(51)), Err("process"));
        assert_eq!((b.used(), c.used(), budgets.used()), (0, 0, 100));
        a.release(100);
        assert_eq!(scope(c.reserve(51)), Ok(()));
        assert_eq!((budgets.used(), gauge.get()), (51, 51));
    }
}
