//! Tests broken links between nodes and network partitions. Clients and the bucket stay reachable.

use tempfile::TempDir;
use varve_tests::monitor::Monitor;
use varve_tests::network::Network;
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use crate::cluster::Cluster;
use crate::tenants::{TIMEOUT, assert_sample_count, write};

const CONFIG: &str = "cluster: {partitions: 12}\ningester: {shipped_retention: 0}\n";

fn temp_dir() -> TempDir {
    tempfile::tempdir().expect("create a temporary directory")
}

/// Waits until the status that `varve` returns contains `problem`.
fn wait_for_problem(varve: &Varve, problem: &str) {
    wait_for(&format!("the status contains {problem:?}"), TIMEOUT, || {
        varve.cluster(&["status"]).ok().filter(|status| status.contains(problem))
    });
}

/// Waits until an alert of the chart is active, if Prometheus is available.
fn wait_for_alert(monitor: Option<&Monitor>, alert: &str) {
    if let Some(monitor) = monitor {
        wait_for(&format!("{alert} is active"), TIMEOUT, || monitor.active_alerts().remove(alert));
    }
}

#[test]
fn broken_link_stops_no_tenant_and_is_reported() {
    let Some(network) = Network::new(3) else { return };
    let dir = temp_dir();
    let cluster = Cluster::of_three(dir.path(), CONFIG).on(&network).started();
    write(&cluster.all[0], 0);

    network.drop_packets(0, 1);
    for (index, varve) in cluster.all.iter().enumerate() {
        write(varve, index as i64 + 1);
        assert_sample_count(varve, index + 2);
    }
    wait_for_problem(&cluster.all[2], "relays its calls");
    wait_for("the metric counts the link", TIMEOUT, || {
        (cluster.all[0].metric("varve_cluster_broken_links") == 1.0).then_some(())
    });
}

#[test]
#[ignore = "long tier"]
fn no_link_between_roles_is_essential() {
    let (ingesters, gateway, distributor, querier) = ([0, 1, 2], 3, 4, 5);
    let Some(network) = Network::new(6) else { return };
    let dir = temp_dir();
    let cluster = Cluster::with_split_roles(dir.path(), CONFIG, 3).on(&network).started();
    let monitor = Monitor::optional(dir.path(), &cluster.all);
    write(&cluster.all[distributor], 0);
    cluster.ship();

    // One of the ingesters is the controller.
    let links = ingesters.into_iter().flat_map(|ingester| {
        [(distributor, ingester), (ingester, querier), (ingester, (ingester + 1) % 3)]
    });
    for (round, (from, to)) in links.chain([(querier, gateway)]).enumerate() {
        network.drop_packets(from, to);
        write(&cluster.all[distributor], round as i64 + 1);
        assert_sample_count(&cluster.all[querier], round + 2);
        wait_for_problem(&cluster.all[from], "relays its calls");
        wait_for_alert(monitor.as_ref(), "VarveLinkBroken");
        network.heal();
        cluster.settle();
    }
}
