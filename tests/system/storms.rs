//! Five ingesters on machines of their own, to which everything happens at once: they die,
//! stand still, run out of disk, and do not reach each other or the others, sometimes in one
//! direction, while one of them is drained, replaced, or brought back from a backup.
//! Writers and readers ([`crate::fleet`]) are refused meanwhile, perhaps, but never told
//! anything wrong, and nothing that was acknowledged is lost. It goes on for five minutes,
//! `make storms` for an hour.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use varve_tests::network::Network;
use varve_tests::process::wait_for;
use varve_tests::report::report;
use varve_tests::seed::seed;
use varve_tests::tmpfs::Tmpfs;
use varve_tests::varve::status;

use crate::cluster::Cluster;
use crate::fleet::{CONFIG, Fleet};
use crate::kills::millis;
use crate::nodes::copy;

const INGESTERS: usize = 5;
/// The one of them that stays the node it is.
const BACKED_UP: usize = INGESTERS - 1;
const QUERIER: usize = INGESTERS + 2;
/// What happens before all are well again.
const STRIKES: usize = 14;
/// Storms begin for so long, and until each of the four kinds has come.
const LASTS: Duration = Duration::from_secs(300);
const SOON: Duration = Duration::from_secs(180);

/// What has happened to an ingester.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Runs,
    StandsStill,
    Dead,
}

/// A cluster, and what it stands on.
struct Site {
    cluster: Cluster,
    states: [State; INGESTERS],
    disks: Vec<Tmpfs>,
    network: Network,
    random: StdRng,
}

#[test]
fn storms_lose_nothing() {
    let seed = seed("storms_lose_nothing");
    let dir = tempfile::tempdir().expect("make a folder");
    let config = format!("cluster: {{partitions: 8}}{CONFIG}");
    let Some(mut site) = Site::new(Cluster::of_roles(dir.path(), &config, INGESTERS), seed) else {
        return;
    };
    let (fleet, threads) = Fleet::start(site.cluster.urls(), seed);
    let backup = dir.path().join("backup");
    fleet.goes_on(&threads);
    site.back_up(&backup);
    let begun = Instant::now();
    for storm in (0..).take_while(|storm| *storm < 4 || begun.elapsed() < LASTS) {
        fleet.goes_on(&threads);
        let at = site.random.random_range(0..BACKED_UP);
        let leaver = match storm % 4 {
            0 => None,
            1 => Some(site.cluster.drain(at)),
            2 => Some(site.lose_disk(at)),
            _ => {
                site.restore(&backup);
                None
            }
        };
        for _ in 0..STRIKES {
            site.strike();
            thread::sleep(millis(&mut site.random, 0..2500));
            fleet.must_run(&threads);
        }
        report(format!("storm {storm} is over"));
        site.recover(leaver);
    }
    fleet.goes_on(&threads);
    fleet.finish(threads);
    fleet.compare("after the last storm");
    site.cluster.settle();
    site.cluster.ship();
    fleet.compare("shipped");
    for varve in &mut site.cluster.all {
        let log = std::fs::read_to_string(varve.process().log()).expect("read its log");
        assert!(!log.contains("a replica differs"), "{log}");
    }
}

impl Site {
    fn new(cluster: Cluster, seed: u64) -> Option<Self> {
        let network = Network::new(cluster.all.len())?;
        let disks = cluster.all[..INGESTERS].iter().map(|v| Tmpfs::mount(&v.data_dir(), 128));
        let disks = disks.collect::<Option<_>>()?;
        let (states, random) = ([State::Runs; INGESTERS], StdRng::seed_from_u64(seed));
        Some(Self { cluster: cluster.on(&network).started(), states, disks, network, random })
    }

    /// Something happens.
    fn strike(&mut self) {
        let Self { cluster, states, disks, network, random } = self;
        let (at, machines) = (random.random_range(0..INGESTERS), cluster.all.len());
        let runs = states[at] == State::Runs && !cluster.all[at].process().ended();
        match random.random_range(0..10) {
            0 | 1 if runs => {
                cluster.all[at].kill();
                states[at] = State::Dead;
            }
            2 if runs => {
                cluster.all[at].process().signal("STOP");
                states[at] = State::StandsStill;
            }
            3 => network.heal(),
            // One reaches nobody, is not reached, or both.
            4 => {
                let (sends, hears) =
                    [(false, true), (true, false), (false, false)][random.random_range(0..3)];
                for other in (0..machines).filter(|other| *other != at) {
                    if !sends {
                        network.cut(at, other);
                    }
                    if !hears {
                        network.cut(other, at);
                    }
                }
            }
            5 => {
                let lines = (0..machines).flat_map(|from| (0..machines).map(move |to| (from, to)));
                let some = lines.filter(|(from, to)| from != to && random.random_bool(0.15));
                some.for_each(|(from, to)| network.cut(from, to));
            }
            6 => disks[at].fill(),
            // The querier sleeps while the table moves on.
            7 => {
                cluster.all[QUERIER].process().signal("STOP");
                thread::sleep(millis(random, 0..3000));
                cluster.all[QUERIER].process().signal("CONT");
            }
            _ => self.revive(at),
        }
    }

    /// An ingester runs again, and has room. One that has left joins as a new node.
    fn revive(&mut self, at: usize) {
        self.disks[at].relieve();
        let ingester = &mut self.cluster.all[at];
        let state = std::mem::replace(&mut self.states[at], State::Runs);
        if state == State::Dead || ingester.process().ended() {
            ingester.launch();
        } else if state == State::StandsStill {
            ingester.process().signal("CONT");
        }
    }

    /// An ingester starts with an empty disk, and is given up as the node that it was,
    /// whose number is returned.
    fn lose_disk(&mut self, at: usize) -> u64 {
        let all = &mut self.cluster.all;
        let node = status(&all[at]).expect("it answers").node;
        all[at].kill();
        self.disks[at].wipe();
        all[at].launch();
        let forget = || all[QUERIER].cluster(&["forget", &node.to_string(), "--yes"]).ok();
        wait_for("it is given up", SOON, forget);
        node
    }

    fn back_up(&mut self, backup: &Path) {
        let ingester = &mut self.cluster.all[BACKED_UP];
        ingester.kill();
        copy(&ingester.data_dir(), backup);
        ingester.start();
    }

    fn restore(&mut self, backup: &Path) {
        let ingester = &mut self.cluster.all[BACKED_UP];
        ingester.kill();
        self.disks[BACKED_UP].wipe();
        copy(&backup.join("."), &ingester.data_dir());
        ingester.start();
    }

    /// All are well again, and a node that leaves has been replaced.
    fn recover(&mut self, leaver: Option<u64>) {
        self.network.heal();
        wait_for("all are nodes", SOON, || {
            (0..INGESTERS).for_each(|at| self.revive(at));
            let nodes = status(&self.cluster.all[QUERIER])?.nodes;
            let staying = nodes.iter().filter(|node| node.answers && Some(node.node) != leaver);
            (staying.count() == self.cluster.all.len()).then_some(())
        });
        self.cluster.settle();
    }
}
