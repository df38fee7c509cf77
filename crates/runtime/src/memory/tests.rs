//! Tests of the pool and the plan.

use super::*;

/// Reserves ten bytes at a time until the pool refuses.
fn fill(pool: &MemoryPool) -> Vec<Lease> {
    std::iter::from_fn(|| pool.reserve(10).ok()).collect()
}

#[test]
fn greedy_tenants_leave_capacity_for_others() {
    let pool = MemoryPool::new(10_000).for_use(MemoryUse::Writes, 8_000);
    let first = fill(&pool.tenant("first"));
    assert_eq!(pool.used(), 7_000);
    let second = fill(&pool.tenant("second"));
    assert_eq!(second.len(), 87, "the second tenant gets seven eighths of the remainder");
    let quiet = pool.tenant("quiet").reserve(100).expect("a small request fits");
    let refused = pool.tenant("first").reserve(10).expect_err("the tenant exceeds its share");
    assert_eq!((refused.scope, refused.setting), ("tenant", "distributor.max_inflight_bytes"));
    drop((first, second, quiet));
    assert_eq!(pool.used(), 0);
}

#[test]
fn only_a_lone_request_exceeds_the_limit() {
    let process = MemoryPool::new(1_000);
    let writes = process.for_use(MemoryUse::Writes, 100);
    let large = writes.tenant("a").reserve(500).expect("the only request makes progress");
    large.grow(10).expect("the only request can grow");
    assert!(writes.tenant("b").reserve(1).is_err());
    assert!(process.for_use(MemoryUse::Queries, 100).tenant("a").reserve(101).is_err());
}

#[test]
fn uses_borrow_free_memory_and_keep_their_guarantee() {
    let process = MemoryPool::new(1_000);
    let series = process.for_use(MemoryUse::Series, 700).lease();
    let queries = process.for_use(MemoryUse::Queries, 600);
    assert_eq!(fill(&queries).len(), 60);
    series.set(550);
    assert_eq!(fill(&queries).len(), 45);
    series.set(2_000);
    assert_eq!(fill(&queries).len(), 15);
    drop(series);
    assert_eq!(process.used(), 0);
}

#[test]
fn exhausted_process_leaves_ruler_memory_for_a_quiet_tenant() {
    for purpose in [MemoryUse::Alerts, MemoryUse::AlertQueues, MemoryUse::RuleOutput] {
        let process = MemoryPool::new(10_000);
        let (pool, queries) = (process.for_use(purpose, 800), process.lease());
        let _noisy = fill(&pool.tenant("noisy"));
        queries.set(process.free());
        assert!(pool.tenant("quiet").reserve(50).is_ok(), "{purpose:?}");
    }
}

#[test]
fn refused_reservation_changes_no_level() {
    let pool = MemoryPool::new(10_000).with_tenant_limit(MemoryUse::Queries, 800, ("tenant", 500));
    let query = |tenant| pool.tenant(tenant).child("query", "query", 400).lease();
    let (a, b, c) = (query("a"), query("a"), query("c"));
    let setting = |result: Result<(), PoolExhausted>| result.map_err(|error| error.setting);
    assert_eq!(setting(a.grow(401)), Err("query"));
    assert_eq!(setting(a.grow(400)), Ok(()));
    assert_eq!(setting(b.grow(101)), Err("tenant"));
    assert_eq!(setting(c.grow(351)), Err("querier.reads.max_memory"));
    assert_eq!((b.pool().used(), c.pool().used(), pool.used()), (0, 0, 400));
    a.shrink(400);
    assert_eq!(setting(c.grow(351)), Ok(()));
}

#[test]
fn guarantees_of_any_roles_fit_the_memory() {
    let all = ["distributor", "ingester", "querier", "store-gateway", "compactor", "ruler"];
    let guaranteed = |roles: &[&str]| -> u64 {
        let uses = MemoryUse::ALL.into_iter().filter(|purpose| purpose.applies_to(roles));
        with_roles(roles, || uses.map(|purpose| purpose.guaranteed(purpose.default_size().0)).sum())
    };
    for set in 1..1 << all.len() {
        let roles: Vec<_> = (0..all.len()).filter(|i| set >> i & 1 == 1).map(|i| all[i]).collect();
        assert!(guaranteed(&roles) <= default_memory().0, "{roles:?}");
    }
    let [alerts, queues] = [MemoryUse::Alerts, MemoryUse::AlertQueues].map(MemoryUse::default_size);
    assert_eq!(queues.0, FULL_ALERT_QUEUES * alerts.0);
    let queries = || MemoryUse::Queries.default_size();
    assert_eq!(with_roles(&all, queries), queries());
    assert!(with_roles(&["querier"], queries).0 > default_memory().0 / 2);
}
