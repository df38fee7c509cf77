//! Tests for the load tables and the cost of finished requests.

use prometheus::Registry;
use varve_query::CostSink;
use varve_runtime::ManualClock;

use super::*;

fn activity() -> (Arc<Activity>, Arc<ManualClock>) {
    let clock = Arc::new(ManualClock::new(1_700_000_000_000));
    let metrics = Metrics::new(&Registry::new()).unwrap();
    (Arc::new(Activity::new(Arc::clone(&clock) as Arc<dyn Clock>, Duration::ZERO, metrics)), clock)
}

/// Starts a request that has used `cpu_ms` milliseconds of CPU time.
fn start(
    activity: &Arc<Activity>,
    [tenant, dashboard, query]: [&str; 3],
    cpu_ms: u64,
) -> TrackedRequest {
    let tenants: Vec<_> = tenant.split('|').map(|id| TenantId::new(id).unwrap()).collect();
    let (tenant, dashboard) = (tenant.to_owned(), dashboard.to_owned());
    let record = QueryRecord { tenant, dashboard, ..QueryRecord::default() };
    let description =
        Description { record, normalized: query.to_owned(), has_unknown_tenant: false };
    let request = activity.begin(&tenants, description);
    request.add(Cost { cpu: Duration::from_millis(cpu_ms), bytes: 10, series: 2 });
    request
}

#[test]
fn thousands_of_rules_do_not_hide_a_cheaper_dashboard_query() {
    let (node, _) = activity();
    start(&node, ["a", "wall", "cheap"], 1).set_outcome("ok");
    for i in 0..2000 {
        let record =
            QueryRecord { tenant: "a".to_owned(), is_rule: true, ..QueryRecord::default() };
        let rule =
            Description { record, normalized: format!("rule_{i}"), has_unknown_tenant: false };
        node.begin(&[], rule).add(Cost { cpu: Duration::from_secs(1), bytes: 0, series: 0 });
    }
    let rows = merge_activity([node.snapshot(1, "", 5)]).queries;
    assert_eq!((rows.len(), rows[0].from_rules), (MAX_CLUSTER_ROWS, 1));
    assert_eq!(rows[MAX_CLUSTER_ROWS - 1].query, "cheap");
}

#[test]
fn many_short_queries_outweigh_one_slow_query() {
    let nodes = [activity().0, activity().0];
    for node in &nodes {
        start(node, ["a", "report", "slow"], 1000).set_outcome("ok");
        for i in 0..3000 {
            start(node, ["b", "varied", &format!("query_{i}")], 2).set_outcome("ok");
            start(node, ["b", "wall", "frequent"], 1).set_outcome("ok");
        }
    }
    let all = merge_activity(nodes.iter().map(|node| node.snapshot(1, "", 5)));
    assert_eq!((all.tenants[0].tenant.as_str(), all.tenants[0].count), ("b", 12_000));
    let dashboards: Vec<_> =
        all.dashboards.iter().map(|row| (&*row.dashboard, row.count)).collect();
    assert_eq!(dashboards, [("varied", 6000), ("wall", 6000), ("report", 2)]);
    assert_eq!((all.queries[0].query.as_str(), all.queries[0].count), ("frequent", 6000));
    assert_eq!((all.queries.len(), all.slowest.len()), (MAX_CLUSTER_ROWS, MAX_SLOWEST));
    assert!(nodes[0].snapshot(1, "a", 5).queries.iter().all(|row| row.tenant == "a"));
}

#[test]
fn load_covers_running_requests_and_the_requested_minutes() {
    let (activity, clock) = activity();
    drop(start(&activity, ["a", "", "old"], 2));
    clock.advance(Duration::from_secs(180));
    let _running = start(&activity, ["a", "", "running"], 1);
    let queries = |minutes| -> Vec<_> {
        let rows = activity.snapshot(1, "", minutes).queries;
        rows.into_iter().map(|row| (row.query, row.failed)).collect()
    };
    assert_eq!(queries(2), [("running".to_owned(), 0)]);
    assert_eq!(queries(3), [("old".to_owned(), 1), ("running".to_owned(), 0)]);
}

#[test]
fn cost_of_a_multi_tenant_request_is_divided() {
    let (activity, charged) = (activity().0, Arc::new(Mutex::new(Vec::new())));
    let list = Arc::clone(&charged);
    let observer =
        move |tenant: &TenantId, cost: &Cost| list.lock().push((tenant.to_string(), *cost));
    assert!(activity.observer.set(Box::new(observer)).is_ok());
    drop(start(&activity, ["a|b", "", "up"], 8));
    let share = Cost { cpu: Duration::from_millis(4), bytes: 5, series: 1 };
    assert_eq!(*charged.lock(), [("a".to_owned(), share), ("b".to_owned(), share)]);
}
