//! Tests broken links between nodes and network partitions. Clients and the bucket stay reachable.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tempfile::TempDir;
use varve_testkit::Proxy;
use varve_tests::http;
use varve_tests::monitor::Monitor;
use varve_tests::network::Network;
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use crate::cluster::Cluster;
use crate::tenants::{TIMEOUT, assert_sample_count, count, try_write, write};

const CONFIG: &str = "cluster: {partitions: 12}\ningester: {shipped_retention: 0}\n";
/// A time that is longer than a node needs to detect its isolation.
const DETECTION_TIME: Duration = Duration::from_secs(30);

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

/// The proxy acts as a DNS record that is cached after another node has taken over its IP address.
#[test]
#[ignore = "long tier"]
fn link_that_leads_to_another_node_is_reported_and_reconnected() {
    let dir = temp_dir();
    let mut cluster = Cluster::of_three(dir.path(), CONFIG);
    let [other, target]: [SocketAddr; 2] =
        [1, 2].map(|node| cluster.all[node].grpc_address().parse().expect("parse the address"));
    let proxy = Proxy::start(target).expect("start the proxy");
    cluster.all[2].set_env("VARVE_ADVERTISE_ADDRESS", &proxy.address().to_string());
    // The first node becomes the controller.
    cluster.all.iter_mut().for_each(Varve::start);
    cluster.settle();

    proxy.redirect(other);
    proxy.disconnect();
    proxy.reconnect();
    wait_for_problem(&cluster.all[0], "cannot connect to");

    proxy.redirect(target);
    cluster.settle();
    write(&cluster.all[0], 0);
    assert_sample_count(&cluster.all[2], 1);
}

/// Drops all packets between the two sets of machines.
fn separate(network: &Network, some: &[usize], others: &[usize]) {
    for &one in some {
        for &other in others {
            network.drop_packets(one, other);
            network.drop_packets(other, one);
        }
    }
}

fn is_ready(varve: &Varve) -> bool {
    http::get(&varve.url("/-/ready"), &[]).status == 200
}

fn wait_until_unready(varve: &mut Varve) {
    wait_for("the node is not ready", TIMEOUT, || (!is_ready(varve)).then_some(()));
    varve.wait_for_not_ready_reason("is isolated");
}

fn assert_stay_ready(nodes: &[Varve]) {
    let started = Instant::now();
    while started.elapsed() < DETECTION_TIME {
        assert!(nodes.iter().all(is_ready), "a node is not ready after {:?}", started.elapsed());
        std::thread::sleep(Duration::from_millis(500));
    }
}

/// Asserts that a write and a query together fail in less than the timeout of one of them.
fn assert_fails_fast(varve: &Varve) {
    let started = Instant::now();
    assert_eq!(try_write(varve, "tenant-0", 0).status, 503);
    assert_eq!(count(varve, "tenant-0"), None);
    assert!(started.elapsed() < Duration::from_secs(10), "{:?}", started.elapsed());
}

#[test]
#[ignore = "long tier"]
fn isolated_node_is_not_ready_while_other_nodes_serve() {
    let Some(network) = Network::new(3) else { return };
    let dir = temp_dir();
    let mut cluster = Cluster::of_three(dir.path(), CONFIG).on(&network).started();
    let monitor = Monitor::optional(dir.path(), &cluster.all);
    write(&cluster.all[0], 0);

    // One of the nodes is the controller.
    for isolated in 0..3 {
        let others = [(isolated + 1) % 3, (isolated + 2) % 3];
        separate(&network, &[isolated], &others);
        wait_until_unready(&mut cluster.all[isolated]);
        assert_fails_fast(&cluster.all[isolated]);
        wait_for_alert(monitor.as_ref(), "VarveNodeIsolated");
        assert!(others.iter().all(|other| is_ready(&cluster.all[*other])));
        write(&cluster.all[others[0]], isolated as i64 + 1);

        network.heal();
        cluster.all[isolated].wait_until_ready();
        cluster.settle();
        assert_sample_count(&cluster.all[isolated], isolated + 2);
    }

    separate(&network, &[0], &[1, 2]);
    wait_until_unready(&mut cluster.all[0]);
    cluster.all[1..].iter_mut().for_each(Varve::kill);
    cluster.all[0].wait_until_ready();
}

#[test]
#[ignore = "long tier"]
fn all_nodes_stay_ready_in_a_total_partition() {
    let Some(network) = Network::new(3) else { return };
    let dir = temp_dir();
    let mut cluster = Cluster::of_three(dir.path(), CONFIG).on(&network).started();
    write(&cluster.all[0], 0);
    separate(&network, &[0], &[1, 2]);
    separate(&network, &[1], &[2]);
    assert_stay_ready(&cluster.all);
    cluster.all.iter().for_each(assert_fails_fast);

    // A restart that waits for readiness makes progress.
    cluster.all[0].kill();
    cluster.all[0].start();
    assert_stay_ready(&cluster.all);
}

#[test]
#[ignore = "long tier"]
fn last_worker_of_a_role_stays_ready() {
    let (ingester, distributor, queriers) = (0, 1, [2, 3]);
    let Some(network) = Network::new(4) else { return };
    let dir = temp_dir();
    let cluster = Cluster::new(dir.path(), CONFIG).with("storage", "ingester,store-gateway");
    let cluster = cluster.with("writes", "distributor").with("a", "querier").with("b", "querier");
    let mut cluster = cluster.on(&network).started();

    separate(&network, &[distributor, queriers[0]], &[ingester, queriers[1]]);
    wait_until_unready(&mut cluster.all[queriers[0]]);
    assert_stay_ready(&cluster.all[..=distributor]);

    separate(&network, &[queriers[1]], &[ingester]);
    cluster.all[queriers[0]].wait_until_ready();
    assert_stay_ready(&cluster.all);
}
