//! Tests partitions with three replicas under concurrent writes and queries ([`crate::workload`]). Any
//! one replica may crash, pause or lose its disk. Writes and queries must continue, and no
//! acknowledged sample may be lost.

use std::path::Path;
use std::thread;
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::StdRng;
use varve_tests::process::wait_for;
use varve_tests::seed::seed;
use varve_tests::varve::{Varve, status};

use crate::cluster::Cluster;
use crate::random_kills::random_delay;
use crate::workload::{CONFIG, Workload};

#[test]
fn cluster_tolerates_failure_of_any_ingester() {
    let seed = seed("cluster_tolerates_failure_of_any_ingester");
    let mut random = StdRng::seed_from_u64(seed);
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = format!("cluster: {{partitions: 4}}{CONFIG}");
    let mut cluster = Cluster::with_split_roles(dir.path(), &config, 3).started();
    let (workload, threads) = Workload::start(cluster.urls(), seed);
    for round in 0..9 {
        workload.wait_for_progress(&threads);
        thread::sleep(random_delay(&mut random, 0..1500));
        let victim = &mut cluster.all[round % 3];
        if round < 6 {
            victim.kill();
            workload.wait_for_progress(&threads);
            victim.start();
        } else {
            victim.process().signal("STOP");
            workload.wait_for_progress(&threads);
            victim.process().signal("CONT");
        }
    }
    // Kill all ingesters at once.
    workload.wait_for_progress(&threads);
    cluster.all[..3].iter_mut().for_each(Varve::kill);
    workload.assert_running(&threads);
    cluster.all[..3].iter_mut().for_each(Varve::launch);
    workload.wait_for_progress(&threads);
    workload.finish(threads);
    workload.compare("after the last start");
    cluster.ship();
    workload.compare("shipped");
}

#[test]
fn lost_disk_loses_no_samples() {
    let seed = seed("lost_disk_loses_no_samples");
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = format!("cluster: {{partitions: 4}}{CONFIG}");
    let mut cluster = Cluster::with_split_roles(dir.path(), &config, 3).started();
    let (workload, threads) = Workload::start(cluster.urls(), seed);
    for victim in 0..2 {
        workload.wait_for_progress(&threads);
        let ingester = &mut cluster.all[victim];
        ingester.kill();
        std::fs::remove_dir_all(ingester.data_dir()).expect("delete the data directory");
        workload.wait_for_progress(&threads);
        // The process joins as a new node and replaces the old one.
        ingester.start();
        workload.wait_for_progress(&threads);
        cluster.settle();
    }
    workload.finish(threads);
    workload.compare("after replacing disks");
    cluster.ship();
    workload.compare("shipped");
}

#[test]
#[ignore = "long tier"]
fn process_exits_when_its_data_dir_is_deleted() {
    let seed = seed("process_exits_when_its_data_dir_is_deleted");
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = format!("cluster: {{partitions: 4}}{CONFIG}");
    let mut cluster = Cluster::with_split_roles(dir.path(), &config, 3).started();
    let (workload, threads) = Workload::start(cluster.urls(), seed);
    workload.wait_for_progress(&threads);
    // First the controller, then another node. In both cases, the remaining nodes learn why it
    // stopped.
    for victim in 0..2 {
        let number = status(&cluster.all[victim]).expect("get the cluster status").node;
        delete_dir(&cluster.all[victim].data_dir());
        cluster.all[victim].wait_for_exit();
        let output = wait_for("another node reports the cause", Duration::from_secs(60), || {
            let output = cluster.all[2].cluster(&["status"]).ok()?;
            output.contains(&format!("! node {number} (")).then_some(output)
        });
        assert!(output.contains("has stopped: ") && output.contains("deleted"), "{output}");
        assert!(output.contains(&format!("varve cluster forget {number}")), "{output}");
        workload.wait_for_progress(&threads);
        cluster.all[victim].start();
        cluster.settle();
    }
    workload.finish(threads);
    workload.compare("after replacing data directories");
}

/// Deletes a directory, retrying because a running process may be creating files in it.
pub(crate) fn delete_dir(dir: &Path) {
    let deleted = || match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => None,
        _ => Some(()),
    };
    wait_for("the directory is deleted", Duration::from_secs(10), deleted);
}
