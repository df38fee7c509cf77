//! Tests partition moves while ingesters join and leave under concurrent writes and queries
//! ([`crate::workload`]). No acknowledged sample may be lost, and every query result must be complete.

use std::path::Path;
use std::thread;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use varve_tests::process::wait_for;
use varve_tests::seed::seed;
use varve_tests::varve::status;

use crate::cluster::{A, B, Cluster};
use crate::random_kills::random_delay;
use crate::workload::{CONFIG, Workload};

/// Builds a cluster whose ingesters ship slowly, so that queries overlap with partition moves.
fn cluster(dir: &Path, replication_factor: u32) -> Cluster {
    let config =
        format!("cluster: {{partitions: 4, replication_factor: {replication_factor}}}{CONFIG}");
    let mut cluster = Cluster::with_split_roles(dir, &config, 2);
    for ingester in &mut cluster.all[..=B] {
        ingester.set_env("VARVE_FAILPOINTS", "ship.before-build=sleep(200)");
    }
    cluster
}

#[test]
fn ingesters_join_and_leave_without_data_loss() {
    let seed = seed("ingesters_join_and_leave_without_data_loss");
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut cluster = cluster(dir.path(), 1);
    for index in (0..cluster.all.len()).filter(|index| *index != B) {
        cluster.all[index].start();
    }
    let (workload, threads) = Workload::start(cluster.urls(), seed);
    workload.wait_for_progress(&threads);
    cluster.all[B].start();
    cluster.settle();
    for drained in [A, B] {
        workload.wait_for_progress(&threads);
        let number = cluster.drain(drained);
        workload.wait_for_progress(&threads);
        // The process exits once no other node needs its data.
        cluster.all[drained].wait_for_exit();
        workload.wait_for_progress(&threads);
        // A restart, such as by a supervisor, does not undo the drain.
        cluster.all[drained].launch();
        let process = cluster.all[drained].process();
        wait_for("the start fails", Duration::from_secs(60), || process.has_exited().then_some(()));
        assert!(process.output().contains("was drained"), "{}", process.output());
        cluster.all[drained].allow_rejoin();
        cluster.all[drained].start();
        cluster.settle();
        let node = status(&cluster.all[drained]).expect("get the cluster status").node;
        assert!(node > number, "new node number {node} is not greater than {number}");
    }
    workload.wait_for_progress(&threads);
    workload.finish(threads);
    workload.compare("moved");
    cluster.ship();
    workload.compare("shipped");
}

#[test]
#[ignore = "long tier"]
fn partition_move_survives_crash_of_either_ingester() {
    let seed = seed("partition_move_survives_crash_of_either_ingester");
    let mut random = StdRng::seed_from_u64(seed);
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut cluster = cluster(dir.path(), random.random_range(1..=2)).started();
    let (workload, threads) = Workload::start(cluster.urls(), seed);
    // The ingester `drained` leaves the cluster and then rejoins. Each step moves partitions, and
    // the ingester `victim` is killed during both steps.
    for (drained, victim) in [(A, A), (B, A)] {
        workload.wait_for_progress(&threads);
        cluster.drain(drained);
        thread::sleep(random_delay(&mut random, 0..4000));
        cluster.all[victim].kill();
        workload.assert_running(&threads);
        cluster.all[victim].launch();
        cluster.all[drained].wait_for_exit();
        workload.wait_for_progress(&threads);
        cluster.all[drained].allow_rejoin();
        cluster.all[drained].start();
        thread::sleep(random_delay(&mut random, 0..4000));
        cluster.all[victim].kill();
        workload.assert_running(&threads);
        cluster.all[victim].start();
        cluster.settle();
    }
    workload.wait_for_progress(&threads);
    workload.finish(threads);
    workload.compare("moved");
    cluster.ship();
    workload.compare("shipped");
}
