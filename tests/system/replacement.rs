//! Tests operations that replace nodes: empty disks, `forget`, and recovery after the loss of all
//! disks.

use std::process::Command;
use std::time::Duration;

use varve_tests::client::Client;
use varve_tests::monitor::Monitor;
use varve_tests::process::wait_for;
use varve_tests::varve::{Varve, status};

use crate::BINARY;
use crate::cluster::Cluster;
use crate::tenants::{
    T0, TIMEOUT, assert_sample_count, count, has_read_all_sources, tenants, write,
};

/// Creates a cluster of nodes that run all roles and have explicit names.
fn named_nodes(dir: &std::path::Path, config: &str, names: &[&str]) -> Cluster {
    names.iter().fold(Cluster::new(dir, config), |cluster, name| {
        let mut cluster = cluster.with(name, "all");
        cluster.all.last_mut().expect("a node was added").set_env("VARVE_NODE_NAME", name);
        cluster
    })
}

fn lose_disk(varve: &mut Varve) {
    varve.kill();
    std::fs::remove_dir_all(varve.data_dir()).expect("delete the data directory");
}

/// Waits until the output of `varve cluster status` contains `text`, and returns the output.
fn wait_for_status(varve: &Varve, text: &str) -> String {
    wait_for(&format!("the status contains {text:?}"), TIMEOUT, || {
        varve.cluster(&["status"]).ok().filter(|output| output.contains(text))
    })
}

/// Waits until all nodes report unshipped samples, or until no node does.
fn wait_for_unshipped(varve: &Varve, expected: bool) {
    // Nodes report their state every second.
    std::thread::sleep(Duration::from_secs(2));
    wait_for("all nodes have reported", TIMEOUT, || {
        let nodes = status(varve)?.nodes;
        nodes.iter().all(|node| node.stored_partitions.is_empty() != expected).then_some(())
    });
}

/// Returns the warning of a query at `T0 + seconds`, which is empty if the result is complete.
fn tenant_warning_at(varve: &Varve, tenant: &str, seconds: i64) -> String {
    let time = (T0 / 1000 + seconds).to_string();
    let params = [("query", "nodes"), ("time", &*time), ("partial_response", "true")];
    let response = wait_for("the query succeeds", TIMEOUT, || {
        let client = Client::new(tenant, TIMEOUT);
        Some(client.get(&varve.url("/api/v1/query"), &params)).filter(has_read_all_sources)
    });
    response.json()["warnings"][0].as_str().unwrap_or_default().to_owned()
}

/// Returns the first warning that any tenant receives, or an empty string.
fn warning_at(varve: &Varve, seconds: i64) -> String {
    let mut warnings = tenants().map(|tenant| tenant_warning_at(varve, &tenant, seconds));
    warnings.find(|warning| !warning.is_empty()).unwrap_or_default()
}

/// A rolling update waits only for readiness before it replaces the next node.
#[test]
fn rolling_replacement_of_all_disks_loses_no_samples() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "cluster: {partitions: 12}";
    let mut cluster = named_nodes(dir.path(), config, &["a", "b", "c"]).started();
    // Slow shipping widens the interval in which old samples have only two replicas.
    for varve in &mut cluster.all {
        varve.set_env("VARVE_FAILPOINTS", "ship.before-build=sleep(1000)");
    }
    for (index, varve) in (0..3).zip(&mut cluster.all) {
        write(varve, index);
        lose_disk(varve);
        varve.start();
    }
    for varve in &cluster.all {
        assert_sample_count(varve, 3);
    }
    cluster.settle();
    assert_eq!(warning_at(&cluster.all[0], 60), "");
    let nodes = status(&cluster.all[0]).expect("get the cluster status").nodes;
    let nodes: Vec<_> = nodes.iter().map(|node| (node.node, node.name.as_str())).collect();
    assert_eq!(nodes, [(4, "a"), (5, "b"), (6, "c")]);
}

#[test]
fn replacement_that_would_lose_samples_waits_for_forget() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "cluster: {partitions: 12, replication_factor: 1}";
    let mut cluster = named_nodes(dir.path(), config, &["a", "b", "c"]).started();
    write(&cluster.all[0], 0);
    wait_for_unshipped(&cluster.all[0], true);
    lose_disk(&mut cluster.all[2]);
    cluster.all[2].launch();
    let output = wait_for_status(&cluster.all[0], "has an empty data directory and the name c");
    assert!(output.contains("no running majority"), "{output}");
    cluster.all[2].wait_for_not_ready_reason("cannot replace node");
    cluster.all[0].cluster(&["forget", "c", "--yes"]).expect("forget the node by name");
    cluster.all[2].wait_until_ready();
    let varve = &cluster.all[2];
    let affected: Vec<String> = tenants()
        .filter(|tenant| wait_for("the query succeeds", TIMEOUT, || count(varve, tenant)) == 0)
        .collect();
    assert!(!affected.is_empty(), "the lost node must have stored some tenants");
    for tenant in affected {
        assert!(tenant_warning_at(varve, &tenant, 60).contains("(c) was lost; "), "{tenant}");
    }
}

#[test]
fn forgetting_a_node_keeps_as_many_replicas_as_possible() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "cluster: {partitions: 4, replication_factor: 5}";
    let mut cluster = named_nodes(dir.path(), config, &["a", "b", "c", "d", "e"]).started();
    let monitor = Monitor::optional(dir.path(), &cluster.all);
    write(&cluster.all[0], 0);
    cluster.all.pop().expect("the cluster has nodes").kill();
    let varve = &cluster.all[0];
    varve.cluster(&["forget", "e", "--yes"]).expect("forget the node");
    wait_for_status(varve, "4 of 4 partitions have fewer than 5 replicas");
    if let Some(monitor) = &monitor {
        let delay = wait_for("the alert is active", Duration::from_secs(30), || {
            monitor.active_alerts().remove("VarveUnderReplicated")
        });
        assert!(delay <= Duration::from_secs(30), "{delay:?}");
    }

    varve.cluster(&["set-replication", "4"]).expect("accept four replicas");
    cluster.settle();
    let nodes = status(varve).expect("get the cluster status").nodes;
    assert_eq!(nodes.iter().map(|node| node.partitions.len()).collect::<Vec<_>>(), [4; 4]);
    assert_sample_count(varve, 1);
}

#[test]
fn two_replicas_survive_the_loss_of_a_disk() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut cluster = named_nodes(dir.path(), "cluster: {partitions: 4}", &["a", "b"]).started();
    write(&cluster.all[0], 0);
    lose_disk(&mut cluster.all[0]);
    let survivor = &cluster.all[1];
    wait_for("the node is forgotten", TIMEOUT, || survivor.cluster(&["forget", "a", "--yes"]).ok());
    write(survivor, 1);
    assert_sample_count(survivor, 2);
    assert_eq!(warning_at(survivor, 60), "");
    wait_for_status(survivor, "fewer than 2 replicas");
}

/// Starts all nodes with empty disks and recovers the cluster with one command.
fn recover_onto_empty_disks(cluster: &mut Cluster) {
    cluster.all.iter_mut().for_each(lose_disk);
    cluster.all.iter_mut().for_each(Varve::launch);
    let varve = &cluster.all[0];
    wait_for("recover asks for confirmation", TIMEOUT, || {
        varve.cluster(&["recover"]).err().filter(|error| error.contains("add --yes"))
    });
    varve.cluster(&["recover", "--yes"]).expect("recover the cluster");
    cluster.all.iter_mut().for_each(Varve::wait_until_ready);
}

#[test]
fn recovery_after_a_clean_shutdown_records_no_loss() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "cluster: {partitions: 4}";
    let mut cluster = named_nodes(dir.path(), config, &["a", "b", "c"]).started();
    write(&cluster.all[0], 0);
    cluster.all[0].ship();
    let assert_backup_succeeds = || {
        let args = ["backup", "backup", "--ship", "--keep-last=1", "--bucket-url=./bucket"];
        let output = Command::new(BINARY).args(args).current_dir(dir.path()).output();
        let output = output.expect("run varve");
        let is_pruned = String::from_utf8_lossy(&output.stdout).contains("kept 1 snapshots");
        assert!(output.status.success() && is_pruned, "{output:?}");
    };
    assert_backup_succeeds();
    wait_for_unshipped(&cluster.all[0], false);
    cluster.all.iter_mut().for_each(Varve::terminate);
    recover_onto_empty_disks(&mut cluster);
    cluster.settle();
    assert_sample_count(&cluster.all[1], 1);
    assert_eq!(warning_at(&cluster.all[1], 60), "");
    assert_backup_succeeds();
}

#[test]
fn recovery_after_a_crash_records_a_bounded_loss() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "{cluster: {partitions: 4}, ingester: {ship_check_interval: 1h}}";
    let mut cluster = named_nodes(dir.path(), config, &["a", "b", "c"]).started();
    write(&cluster.all[0], 0);
    wait_for_unshipped(&cluster.all[0], true);
    recover_onto_empty_disks(&mut cluster);
    let monitor = Monitor::optional(dir.path(), &cluster.all);
    let varve = &cluster.all[1];
    assert!(warning_at(varve, 60).starts_with("samples from 2023-11-14"));
    assert_eq!(warning_at(varve, -86_400), "", "no sample of the previous day was unshipped");
    if let Some(monitor) = &monitor {
        wait_for("the alert fires", TIMEOUT, || monitor.active_alerts().remove("VarveDataLoss"));
    }

    wait_for_status(varve, "varve cluster acknowledge-loss ");
    let time = (T0 / 1000 + 60).to_string();
    let query = |tenant: &str| {
        let params = [("query", "nodes"), ("time", &*time)];
        Client::new(tenant, TIMEOUT).get(&varve.url("/api/v1/query"), &params)
    };
    assert!(tenants().any(|tenant| query(&tenant).status == 422));
    // One command acknowledges all losses that a query has met.
    for tenant in tenants() {
        if let Some(command) = query(&tenant).body.split('`').nth(1) {
            let arguments: Vec<_> = command.split(' ').skip(2).collect();
            varve.cluster(&arguments).expect("acknowledge the loss");
            wait_for("the query succeeds", TIMEOUT, || {
                (query(&tenant).status == 200).then_some(())
            });
        }
    }
    wait_for_status(varve, "notice: acknowledged at ");
    cluster.settle();
    assert_eq!(warning_at(varve, 60), "");
}
