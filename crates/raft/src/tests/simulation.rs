//! Lives of groups whose members die, lose power, are cut off and come back, under
//! writers and readers: all apply the same, and lose nothing that was acknowledged.

use std::cell::Cell;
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
use tokio::time::{Instant, sleep, timeout};
use varve_disk::Crash;
use varve_wal::{EntryKind, PartitionLog};

use super::world::{ELECTION, Net, World, simulate};
use crate::{Group, Timing};

const WRITERS: u64 = 3;

/// What was acknowledged: payloads by index.
type Acknowledged = Arc<Mutex<BTreeMap<u64, Bytes>>>;

/// Clients of the group, until they are dropped.
struct Clients {
    acknowledged: Acknowledged,
    reads: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
}

fn someone(net: &Net, random: &mut StdRng) -> Option<Group> {
    let groups: Vec<Group> = net.groups.lock().values().cloned().collect();
    groups.choose(random).cloned()
}

impl Clients {
    fn start(world: &mut World) -> Self {
        let clients = Self {
            acknowledged: Arc::default(),
            reads: Arc::default(),
            stop: Arc::default(),
            tasks: Vec::new(),
        };
        let mut tasks = Vec::new();
        for writer in 0..WRITERS {
            let (net, acknowledged) = (Arc::clone(&world.net), Arc::clone(&clients.acknowledged));
            let mut random = StdRng::seed_from_u64(world.random.random());
            let stop = Arc::clone(&clients.stop);
            tasks.push(tokio::spawn(async move {
                for number in 0_u64.. {
                    sleep(Duration::from_millis(random.random_range(1..40))).await;
                    if stop.load(Ordering::SeqCst) {
                        return;
                    }
                    let Some(group) = someone(&net, &mut random) else { continue };
                    let payload = Bytes::from(format!("{writer}/{number}"));
                    let append = group.append(EntryKind::Batch, payload.clone());
                    if let Ok(Ok(at)) = timeout(Duration::from_secs(2), append).await {
                        let other = acknowledged.lock().insert(at.index, payload);
                        assert_eq!(other, None, "entry {} is two", at.index);
                    }
                }
            }));
        }
        let (net, acknowledged) = (Arc::clone(&world.net), Arc::clone(&clients.acknowledged));
        let (stop, reads) = (Arc::clone(&clients.stop), Arc::clone(&clients.reads));
        let mut random = StdRng::seed_from_u64(world.random.random());
        tasks.push(tokio::spawn(async move {
            while !stop.load(Ordering::SeqCst) {
                sleep(Duration::from_millis(random.random_range(1..30))).await;
                let Some(group) = someone(&net, &mut random) else { continue };
                let before = acknowledged.lock().keys().next_back().copied().unwrap_or(0);
                let barrier = timeout(Duration::from_secs(2), group.read_barrier()).await;
                if let Ok(Ok(index)) = barrier {
                    assert!(index >= before, "a read up to {index} lacks {before}");
                    reads.fetch_add(1, Ordering::SeqCst);
                }
            }
        }));
        Self { tasks, ..clients }
    }

    async fn stop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        for task in self.tasks.drain(..) {
            task.await.expect("a client found something wrong");
        }
    }
}

/// One thing that happens.
async fn strike(world: &mut World) {
    let members = world.members();
    let id = *members.choose(&mut world.random).expect("there are some");
    match world.random.random_range(0..11) {
        0 | 1 => world.kill(id, Crash::Power).await,
        2 => world.kill(id, Crash::Process).await,
        3 | 4 => world.start(id),
        // Its clock is slow, so it still takes itself for the leader when another is.
        5 => world.start_with(id, Timing { election: 4 * ELECTION, ..Timing::new(ELECTION) }),
        6 => {
            // Each direction for itself.
            let mut cut = world.net.cut.lock();
            for from in &members {
                for to in &members {
                    if world.random.random_bool(0.3) {
                        cut.insert((*from, *to));
                    }
                }
            }
        }
        7 => world.net.cut.lock().clear(),
        // A leader reaches nobody and hears nobody; clients reach it.
        8 => {
            let leads = |id: &&u64| world.group(**id).is_some_and(|group| group.leads());
            if let Some(leader) = members.iter().find(leads) {
                let lines = members.iter().flat_map(|id| [(*id, *leader), (*leader, *id)]);
                world.net.cut.lock().extend(lines);
            }
        }
        9 => {
            let lost = [0, 20, 200][world.random.random_range(0..3)];
            world.net.lost.store(lost, Ordering::Relaxed);
        }
        _ => {
            if let Some(group) = world.group(id) {
                group.abdicate().await;
            }
        }
    }
}

/// All are well again, and come to hold the same.
async fn heal(world: &mut World, acknowledged: &Acknowledged) {
    world.net.cut.lock().clear();
    world.net.lost.store(0, Ordering::Relaxed);
    world.members().into_iter().for_each(|id| world.start(id));
    let done = async {
        loop {
            sleep(Duration::from_millis(100)).await;
            let groups = world.members().into_iter().filter_map(|id| world.group(id));
            let groups: Vec<Group> = groups.collect();
            let Some(leader) = groups.iter().find(|group| group.leads()) else { continue };
            let Ok(last) = leader.append(EntryKind::Batch, Bytes::new()).await else { continue };
            acknowledged.lock().insert(last.index, Bytes::new());
            sleep(2 * ELECTION).await;
            let all = world.seats.values().map(|seat| seat.applied.load(Ordering::SeqCst));
            if all.min() >= Some(last.index) {
                return;
            }
        }
    };
    timeout(Duration::from_secs(60), done).await.expect("all follow again");
}

/// A life; returns how many entries were acknowledged, and how many reads.
async fn live(mut world: World, strikes: usize) -> (usize, u64) {
    let mut clients = Clients::start(&mut world);
    for _ in 0..strikes {
        sleep(Duration::from_millis(world.random.random_range(10..1500))).await;
        strike(&mut world).await;
    }
    clients.stop().await;
    heal(&mut world, &clients.acknowledged).await;
    let (truth, acknowledged) = (world.truth.lock(), clients.acknowledged.lock());
    for (index, payload) in acknowledged.iter() {
        let found = truth.get(index).map(|(_, payload)| payload);
        assert_eq!(found, Some(payload), "entry {index} was acknowledged");
    }
    (acknowledged.len(), clients.reads.load(Ordering::SeqCst))
}

#[test]
fn groups_lose_nothing_whatever_happens() {
    let (mut entries, mut reads) = (0, 0);
    for seed in 0..varve_testkit::cases(250, 1000) {
        simulate(seed, [3, 3, 5, 2][seed as usize % 4], |world| async {
            let (written, read) = live(world, 30).await;
            (entries, reads) = (entries + written, reads + read);
        });
    }
    assert!(entries > 50_000 && reads > 30_000, "{entries} entries, {reads} reads");
}

/// Were votes not on the disk before they are given, some life would show it.
#[test]
fn votes_that_are_not_synced_are_found() {
    let found = (0..400).find(|seed| {
        let life = || {
            simulate(*seed, 3, |world| async {
                for seat in world.seats.values() {
                    seat.disk.ignore_syncs(|_| true);
                }
                live(world, 30).await;
            });
        };
        catch_unwind(AssertUnwindSafe(life)).is_err()
    });
    assert!(found.is_some(), "no life has shown it");
}

#[test]
fn a_new_leader_is_there_within_a_second_and_a_half() {
    let slowest = &Cell::new(Duration::ZERO);
    for seed in 0..50 {
        simulate(seed, 3, |mut world| async move {
            sleep(Duration::from_millis(200)).await;
            let leads = |world: &World| {
                let mut members = world.members().into_iter();
                members.find(|id| world.group(*id).is_some_and(|group| group.leads()))
            };
            // The first member need not wait.
            let first = leads(&world).expect("somebody leads");
            assert_eq!(first, world.members()[0]);
            sleep(Duration::from_millis(world.random.random_range(0..200))).await;
            world.kill(first, Crash::Power).await;
            let begun = Instant::now();
            while leads(&world).is_none() {
                sleep(Duration::from_millis(1)).await;
            }
            slowest.set(slowest.get().max(begun.elapsed()));
            // It leads again after a while, at the second attempt at the latest.
            world.start(first);
            sleep(Duration::from_secs(30)).await;
            assert_eq!(leads(&world), Some(first));
        });
    }
    assert!(slowest.get() < Duration::from_millis(1500), "{:?}", slowest.get());
}

#[test]
fn an_idle_group_says_only_that_it_is_there() {
    simulate(1, 3, |world| async move {
        sleep(Duration::from_secs(15)).await;
        world.net.sent.store(0, Ordering::Relaxed);
        sleep(Duration::from_secs(100)).await;
        // Two followers hear and answer ten times a second.
        let sent = world.net.sent.load(Ordering::Relaxed);
        assert!((3900..4100).contains(&sent), "{sent} messages");
    });
}

#[test]
fn a_member_that_lacks_purged_entries_is_told_of() {
    simulate(2, 3, |mut world| async move {
        sleep(Duration::from_millis(200)).await;
        let [first, _, last] = world.members()[..] else { panic!("three members") };
        world.kill(last, Crash::Power).await;
        let leader = world.group(first).expect("it runs");
        let mut end = 0;
        for _ in 0..10 {
            let at = leader.append(EntryKind::Batch, Bytes::from_static(b"x")).await;
            end = at.expect("two of three are there").index;
        }
        leader.purge(end).await.expect("it is purged");
        assert_eq!(leader.status().lost, Vec::<u64>::new());
        world.start(last);
        sleep(Duration::from_secs(2)).await;
        assert_eq!(leader.status().lost, [last]);
        assert!(leader.append(EntryKind::Batch, Bytes::new()).await.is_ok());
    });
}
