//! Tests the load, the running queries, cancellation and the slow-query log across nodes.

use std::thread;

use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::varve::{Varve, status};

use super::{SERIES, TIMEOUT, activity, query, write_load};
use crate::cluster::Cluster;

const CONFIG: &str = "querier: {slow_query_threshold: 2s, sharding: {forced_shards: 4}}";

#[test]
fn queries_are_listed_and_canceled_from_any_node() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let cluster = Cluster::new(dir.path(), CONFIG)
        .with("storage", "distributor,ingester")
        .with("gateway", "store-gateway");
    let mut cluster =
        cluster.with("a", "querier").with("b", "querier").with_failpoint_files().started();
    let [storage, gateway, a, b] = &mut cluster.all[..] else { unreachable!() };
    write_load(storage, "shop");
    write_load(storage, "other");
    storage.ship();

    check_load(storage, [a, b]);
    check_cancellation(storage, [a, b]);

    let line = wait_for("the slow query is logged", TIMEOUT, || {
        let output = a.process().output();
        let is_wanted = |line: &&str| line.contains("slow query") && line.contains("max(load)");
        output.lines().find(is_wanted).map(str::to_owned)
    });
    for expected in ["shop", "report", "ann", "canceled", "cpu_seconds", "bytes_read"] {
        assert!(line.contains(expected), "{expected} is not in {line}");
    }
    assert!(a.metric("varve_querier_slow_queries_total") >= 1.0);

    // A response names the nodes that it does not cover.
    let node = status(b).expect("get the cluster status").node;
    b.kill();
    let partial = activity(a, "/tenant/shop");
    assert_eq!(partial.unreachable.iter().map(|one| one.node).collect::<Vec<_>>(), [node]);
    let table = a.cluster(&["queries"]).expect("list the queries");
    assert!(table.contains("is not included"), "{table}");
    let error = a.cluster(&["cancel-query", &format!("{node}-1")]).expect_err("the node is down");
    assert!(error.contains("is unreachable"), "{error}");

    // The probes of a failed store-gateway do not keep a request in the list of running queries.
    gateway.kill();
    let response = http::get(&a.url("/tenant/shop/api/v1/series"), &[("match[]", "load")]);
    assert!(response.status != 200, "{}", response.body);
    wait_for("the failed request has ended", TIMEOUT, || {
        activity(a, "").running.is_empty().then_some(())
    });
}

/// Checks that a node without a querier sums the requests of all queriers, including their shards.
fn check_load(storage: &Varve, [a, b]: [&Varve; 2]) {
    for (varve, text) in [(a, "sum(load)"), (a, "SUM( load )"), (b, "sum({__name__='load'})")] {
        assert_eq!(query(varve, "shop", ("wall", "4"), text).status, 200);
    }
    assert_eq!(query(b, "other", ("", ""), "vector(1)").status, 200);
    // A cached result must not keep its request in the list of running queries.
    let range = [("query", "load"), ("start", "1699990000"), ("end", "1700010000"), ("step", "60")];
    assert_eq!(http::get(&a.url("/tenant/shop/api/v1/query_range"), &range).status, 200);
    assert_eq!(http::get(&b.url("/tenant/shop/api/v1/labels"), &[]).status, 200);
    let all = wait_for("the queries have ended", TIMEOUT, || {
        Some(activity(storage, "")).filter(|all| all.running.is_empty())
    });
    assert_eq!(all.unreachable, []);
    let row = all.queries.iter().find(|row| row.dashboard == "wall").expect("a row");
    let key = [&row.tenant, &row.panel, &row.query, &row.user];
    assert_eq!((key.map(String::as_str), row.count), (["shop", "4", "sum(load)", "ann"], 3));
    let cost = row.cost.expect("a cost");
    // A hedged shard reads its series twice.
    assert!(cost.series_read >= 3 * SERIES, "{cost:?}");
    assert!(cost.cpu_seconds > 0.0 && cost.bytes_read > 0, "{cost:?}");

    let other = activity(a, "/tenant/other");
    assert_eq!(other.queries.iter().map(|row| &row.query).collect::<Vec<_>>(), ["vector(1)"]);
    assert!(!format!("{other:?}").contains("shop"), "{other:?}");
    let table = storage.cluster(&["queries", "--tenant", "shop"]).expect("list the queries");
    assert!(table.contains("wall") && !table.contains("vector(1)"), "{table}");
    let error = storage.cluster(&["queries", "--minutes", "16"]).expect_err("too many minutes");
    assert!(error.contains("from 1 to 15"), "{error}");
}

/// Cancels a query of `a` through other nodes, after it has exceeded the slow-query threshold.
fn check_cancellation(storage: &Varve, [a, b]: [&Varve; 2]) {
    let set_failpoints = |points| [a, b].map(|varve| varve.set_failpoints(points));
    set_failpoints("query.before-shard=pause");
    let id = thread::scope(|scope| {
        let client = scope.spawn(|| query(a, "shop", ("report", "1"), "max(load)"));
        let running = wait_for("the query is slow", TIMEOUT, || {
            let mut running = activity(b, "/tenant/shop").running.into_iter();
            running.find(|query| query.cost.is_some_and(|cost| cost.seconds > 2.0))
        });
        assert_eq!([&running.query, &running.dashboard], ["max(load)", "report"]);
        assert_eq!(activity(b, "/tenant/other").running, []);
        let url = b.url("/tenant/other/api/v1/admin/queries/cancel");
        assert_eq!(http::post(&url, &[("id", &running.id)]).status, 404);

        storage.cluster(&["cancel-query", &running.id]).expect("cancel the query");
        let response = client.join().expect("the client does not panic");
        assert_eq!(response.status, 499, "{}", response.body);
        running.id
    });
    set_failpoints("query.before-shard=off");
    let finished = wait_for("the query has ended", TIMEOUT, || {
        activity(b, "").slowest.into_iter().find(|query| query.id == id)
    });
    assert_eq!(finished.outcome, "canceled");
    let error = b.cluster(&["cancel-query", &id]).expect_err("the query has ended");
    assert!(error.contains("is not running"), "{error}");
}

#[test]
fn cpu_time_of_a_long_computation_is_shown_before_it_ends() {
    const ENDLESS: &str = "max_over_time(quantile_over_time(0.5, vector(time())[2d:1s])[2d:1s])";
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let cluster = Cluster::new(dir.path(), "{}").with("a", "all").started();
    let varve = &cluster.all[0];
    thread::scope(|scope| {
        let client = scope.spawn(|| query(varve, "shop", ("report", "1"), ENDLESS));
        let running = wait_for("the query has used a second of CPU time", TIMEOUT, || {
            let mut running = activity(varve, "/tenant/shop").running.into_iter();
            running.find(|query| query.cost.is_some_and(|cost| cost.cpu_seconds > 1.0))
        });
        varve.cluster(&["cancel-query", &running.id]).expect("cancel the query");
        assert_eq!(client.join().expect("the client does not panic").status, 499);
    });
}
