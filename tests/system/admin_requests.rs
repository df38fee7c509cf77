//! Tests manual shipping and series deletion while ingesters are down.

use std::time::{Duration, Instant};

use varve_tests::client::Client;
use varve_tests::http;
use varve_tests::process::wait_for;

use crate::cluster::Cluster;
use crate::tenants::{SERIES, TIMEOUT, count, tenants, write};

#[test]
fn shipping_and_deletion_need_only_a_majority_of_replicas() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "{cluster: {partitions: 4}, server: {admin_api: true}}";
    let mut cluster = Cluster::of_three(dir.path(), config).started();
    write(&cluster.all[0], 0);
    cluster.all[2].kill();
    wait_for("shipping succeeds", TIMEOUT, || {
        (cluster.all[0].try_ship().status == 200).then_some(())
    });
    for tenant in tenants() {
        assert!(dir.path().join("bucket").join(&tenant).join("blocks").exists(), "{tenant}");
    }

    write(&cluster.all[0], 1);
    let tenant = tenants().next().expect("a tenant");
    let url = cluster.all[0].url("/api/v1/admin/tsdb/delete_series");
    wait_for("the deletion succeeds", TIMEOUT, || {
        let response = Client::new(&tenant, TIMEOUT).post_form(&url, &[("match[]", "{id='0'}")]);
        (response.status == 204).then_some(())
    });
    // The ingester that has missed the deletion does not return the deleted samples.
    cluster.all[2].start();
    for varve in &cluster.all {
        let found = wait_for("the query succeeds", TIMEOUT, || count(varve, &tenant));
        assert_eq!(found, 2 * (SERIES - 1));
    }

    cluster.all[1].kill();
    cluster.all[2].kill();
    assert_eq!(cluster.all[0].try_ship().status, 503);
}

#[test]
fn deletion_does_not_wait_for_a_hanging_follower() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "{cluster: {partitions: 4}, server: {admin_api: true}}";
    let mut cluster = Cluster::of_three(dir.path(), config).started();
    write(&cluster.all[0], 0);
    cluster.all[2].process().signal("STOP");
    let tenant = tenants().next().expect("a tenant");
    let url = cluster.all[0].url("/api/v1/admin/tsdb/delete_series");
    // A deletion makes two calls, and a call to a hanging node takes at least 15 s to fail.
    wait_for("a deletion succeeds without a timeout", 2 * TIMEOUT, || {
        write(&cluster.all[0], 1);
        let started_at = Instant::now();
        let response = Client::new(&tenant, TIMEOUT).post_form(&url, &[("match[]", "{id='0'}")]);
        (response.status == 204 && started_at.elapsed() < Duration::from_secs(12)).then_some(())
    });
    let found = wait_for("the query succeeds", TIMEOUT, || count(&cluster.all[0], &tenant));
    assert_eq!(found, 2 * (SERIES - 1));
}

#[test]
fn shipping_survives_leader_changes_on_a_majority_of_nodes() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "{cluster: {partitions: 4}, server: {admin_api: true}}";
    let mut cluster = Cluster::of_three(dir.path(), config).with_failpoint_files().started();
    write(&cluster.all[0], 0);
    cluster.all.iter().for_each(|varve| varve.set_failpoints("ship.during-build=pause"));
    let url = cluster.all[0].url("/api/v1/admin/ship");
    let request = std::thread::spawn(move || http::post(&url, &[]));
    std::thread::sleep(Duration::from_secs(1));
    for node in 1..3 {
        // The write succeeds after the other nodes have taken over the partitions.
        cluster.all[node].process().signal("STOP");
        write(&cluster.all[0], node as i64);
        cluster.all[node].set_failpoints("ship.during-build=off");
        cluster.all[node].process().signal("CONT");
    }
    cluster.all[0].set_failpoints("ship.during-build=off");
    let response = request.join().expect("send the request");
    assert_eq!(response.status, 200, "{}", response.body);
    for tenant in tenants() {
        assert!(dir.path().join("bucket").join(&tenant).join("blocks").exists(), "{tenant}");
    }
}
