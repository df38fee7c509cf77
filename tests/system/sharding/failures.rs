//! Tests that a shard is evaluated elsewhere if its querier is slow, paused or dead, and that a
//! partial result reports the sources that its shards lack.

use std::time::Duration;

use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use super::{SHARDS_TOTAL, TIME, query, value_and_shards, write_load};
use crate::cluster::Cluster;

#[test]
fn shards_of_an_unhealthy_querier_are_evaluated_elsewhere() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "querier: {timeout: 50s, sharding: {forced_shards: 16}}";
    let cluster =
        Cluster::new(dir.path(), config).with("storage", "distributor,ingester,store-gateway");
    let cluster = cluster.with("a", "querier").with("b", "querier").with("c", "querier");
    let mut cluster = cluster.with_failpoint_files().started();
    let [storage, a, b, c] = &mut cluster.all[..] else { unreachable!() };
    write_load(storage, 400);
    let assert_complete =
        |varve: &Varve| assert_eq!(value_and_shards(&query(varve, "sum(load)", &[])), (400, 16));
    let retries =
        |reason| a.metric(&format!("varve_query_shard_retries_total{{reason=\"{reason}\"}}"));
    // A new node counts as live only after the controller has received its first report.
    wait_for("all queriers evaluate shards", Duration::from_secs(30), || {
        assert_complete(a);
        [&*a, &*b, &*c].iter().all(|querier| querier.metric(SHARDS_TOTAL) > 0.0).then_some(())
    });
    assert_eq!(retries("failed"), 0.0);

    // A shard that fails on every querier fails the query, even if partial responses are allowed.
    [&*a, &*b, &*c].iter().for_each(|varve| varve.set_failpoints("query.before-shard=return"));
    let failed = query(a, "sum(load)", &[("partial_response", "true")]);
    assert!(failed.status == 503 && failed.body.contains("evaluate shard"), "{}", failed.body);
    assert!(failed.body.contains("failpoint query.before-shard"), "{}", failed.body);
    [&*a, &*c].iter().for_each(|varve| varve.set_failpoints("query.before-shard=off"));

    b.set_failpoints("query.before-shard=pause");
    assert_complete(a);
    assert!(retries("slow") > 0.0);
    b.set_failpoints("query.before-shard=off");
    wait_for("the canceled shards release their memory", Duration::from_secs(30), || {
        (b.metric("varve_query_memory_bytes") == 0.0).then_some(())
    });

    let before = retries("failed");
    b.process().signal("STOP");
    c.kill();
    assert_complete(a);
    assert!(retries("failed") > before);
}

#[test]
fn partial_result_names_its_unavailable_source_and_is_not_cached() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "querier: {sharding: {forced_shards: 4}}\ncatalog: {max_staleness: 0}\n\
                  ingester: {shipped_retention: 0}";
    let cluster = Cluster::new(dir.path(), config).with("ingester", "distributor,ingester");
    let cluster =
        cluster.with("gateway", "store-gateway").with("a", "querier").with("b", "querier");
    let mut cluster = cluster.started();
    let [ingester, gateway, a, b] = &mut cluster.all[..] else { unreachable!() };
    write_load(ingester, 40);
    ingester.ship();
    let range = |text: &str, is_partial: &str| {
        let (start, end) = (TIME.to_string(), (TIME + 240).to_string());
        let params = [
            ("query", text),
            ("start", &start),
            ("end", &end),
            ("step", "60"),
            ("partial_response", is_partial),
        ];
        http::get(&a.url("/api/v1/query_range"), &params)
    };
    let timeout = Duration::from_secs(60);
    wait_for("both queriers evaluate shards, and results are cached", timeout, || {
        query(a, "sum(load)", &[]);
        let is_cached = range("max(load)", "true").coverage()["cached_steps"] == 5;
        (is_cached && b.metric(SHARDS_TOTAL) > 0.0).then_some(())
    });

    for (source, text, cause) in
        [(gateway, "sum(load)", "store-gateway"), (ingester, "count(load)", "partition")]
    {
        source.kill();
        let partial = range(text, "true");
        assert_eq!(partial.status, 200, "{}", partial.body);
        assert!(partial.json()["warnings"].to_string().contains(cause), "{}", partial.body);
        let coverage = partial.coverage();
        assert!(coverage["complete"] == false && coverage["shards"] == 4, "{coverage}");

        source.start();
        let complete = wait_for("the source is available", timeout, || {
            Some(range(text, "false")).filter(|response| response.status == 200)
        });
        assert_eq!(complete.json()["data"]["result"][0]["values"][0][1], "40");
        assert_ne!(complete.coverage()["cached_steps"], 5, "{text}");
    }
}
