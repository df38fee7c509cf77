//! Random schedules of crashes, network faults and disk faults, with concurrent writers and a
//! reader. All replicas must apply the same entries, no acknowledged entry may be lost, and no read
//! may be stale.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use varve_disk::Crash;
use varve_wal::{EntryKind, PartitionLog};

use super::world::{ELECTION_TIMEOUT, Net, World, simulate};
use crate::Group;

const WRITERS: u64 = 3;
const FAULTS: usize = 30;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The state that the clients of a group share.
#[derive(Default)]
struct Clients {
    /// The acknowledged payloads by log index.
    acknowledged: Mutex<BTreeMap<u64, Bytes>>,
    reads: AtomicU64,
    stop: AtomicBool,
}

impl Clients {
    fn spawn(self: &Arc<Self>, world: &mut World) -> Vec<JoinHandle<()>> {
        let spawn = |client| {
            let (clients, net) = (Arc::clone(self), Arc::clone(&world.net));
            let random = StdRng::seed_from_u64(world.random.random());
            tokio::spawn(async move { clients.run(client, &net, random).await })
        };
        (0..=WRITERS).map(spawn).collect()
    }

    /// Sends requests to random replicas. Client 0 reads, and the other clients write.
    async fn run(&self, client: u64, net: &Net, mut random: StdRng) {
        for number in (0_u64..).take_while(|_| !self.stop.load(Ordering::SeqCst)) {
            sleep(Duration::from_millis(random.random_range(1..30))).await;
            let groups: Vec<Group> = net.groups.lock().values().cloned().collect();
            match (groups.choose(&mut random), client) {
                (Some(group), 0) => self.read(group).await,
                (Some(group), _) => _ = self.write(group, format!("{client}/{number}")).await,
                (None, _) => {}
            }
        }
    }

    /// Appends an entry, and returns its index if it was acknowledged.
    async fn write(&self, group: &Group, payload: String) -> Option<u64> {
        let payload = Bytes::from(payload);
        let append = group.append(EntryKind::Batches, payload.clone());
        let index = timeout(REQUEST_TIMEOUT, append).await.ok()?.ok()?.index;
        let other = self.acknowledged.lock().insert(index, payload);
        assert_eq!(other, None, "index {index} was acknowledged twice");
        Some(index)
    }

    async fn read(&self, group: &Group) {
        let before = self.acknowledged.lock().keys().next_back().copied().unwrap_or(0);
        if let Ok(Ok(index)) = timeout(REQUEST_TIMEOUT, group.read_barrier()).await {
            assert!(index >= before, "a read up to index {index} misses index {before}");
            self.reads.fetch_add(1, Ordering::SeqCst);
        }
    }
}

/// Injects or repairs one random fault.
async fn inject_fault(world: &mut World) {
    let members = world.members();
    let id = *members.choose(&mut world.random).expect("the group has members");
    let disk = world.machines[&id].disk.clone();
    match world.random.random_range(0..15) {
        0 | 1 => world.kill(id, Crash::Power).await,
        2 => world.kill(id, Crash::Process).await,
        3 | 4 => restart(world, id, ELECTION_TIMEOUT),
        // With a slow clock, a deposed leader still considers itself the leader for a while.
        5 => restart(world, id, 4 * ELECTION_TIMEOUT),
        6 => {
            let links = members.iter().flat_map(|from| members.iter().map(move |to| (*from, *to)));
            world.net.cut.lock().extend(links.filter(|_| world.random.random_bool(0.3)));
        }
        7 => world.net.cut.lock().clear(),
        8 => world.leader().into_iter().for_each(|(leader, _)| world.isolate(leader)),
        9 => {
            let lost = [0, 20, 200][world.random.random_range(0..3)];
            world.net.lost.store(lost, Ordering::Relaxed);
        }
        10 => {
            let millis = [20, 600, 3_600_000][world.random.random_range(0..3)];
            disk.set_sync_latency(Duration::from_millis(millis));
        }
        11 => disk.set_capacity(disk.used()),
        12 | 13 => repair_disks(world),
        _ => {
            if let Some(group) = world.group(id) {
                group.abdicate().await;
            }
        }
    }
}

fn restart(world: &mut World, id: u64, election_timeout: Duration) {
    world.machines[&id].disk.set_capacity(u64::MAX);
    world.start_with(id, election_timeout);
}

fn repair_disks(world: &World) {
    for machine in world.machines.values() {
        machine.disk.set_sync_latency(Duration::ZERO);
        machine.disk.set_capacity(u64::MAX);
    }
}

/// Repairs all faults, and waits until all replicas have applied a new entry.
async fn converge(world: &mut World, clients: &Clients) {
    world.net.cut.lock().clear();
    world.net.lost.store(0, Ordering::Relaxed);
    repair_disks(world);
    world.members().into_iter().for_each(|id| world.start(id));
    let converged = async {
        loop {
            sleep(Duration::from_millis(100)).await;
            let Some((_, leader)) = world.leader() else { continue };
            let Some(last) = clients.write(&leader, String::new()).await else { continue };
            sleep(2 * ELECTION_TIMEOUT).await;
            if world.machines.values().all(|machine| machine.applied.load(Ordering::SeqCst) >= last)
            {
                return;
            }
        }
    };
    timeout(Duration::from_secs(60), converged).await.expect("all replicas catch up");
}

/// Runs one schedule. Returns the numbers of acknowledged entries and of reads.
async fn run_schedule(mut world: World) -> (usize, u64) {
    let clients = Arc::<Clients>::default();
    let tasks = clients.spawn(&mut world);
    for _ in 0..FAULTS {
        sleep(Duration::from_millis(world.random.random_range(10..1500))).await;
        inject_fault(&mut world).await;
    }
    clients.stop.store(true, Ordering::SeqCst);
    for task in tasks {
        task.await.expect("the client's checks pass");
    }
    converge(&mut world, &clients).await;
    let (history, acknowledged) = (world.history.lock(), clients.acknowledged.lock());
    for (index, payload) in acknowledged.iter() {
        let applied = history.get(index).map(|(_, payload)| payload);
        assert_eq!(applied, Some(payload), "acknowledged entry {index} was lost");
    }
    (acknowledged.len(), clients.reads.load(Ordering::SeqCst))
}

#[test]
fn random_faults_lose_no_entry_and_cause_no_stale_read() {
    let (mut entries, mut reads) = (0, 0);
    let schedules = varve_testkit::cases(250, 1000);
    for seed in 0..schedules {
        let run = AssertUnwindSafe(|| {
            simulate(seed, [3, 3, 5, 2][seed as usize % 4], |world| async {
                let (written, read) = run_schedule(world).await;
                (entries, reads) = (entries + written, reads + read);
            });
        });
        assert!(catch_unwind(run).is_ok(), "seed {seed}");
    }
    let is_busy = entries as u64 > 200 * schedules && reads > 120 * schedules;
    assert!(is_busy, "{entries} entries, {reads} reads");
}

/// Checks that the simulation can fail.
#[test]
fn simulation_detects_missing_syncs() {
    let fails = |seed: u64| {
        let run = || {
            simulate(seed, 3, |world| async {
                world.machines.values().for_each(|machine| machine.disk.ignore_syncs(|_| true));
                run_schedule(world).await;
            });
        };
        catch_unwind(AssertUnwindSafe(run)).is_err()
    };
    assert!((0..400).any(fails), "no schedule detected the missing syncs");
}
