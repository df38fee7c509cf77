//! Tests that a shard is evaluated elsewhere if its querier is slow, paused or dead.

use std::time::Duration;

use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use super::{SHARDS_TOTAL, query, value_and_shards, write_load};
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
