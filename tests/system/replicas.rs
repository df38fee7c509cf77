//! Three replicas of each partition, of which any one may die, stand still or lose its
//! disk, under writers and readers ([`crate::fleet`]): both go on without it, and lose
//! nothing that was acknowledged.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use rand::SeedableRng;
use rand::rngs::StdRng;
use varve_tests::process::wait_for;
use varve_tests::seed::seed;
use varve_tests::varve::{Varve, status};

use crate::BINARY;
use crate::cluster::Cluster;
use crate::fleet::{CONFIG, Fleet};
use crate::kills::millis;

#[test]
fn any_ingester_may_be_away() {
    let seed = seed("any_ingester_may_be_away");
    let mut random = StdRng::seed_from_u64(seed);
    let dir = tempfile::tempdir().expect("make a folder");
    let config = format!("cluster: {{partitions: 4}}{CONFIG}");
    let mut cluster = Cluster::of_roles(dir.path(), &config, 3).started();
    let (fleet, threads) = Fleet::start(cluster.urls(), seed);
    for round in 0..9 {
        fleet.goes_on(&threads);
        thread::sleep(millis(&mut random, 0..1500));
        let victim = &mut cluster.all[round % 3];
        if round < 6 {
            victim.kill();
            fleet.goes_on(&threads);
            victim.start();
        } else {
            victim.process().signal("STOP");
            fleet.goes_on(&threads);
            victim.process().signal("CONT");
        }
    }
    // All at once.
    fleet.goes_on(&threads);
    cluster.all[..3].iter_mut().for_each(Varve::kill);
    fleet.must_run(&threads);
    cluster.all[..3].iter_mut().for_each(Varve::launch);
    fleet.goes_on(&threads);
    fleet.finish(threads);
    fleet.compare("after the last start");
    cluster.ship();
    fleet.compare("shipped");
}

/// As in an upgrade, and in one when `VARVE_UPGRADE_FROM` names the binary of an earlier
/// build (`make upgrade`).
#[test]
fn processes_restart_one_after_the_other() {
    let seed = seed("processes_restart_one_after_the_other");
    let dir = tempfile::tempdir().expect("make a folder");
    let config = format!("cluster: {{partitions: 4}}{CONFIG}");
    let mut cluster = Cluster::of_roles(dir.path(), &config, 3);
    if let Some(earlier) = std::env::var_os("VARVE_UPGRADE_FROM") {
        cluster.all.iter_mut().for_each(|varve| varve.set_binary(Path::new(&earlier)));
    }
    let mut cluster = cluster.started();
    let (fleet, threads) = Fleet::start(cluster.urls(), seed);
    for place in 0..cluster.all.len() {
        fleet.goes_on(&threads);
        let begun = Instant::now();
        cluster.all[place].terminate();
        let took = begun.elapsed();
        assert!(took < Duration::from_secs(30), "it took {took:?} to stop");
        cluster.all[place].set_binary(Path::new(BINARY));
        if place < 3 {
            fleet.goes_on(&threads);
        }
        cluster.all[place].start();
    }
    fleet.finish(threads);
    fleet.compare("after all restarts");
    cluster.ship();
    fleet.compare("shipped");
}

#[test]
fn a_lost_disk_loses_nothing() {
    let seed = seed("a_lost_disk_loses_nothing");
    let dir = tempfile::tempdir().expect("make a folder");
    let config = format!("cluster: {{partitions: 4}}{CONFIG}");
    let mut cluster = Cluster::of_roles(dir.path(), &config, 3).started();
    let (fleet, threads) = Fleet::start(cluster.urls(), seed);
    for victim in 0..2 {
        fleet.goes_on(&threads);
        let number = status(&cluster.all[victim]).expect("it answers").node;
        let ingester = &mut cluster.all[victim];
        ingester.kill();
        std::fs::remove_dir_all(ingester.data_dir()).expect("lose the data folder");
        fleet.goes_on(&threads);
        // It comes back as another node, and the last one is given up.
        ingester.start();
        let give_up = || {
            let forget = ["forget", &number.to_string(), "--yes"];
            cluster.all[4].cluster(&forget).ok()
        };
        let told = wait_for("it is given up", Duration::from_secs(60), give_up);
        assert!(told.contains("nothing is lost"), "{told}");
        fleet.goes_on(&threads);
        cluster.settle();
    }
    fleet.finish(threads);
    fleet.compare("with other disks");
    cluster.ship();
    fleet.compare("shipped");
}

#[test]
fn a_deleted_data_folder_ends_its_process() {
    let seed = seed("a_deleted_data_folder_ends_its_process");
    let dir = tempfile::tempdir().expect("make a folder");
    let config = format!("cluster: {{partitions: 4}}{CONFIG}");
    let mut cluster = Cluster::of_roles(dir.path(), &config, 3).started();
    let (fleet, threads) = Fleet::start(cluster.urls(), seed);
    fleet.goes_on(&threads);
    // The controller, then one that is none: others know in both cases.
    for victim in 0..2 {
        let number = status(&cluster.all[victim]).expect("it answers").node;
        delete_folder(&cluster.all[victim].data_dir());
        cluster.all[victim].wait_for_end();
        let told = wait_for("others tell why", Duration::from_secs(60), || {
            let told = cluster.all[2].cluster(&["status"]).ok()?;
            told.contains(&format!("node {number} at")).then_some(told)
        });
        assert!(told.contains("has stopped: ") && told.contains("deleted"), "{told}");
        assert!(told.contains(&format!("varve cluster forget {number}")), "{told}");
        fleet.goes_on(&threads);
        cluster.all[victim].start();
        let forget = ["forget", &number.to_string(), "--yes"];
        let give_up = || cluster.all[2].cluster(&forget).ok();
        wait_for("it is given up", Duration::from_secs(60), give_up);
        cluster.settle();
    }
    fleet.finish(threads);
    fleet.compare("with other folders");
}

/// Deletes a folder under a process that makes files in it.
pub(crate) fn delete_folder(dir: &Path) {
    let deleted = || match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => None,
        _ => Some(()),
    };
    wait_for("the folder is deleted", Duration::from_secs(10), deleted);
}
