//! Tests that every node reports the problems, disks and compactors of the whole cluster.

use varve_runtime::{Clock, SystemClock};
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::{Varve, status};
use varve_wire::v1::ClusterResources;

use super::{TIMEOUT, activity};
use crate::cluster::Cluster;

const CONFIG: &str = "
ruler: {sender_down_after: 20s}
limits: {inline: {defaults: {blocked_queries: [{pattern: '.*', regex: true}]}}}
";

fn resources(varve: &Varve) -> ClusterResources {
    let mut response = http::get(&varve.url("/api/v1/admin/cluster/nodes"), &[]).json();
    serde_json::from_value(response["data"].take()).expect("parse the resources")
}

#[test]
fn every_node_reports_all_disks_and_groups_lagging_senders() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let cluster = Cluster::new(dir.path(), CONFIG).with("a", "all");
    let mut cluster = cluster.with("b", "distributor,ruler").with("c", "querier").started();

    for varve in &cluster.all {
        let ClusterResources { nodes, unreachable } = resources(varve);
        assert_eq!((nodes.len(), unreachable), (3, Vec::new()));
        for node in nodes {
            assert!((1..=node.disk_total_bytes).contains(&node.disk_free_bytes), "{node:?}");
            let has = |role: &str| node.roles.iter().any(|name| name == role);
            assert_eq!(node.compaction.is_some(), has("compactor"), "{node:?}");
            assert_eq!(node.unshipped_cuts.is_some(), has("ingester"), "{node:?}");
        }
    }

    let old = SystemClock.now_ms() - 600_000;
    wait_for("all nodes report 30 lagging senders as one problem", 2 * TIMEOUT, || {
        for sender in 0..30 {
            let up =
                series(&[("__name__", "up"), ("cluster", &format!("c{sender}"))], &[(old, 1.0)]);
            send(&cluster.all[sender % 2].write_url(), &format!("t{}", sender % 3), body(vec![up]));
        }
        let is_grouped = |varve| {
            let problems = status(varve).map(|status| status.problems).unwrap_or_default();
            matches!(&problems[..], [one] if one.count == 30 && one.members.len() == 30)
        };
        cluster.all.iter().all(is_grouped).then_some(())
    });
    let output = cluster.all[2].cluster(&["status"]).expect("run `varve cluster status`");
    assert!(output.contains("! 30 senders are behind") && output.contains("24 more"), "{output}");

    // The queries of the sender monitor are neither blocked nor charged to the tenant.
    let load = wait_for("the sender monitor has run queries", TIMEOUT, || {
        let all = activity(&cluster.all[2], "/tenant/t0");
        all.tenants.into_iter().next().filter(|_| all.running.is_empty())
    });
    assert_eq!(load.blocked, 0);
    let tenant = http::get(&cluster.all[2].url("/api/v1/admin/tenants/t0"), &[]).json();
    assert_eq!(tenant["data"]["tenants"][0]["usage"]["queries"], 0, "{tenant}");

    cluster.all[1].kill();
    let partial = resources(&cluster.all[2]);
    assert_eq!((partial.nodes.len(), partial.unreachable.len()), (2, 1));
    let table = cluster.all[2].cluster(&["nodes"]).expect("run `varve cluster nodes`");
    assert_eq!(table.matches("% used").count(), 2, "{table}");
    assert!(table.contains("compaction jobs") && table.contains("is not included"), "{table}");
}
