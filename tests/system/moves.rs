//! Ingesters that join and leave, and the partitions that move with them, under
//! writers and readers ([`crate::fleet`]): nothing acknowledged is lost, and no
//! answer lacks anything.

use std::path::Path;
use std::thread;

use rand::SeedableRng;
use rand::rngs::StdRng;
use varve_tests::seed::seed;
use varve_tests::varve::status;

use crate::cluster::{A, B, Cluster};
use crate::fleet::{CONFIG, Fleet};
use crate::kills::millis;

/// Ingesters take their time to ship what is taken away, so that queries meet that.
fn cluster(dir: &Path) -> Cluster {
    let config = format!("cluster: {{partitions: 4}}{CONFIG}");
    let mut cluster = Cluster::of_roles(dir, &config, 2);
    for ingester in &mut cluster.all[..=B] {
        ingester.set_env("VARVE_FAILPOINTS", "ship.before-build=sleep(200)");
    }
    cluster
}

#[test]
fn ingesters_join_and_leave_under_writes_and_queries() {
    let seed = seed("ingesters_join_and_leave_under_writes_and_queries");
    let dir = tempfile::tempdir().expect("make a folder");
    let mut cluster = cluster(dir.path());
    for at in (0..cluster.all.len()).filter(|at| *at != B) {
        cluster.all[at].start();
    }
    let (fleet, threads) = Fleet::start(cluster.urls(), seed);
    fleet.goes_on(&threads);
    cluster.all[B].start();
    cluster.settle();
    for leaver in [A, B] {
        fleet.goes_on(&threads);
        let number = cluster.drain(leaver);
        fleet.goes_on(&threads);
        // Its process ends when nobody needs it any more.
        cluster.all[leaver].wait_for_end();
        fleet.goes_on(&threads);
        // In the same folder it is a new node.
        cluster.all[leaver].start();
        cluster.settle();
        let node = status(&cluster.all[leaver]).expect("it answers").node;
        assert!(node > number, "node {node} after {number}");
    }
    fleet.goes_on(&threads);
    fleet.finish(threads);
    fleet.compare("moved");
    cluster.ship();
    fleet.compare("shipped");
}

#[test]
fn moves_survive_the_death_of_either_host() {
    let seed = seed("moves_survive_the_death_of_either_host");
    let mut random = StdRng::seed_from_u64(seed);
    let dir = tempfile::tempdir().expect("make a folder");
    let mut cluster = cluster(dir.path()).started();
    let (fleet, threads) = Fleet::start(cluster.urls(), seed);
    // Who leaves and comes back, and who dies meanwhile.
    for (leaver, victim) in [(A, A), (B, A)] {
        fleet.goes_on(&threads);
        cluster.drain(leaver);
        thread::sleep(millis(&mut random, 0..4000));
        cluster.all[victim].kill();
        fleet.must_run(&threads);
        cluster.all[victim].launch();
        cluster.all[leaver].wait_for_end();
        fleet.goes_on(&threads);
        cluster.all[leaver].start();
        thread::sleep(millis(&mut random, 0..4000));
        cluster.all[victim].kill();
        fleet.must_run(&threads);
        cluster.all[victim].start();
        cluster.settle();
    }
    fleet.goes_on(&threads);
    fleet.finish(threads);
    fleet.compare("moved");
    cluster.ship();
    fleet.compare("shipped");
}
