//! Sends `kill -9` at random times while the [`crate::workload`] runs, and checks that no
//! acknowledged sample is lost.
//!
//! Background work runs continuously, so that the kills interrupt it: writing samples to local
//! files, uploading blocks and garbage collection. Failpoints prolong some of these steps.
//!
//! A seed determines the timing of the kills. To replay a run, set `VARVE_SEED` to the printed
//! seed.

use std::thread;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use varve_tests::seed::seed;
use varve_tests::varve::Varve;

use crate::BINARY;
use crate::cluster::Cluster;
use crate::workload::{CONFIG, Urls, Workload};

/// Failpoints at which a round may inject delays.
const FAILPOINTS: [&str; 11] = [
    "seal.before-manifest",
    "seal.after-manifest",
    "seal.before-purge",
    "ship.before-build",
    "ship.after-upload-some",
    "ship.before-commit",
    "catalog.before-manifest",
    "catalog.after-manifest",
    "ship.after-commit",
    "ship.before-shipped",
    "query.between-pin-and-heads",
];

/// Returns a random duration from a range of milliseconds.
pub(crate) fn random_delay(random: &mut StdRng, range: std::ops::Range<u64>) -> Duration {
    Duration::from_millis(random.random_range(range))
}

/// Returns a `VARVE_FAILPOINTS` value that injects delays at up to three random failpoints.
fn random_failpoints(random: &mut StdRng) -> String {
    let count = random.random_range(0..4);
    let delays: Vec<String> = (0..count)
        .map(|_| {
            let failpoint = FAILPOINTS[random.random_range(0..FAILPOINTS.len())];
            let (percent, ms) = (random.random_range(5..60), random.random_range(5..80));
            format!("{failpoint}={percent}%sleep({ms})")
        })
        .collect();
    delays.join(";")
}

#[test]
#[ignore = "long tier"]
fn killing_a_single_process_loses_no_acknowledged_sample() {
    const ROUNDS: usize = 50;
    let seed = seed("killing_a_single_process_loses_no_acknowledged_sample");
    let mut random = StdRng::seed_from_u64(seed);
    let dir = tempfile::tempdir().expect("create a directory");
    let config = format!("cluster: {{partitions: 2}}{CONFIG}");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let urls = Urls {
        write: varve.write_url(),
        read: varve.url(""),
        ship: varve.url("/api/v1/admin/ship"),
    };
    let (workload, threads) = Workload::start(urls, seed);
    let mut ready = Vec::new();
    for round in 0..ROUNDS {
        // In every fifth round, kill the process without waiting for a successful write. In the
        // other rounds, wait until the process is under load.
        if round % 5 > 0 {
            workload.wait_for_progress(&threads);
        }
        thread::sleep(random_delay(&mut random, 200..1300));
        varve.process().assert_running();
        varve.kill();
        workload.assert_running(&threads);
        if round == 0 {
            workload.wait_for_failures();
        }
        varve.set_env("VARVE_FAILPOINTS", &random_failpoints(&mut random));
        let started = Instant::now();
        varve.start();
        ready.push(started.elapsed());
    }
    workload.finish(threads);
    workload.report(ROUNDS, &mut ready);
    workload.compare("after the last restart");
    varve.set_env("VARVE_FAILPOINTS", "");
    varve.kill();
    varve.start();
    workload.compare("killed while idle");
    varve.ship();
    workload.compare("shipped");
    varve.terminate();
    varve.start();
    workload.compare("after a graceful restart");
}

#[test]
fn killing_cluster_processes_loses_no_acknowledged_sample() {
    const ROUNDS: usize = 14;
    let seed = seed("killing_cluster_processes_loses_no_acknowledged_sample");
    let mut random = StdRng::seed_from_u64(seed);
    let dir = tempfile::tempdir().expect("create a directory");
    let config = format!("cluster: {{partitions: 4}}{CONFIG}");
    let mut cluster = Cluster::with_split_roles(dir.path(), &config, 2).started();
    let (workload, threads) = Workload::start(cluster.urls(), seed);
    let mut ready = Vec::new();
    let processes = cluster.all.len();
    for round in 0..ROUNDS {
        workload.wait_for_progress(&threads);
        thread::sleep(random_delay(&mut random, 100..700));
        // Kill each process at least once.
        let victim = if round < processes { round } else { random.random_range(0..processes) };
        let victim = &mut cluster.all[victim];
        victim.process().assert_running();
        victim.kill();
        // The other processes keep running. In the first rounds, the outage exceeds the write
        // timeout.
        thread::sleep(if round < 3 {
            Duration::from_secs(1)
        } else {
            random_delay(&mut random, 0..500)
        });
        workload.assert_running(&threads);
        victim.set_env("VARVE_FAILPOINTS", &random_failpoints(&mut random));
        let started = Instant::now();
        victim.start();
        ready.push(started.elapsed());
    }
    workload.wait_for_progress(&threads);
    workload.finish(threads);
    workload.report(ROUNDS, &mut ready);
    cluster.all.iter_mut().for_each(|varve| varve.process().assert_running());
    workload.compare("after the last restart");
    cluster.ship();
    workload.compare("shipped");
}
