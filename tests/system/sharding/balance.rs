//! Tests that the nodes of a cluster share the shards of a query over recent samples.

use varve_tests::process::wait_for;

use super::{SHARDS_TOTAL, query, value_and_shards, write_load};
use crate::cluster::Cluster;
use crate::tenants::TIMEOUT;

#[test]
fn each_of_four_nodes_evaluates_a_quarter_of_the_shards() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    // Each node hosts 12 partitions, and therefore at least four of the tenant's partitions.
    let config = "cluster: {partitions: 16}\ningester: {cut_delay: 100000h}\n\
                  querier: {sharding: {forced_shards: 8}}\n\
                  limits: {inline: {defaults: {partitions: 8}}}";
    let cluster = Cluster::of_three(dir.path(), config).with("d", "all").started();
    let coordinator = &cluster.all[0];
    write_load(coordinator, 400);
    let metric = |name| cluster.all.iter().map(|varve| varve.metric(name)).collect::<Vec<_>>();
    wait_for("each node leads two partitions and evaluates their shards", TIMEOUT, || {
        (metric("varve_raft_led_groups") == [2.0; 4]).then_some(())?;
        let expected: Vec<f64> = metric(SHARDS_TOTAL).iter().map(|count| count + 2.0).collect();
        assert_eq!(value_and_shards(&query(coordinator, "sum(load)", &[])), (400, 8));
        (metric(SHARDS_TOTAL) == expected).then_some(())
    });
}
