//! Chaos test with five ingesters, each on its own simulated machine. Ingesters are killed or paused,
//! and lose network links, sometimes in only one direction. Their disks become slow, hang or fill
//! up. Meanwhile, one ingester is drained, gets an empty disk, is restored from a backup, or has
//! bits flipped in its files.
//!
//! Requests of the [`crate::workload`] may fail, but no query result may be wrong and no acknowledged
//! sample may be lost. The test runs for five minutes by default. `make chaos` repeats it for
//! an hour.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use varve_tests::files::copy_dir;
use varve_tests::network::Network;
use varve_tests::process::wait_for;
use varve_tests::report::report;
use varve_tests::seed::seed;
use varve_tests::tmpfs::Tmpfs;
use varve_tests::varve::status;

use crate::cluster::Cluster;
use crate::random_kills::random_delay;
use crate::unhealthy_nodes::{flip_bit, sealed_files};
use crate::workload::{CONFIG, Workload};

const INGESTERS: usize = 5;
/// The index of the ingester that is restored from a backup. It is never drained or replaced.
const BACKED_UP: usize = INGESTERS - 1;
const QUERIER: usize = INGESTERS + 2;
/// The number of kinds of rounds.
const ROUND_KINDS: usize = 5;
/// The number of faults that each round injects before the cluster recovers.
const FAULTS_PER_ROUND: usize = 14;
const WAIT_TIMEOUT: Duration = Duration::from_secs(180);

/// The state of an ingester process.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Running,
    Paused,
    Killed,
}

/// A cluster with its disks and network.
struct Environment {
    cluster: Cluster,
    states: [State; INGESTERS],
    disks: Vec<Tmpfs>,
    network: Network,
    random: StdRng,
}

/// Returns how long new rounds are started: `VARVE_CHAOS_SECONDS`, or five minutes by default.
/// One round of each kind always runs.
#[expect(clippy::disallowed_methods, reason = "tests are configured through the environment")]
fn duration() -> Duration {
    let seconds = std::env::var("VARVE_CHAOS_SECONDS");
    Duration::from_secs(seconds.map_or(300, |s| s.parse().expect("parse VARVE_CHAOS_SECONDS")))
}

#[test]
#[ignore = "long tier"]
fn random_faults_lose_no_acknowledged_sample() {
    let seed = seed("chaos");
    let dir = tempfile::tempdir().expect("create a directory");
    let config = format!("cluster: {{partitions: 8}}{CONFIG}");
    let Some(mut environment) =
        Environment::new(Cluster::with_split_roles(dir.path(), &config, INGESTERS), seed)
    else {
        return;
    };
    let (workload, threads) = Workload::start(environment.cluster.urls(), seed);
    let backup = dir.path().join("backup");
    workload.wait_for_progress(&threads);
    environment.back_up(&backup);
    let started_at = Instant::now();
    for round in (0..).take_while(|round| *round < ROUND_KINDS || started_at.elapsed() < duration())
    {
        workload.wait_for_progress(&threads);
        let index = environment.random.random_range(0..BACKED_UP);
        let leaving_node = match round % ROUND_KINDS {
            0 => None,
            1 => Some(environment.cluster.drain(index)),
            2 => Some(environment.lose_disk(index)),
            3 => {
                environment.restore(&backup);
                None
            }
            _ => {
                environment.flip_bits(index);
                None
            }
        };
        for _ in 0..FAULTS_PER_ROUND {
            environment.inject_fault();
            thread::sleep(random_delay(&mut environment.random, 0..2500));
            workload.assert_running(&threads);
        }
        report(format!("round {round} finished"));
        environment.recover(leaving_node);
    }
    workload.wait_for_progress(&threads);
    workload.finish(threads);
    workload.compare("after the last round");
    environment.recover(None);
    environment.cluster.ship();
    workload.compare("shipped");
    for varve in &mut environment.cluster.all {
        let log = std::fs::read_to_string(varve.process().log()).expect("read the process log");
        assert!(!log.contains("a replica differs"), "{log}");
    }
}

impl Environment {
    fn new(cluster: Cluster, seed: u64) -> Option<Self> {
        let network = Network::new(cluster.all.len())?;
        let disks = cluster.all[..INGESTERS].iter().map(|v| Tmpfs::mount(&v.data_dir(), 128));
        let disks = disks.collect::<Option<_>>()?;
        let (states, random) = ([State::Running; INGESTERS], StdRng::seed_from_u64(seed));
        Some(Self {
            cluster: cluster.on(&network).with_failpoint_files().started(),
            states,
            disks,
            network,
            random,
        })
    }

    /// Injects or repairs one random fault.
    fn inject_fault(&mut self) {
        let Self { cluster, states, disks, network, random } = self;
        let (index, machines) = (random.random_range(0..INGESTERS), cluster.all.len());
        let is_running =
            states[index] == State::Running && !cluster.all[index].process().has_exited();
        match random.random_range(0..13) {
            0 | 1 if is_running => {
                cluster.all[index].kill();
                states[index] = State::Killed;
            }
            2 if is_running => {
                cluster.all[index].process().signal("STOP");
                states[index] = State::Paused;
            }
            3 => network.heal(),
            // Block one ingester's outgoing traffic, its incoming traffic, or both.
            4 => {
                let (sends, receives) =
                    [(false, true), (true, false), (false, false)][random.random_range(0..3)];
                for other in (0..machines).filter(|other| *other != index) {
                    if !sends {
                        network.drop_packets(index, other);
                    }
                    if !receives {
                        network.drop_packets(other, index);
                    }
                }
            }
            5 => {
                let links = (0..machines).flat_map(|from| (0..machines).map(move |to| (from, to)));
                let broken = links.filter(|(from, to)| from != to && random.random_bool(0.15));
                broken.for_each(|(from, to)| network.drop_packets(from, to));
            }
            6 => disks[index].fill(),
            // Pause the querier, so that its cluster table may become stale.
            7 => {
                cluster.all[QUERIER].process().signal("STOP");
                thread::sleep(random_delay(random, 0..3000));
                cluster.all[QUERIER].process().signal("CONT");
            }
            8 => cluster.all[index].set_failpoints("log.sync=sleep(600)"),
            9 => cluster.all[index].set_failpoints("log.sync=pause"),
            _ => self.revive(index),
        }
    }

    /// Repairs an ingester's disk and restarts or resumes the process. An ingester that has
    /// left the cluster joins as a new node.
    fn revive(&mut self, index: usize) {
        self.disks[index].unfill();
        let ingester = &mut self.cluster.all[index];
        ingester.set_failpoints("log.sync=off");
        let state = std::mem::replace(&mut self.states[index], State::Running);
        if state == State::Killed || ingester.process().has_exited() {
            ingester.allow_rejoin();
            ingester.launch();
        } else if state == State::Paused {
            ingester.process().signal("CONT");
        }
    }

    /// Restarts an ingester with an empty disk, so that it replaces its previous node. Returns that
    /// node's number.
    fn lose_disk(&mut self, index: usize) -> u64 {
        let all = &mut self.cluster.all;
        let node = status(&all[index]).expect("get the cluster status").node;
        all[index].kill();
        self.disks[index].wipe();
        all[index].launch();
        node
    }

    /// Flips one bit in each of an ingester's sealed chunk files.
    fn flip_bits(&mut self, index: usize) {
        for path in sealed_files(&self.cluster.all[index], "chunks") {
            let size = std::fs::metadata(&path).map_or(0, |metadata| metadata.len());
            flip_bit(&path, self.random.random_range(0..=size));
        }
    }

    fn back_up(&mut self, backup: &Path) {
        let ingester = &mut self.cluster.all[BACKED_UP];
        ingester.kill();
        copy_dir(&ingester.data_dir(), backup);
        ingester.start();
    }

    fn restore(&mut self, backup: &Path) {
        let ingester = &mut self.cluster.all[BACKED_UP];
        ingester.kill();
        self.disks[BACKED_UP].wipe();
        copy_dir(backup, &ingester.data_dir());
        ingester.start();
    }

    /// Repairs all faults, and waits until the leaving node, if any, has been replaced.
    fn recover(&mut self, leaving_node: Option<u64>) {
        self.network.heal();
        wait_for("all processes are nodes and up", WAIT_TIMEOUT, || {
            (0..INGESTERS).for_each(|index| self.revive(index));
            let nodes = status(&self.cluster.all[QUERIER])?.nodes;
            let staying = nodes.iter().filter(|node| node.up && Some(node.node) != leaving_node);
            (staying.count() == self.cluster.all.len()).then_some(())
        });
        // Act like the operator that a quarantine calls for.
        self.cluster.settle_while(|| {
            for ingester in &self.cluster.all[..INGESTERS] {
                let _ = std::fs::remove_dir_all(ingester.data_dir().join("ingester/quarantine"));
            }
        });
    }
}
