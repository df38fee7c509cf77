//! Specific faults, and the time and number of messages that a group needs to handle them.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt;
use tokio::time::{Instant, sleep, timeout};
use varve_disk::{Crash, SimDisk};
use varve_wal::{EntryKind, PartitionLog};

use super::world::{World, simulate};
use crate::{Group, Impairment};

const STALLED: Duration = Duration::from_secs(3600);

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Runs `scenario` on a group of three whose network has a fixed latency of 1 ms. The scenario
/// starts once the preferred replica leads.
fn with_leader<F: Future<Output = ()>>(seed: u64, scenario: impl FnOnce(World, [u64; 3]) -> F) {
    simulate(seed, 3, |world| async move {
        *world.net.latency.lock() = Some(ms(1));
        sleep(ms(50)).await;
        let members: [u64; 3] = world.members().try_into().expect("three members");
        assert_eq!(world.leader().map(|(id, _)| id), Some(members[0]));
        sleep(ms(200)).await;
        scenario(world, members).await;
    });
}

async fn append(group: &Group) -> Option<u64> {
    let appended = group.append(EntryKind::Batches, Bytes::from_static(b"x")).await;
    appended.ok().map(|position| position.index)
}

/// Writes every 50 ms for `duration`, retrying on the current leader. Returns the longest time that
/// a write took.
async fn slowest_write(world: &World, duration: Duration) -> Duration {
    let (end, mut slowest) = (Instant::now() + duration, Duration::ZERO);
    while Instant::now() < end {
        let started = Instant::now();
        let write = async { while append(&world.wait_for_leader().await.1).await.is_none() {} };
        timeout(Duration::from_secs(60), write).await.expect("the write succeeds");
        slowest = slowest.max(started.elapsed());
        sleep(ms(50)).await;
    }
    slowest
}

#[test]
fn appends_fail_on_a_leader_that_has_left() {
    with_leader(0, |world, [first, ..]| async move {
        let group = world.group(first).expect("the replica is running");
        let (pending, ()) =
            tokio::join!(timeout(ms(500), append(&group)), async { world.leave(first) });
        assert_eq!(pending, Ok(None));
        assert_eq!(timeout(ms(1), append(&group)).await, Ok(None));
    });
}

#[test]
fn new_leader_is_elected_within_800_ms_and_the_preferred_one_returns() {
    for seed in 0..20 {
        with_leader(seed, |mut world, [first, ..]| async move {
            sleep(ms(world.random.random_range(0..200))).await;
            world.kill(first, Crash::Power).await;
            let pause = slowest_write(&world, ms(1)).await;
            assert!(pause < ms(800), "{pause:?}");
            world.start(first);
            let pause = slowest_write(&world, Duration::from_secs(15)).await;
            assert!(pause < ms(50), "the transfer paused writes for {pause:?}");
            assert_eq!(world.wait_for_leader().await.0, first);
        });
    }
}

#[test]
fn idle_leader_transfers_to_a_new_preferred_replica() {
    with_leader(1, |world, members| async move {
        sleep(Duration::from_secs(30)).await;
        for id in members {
            world.group(id).expect("it runs").prefer(members[2]);
        }
        sleep(Duration::from_secs(5)).await;
        assert_eq!(world.wait_for_leader().await.0, members[2]);
        let pause = slowest_write(&world, Duration::from_secs(30)).await;
        assert!(pause < ms(50), "writes paused for {pause:?}");
        assert_eq!(world.wait_for_leader().await.0, members[2]);
    });
}

#[test]
fn idle_group_only_renews_its_lease() {
    with_leader(1, |world, [first, ..]| async move {
        world.net.sent.store(0, Ordering::Relaxed);
        sleep(Duration::from_secs(100)).await;
        // One request and one response per follower, every ten seconds.
        assert_eq!(world.net.sent.load(Ordering::Relaxed), 40);
        assert!(append(&world.group(first).expect("it runs")).await.is_some());
    });
}

#[test]
fn healthy_group_sends_one_beacon_per_second_and_peer() {
    for (seed, latency) in [(1, 1), (2, 25), (3, 60)] {
        with_leader(seed, |mut world, [_, second, third]| async move {
            *world.net.latency.lock() = Some(ms(latency));
            // Restarts put the nodes' ticks out of phase.
            for id in [second, third] {
                world.kill(id, Crash::Process).await;
                sleep(ms(world.random.random_range(0..1000))).await;
                world.start(id);
            }
            slowest_write(&world, Duration::from_secs(20)).await;
            world.net.beacons.store(0, Ordering::Relaxed);
            slowest_write(&world, Duration::from_secs(100)).await;
            let beacons = world.net.beacons.load(Ordering::Relaxed);
            assert!((590..610).contains(&beacons), "{beacons} beacons at {latency} ms");
        });
    }
}

#[test]
fn idle_group_replaces_its_leader_within_800_ms() {
    for seed in 0..60 {
        with_leader(seed, |mut world, [first, ..]| async move {
            sleep(ms(world.random.random_range(5000..6000))).await;
            let started = Instant::now();
            match seed % 3 {
                0 => world.kill(first, Crash::Power).await,
                1 => world.isolate(first),
                // The replica stops, but its node keeps running.
                _ => world.group(first).expect("it runs").close().await,
            }
            while world.leader().is_none_or(|(leader, _)| leader == first) {
                assert!(started.elapsed() < ms(800), "seed {seed}");
                sleep(ms(1)).await;
            }
        });
    }
}

#[test]
fn idle_group_keeps_its_leader_when_a_follower_fails() {
    for seed in 0..20 {
        with_leader(seed, |mut world, [first, second, _]| async move {
            *world.net.latency.lock() = Some(ms(100));
            sleep(ms(world.random.random_range(5000..6000))).await;
            world.kill(second, Crash::Power).await;
            let leader = world.group(first).expect("it runs");
            let deposed = timeout(Duration::from_secs(10), leader.wait_until(false)).await;
            assert!(deposed.is_err(), "seed {seed}");
        });
    }
}

#[test]
fn write_takes_one_round_trip_and_one_request_per_follower() {
    with_leader(1, |world, [first, ..]| async move {
        *world.net.latency.lock() = Some(ms(25));
        world.net.sent.store(0, Ordering::Relaxed);
        let leader = world.group(first).expect("it runs");
        let write = |number: u64| {
            let leader = &leader;
            async move {
                sleep(ms(10 * number)).await;
                let started = Instant::now();
                append(leader).await.expect("the write succeeds");
                started.elapsed()
            }
        };
        let slowest = futures::future::join_all((0..100).map(write)).await.into_iter().max();
        assert!(slowest < Some(ms(55)), "{slowest:?}");
        let sent = world.net.sent.load(Ordering::Relaxed);
        assert!(sent <= 410, "{sent} messages");
    });
}

#[test]
fn stalled_disk_of_any_replica_pauses_writes_only_briefly() {
    for victim in 0..3 {
        with_leader(1, |world, members| async move {
            let disk = &world.machines[&members[victim]].disk;
            disk.set_sync_latency(STALLED);
            let pause = slowest_write(&world, Duration::from_secs(60)).await;
            assert!(pause < ms(200), "{pause:?}");
            assert_ne!(world.wait_for_leader().await.0, members[victim]);
            disk.set_sync_latency(Duration::ZERO);
            slowest_write(&world, Duration::from_secs(45)).await;
            assert_eq!(world.wait_for_leader().await.0, members[0]);
        });
    }
}

/// A purge blocks openraft until the disk has finished, so the leader cannot transfer.
#[test]
fn leader_whose_disk_stalls_during_a_purge_is_replaced_within_three_seconds() {
    with_leader(1, |world, [first, ..]| async move {
        let leader = world.group(first).expect("it runs");
        let last = append(&leader).await.expect("the write succeeds");
        sleep(ms(200)).await;
        world.machines[&first].disk.set_sync_latency(STALLED);
        tokio::spawn(async move { leader.purge(last).await });
        sleep(ms(10)).await;
        let pause = slowest_write(&world, Duration::from_secs(10)).await;
        assert!((ms(1000)..ms(3000)).contains(&pause), "{pause:?}");
    });
}

#[test]
fn slow_disks_on_all_replicas_cause_no_election() {
    for latency in [600, 1500] {
        with_leader(1, |mut world, [first, ..]| async move {
            world.machines.values().for_each(|machine| machine.disk.set_sync_latency(ms(latency)));
            let pause = slowest_write(&world, Duration::from_secs(120)).await;
            assert!(pause < ms(2 * latency + 100), "{pause:?}");
            let (leader, group) = world.wait_for_leader().await;
            assert_eq!((leader, group.status().term), (first, 1));
            world.kill(first, Crash::Power).await;
            let pause = slowest_write(&world, ms(1)).await;
            assert!(pause < ms(8 * latency + 1000), "the election took {pause:?}");
        });
    }
}

#[test]
fn leadership_moves_to_the_least_impaired_replica() {
    with_leader(1, |world, [first, second, third]| async move {
        for (id, impairment, expected) in [
            (second, Impairment::NoBucket, first),
            (first, Impairment::FullDisk, third),
            (third, Impairment::FullDisk, second),
            (second, Impairment::FullDisk, second),
        ] {
            *world.machines[&id].impairment.lock() = impairment;
            let pause = slowest_write(&world, Duration::from_secs(3)).await;
            assert!(pause < ms(50), "{pause:?}");
            assert_eq!(world.wait_for_leader().await.0, expected);
        }
    });
}

#[test]
fn replica_resumes_after_its_full_disk_has_space_again() {
    for victim in 0..2 {
        with_leader(1, |world, members| async move {
            let machine = &world.machines[&members[victim]];
            machine.disk.set_capacity(machine.disk.used());
            // These entries do not fit in the current segment.
            let pause = slowest_write(&world, Duration::from_secs(40)).await;
            assert!(pause < ms(1000), "{pause:?}");
            machine.disk.set_capacity(u64::MAX);
            sleep(Duration::from_secs(3)).await;
            let last = append(&world.wait_for_leader().await.1).await;
            sleep(ms(500)).await;
            assert_eq!(Some(machine.applied.load(Ordering::SeqCst)), last);
        });
    }
}

#[test]
fn seal_is_delivered_only_once_it_is_on_the_local_disk() {
    with_leader(1, |world, [first, ..]| async move {
        let (leader, machine) = (world.group(first).expect("it runs"), &world.machines[&first]);
        machine.disk.set_sync_latency(ms(300));
        let batch = append(&leader).await.expect("the followers have the batch");
        leader.append(EntryKind::Seal, Bytes::new()).await.expect("the followers have the seal");
        sleep(ms(100)).await;
        assert_eq!(machine.applied.load(Ordering::SeqCst), batch);
        sleep(ms(600)).await;
        assert_eq!(machine.applied.load(Ordering::SeqCst), batch + 1);
    });
}

/// Responses that were sent before an election arrive after it, while the old leader is confirming
/// a read.
#[test]
fn responses_delayed_across_an_election_do_not_confirm_a_read() {
    with_leader(1, |mut world, [first, second, third]| async move {
        // Give the leader a slow clock, so that it does not notice its isolation.
        world.kill(first, Crash::Process).await;
        world.start_with(first, Duration::from_secs(2));
        while world.leader().is_none_or(|(id, _)| id != first) {
            sleep(ms(100)).await;
        }
        let old_leader = world.group(first).expect("it runs");
        *world.net.held.lock() = Some(Vec::new());
        world.net.cut.lock().extend([(second, first), (third, first)]);
        let _ = timeout(ms(10), append(&old_leader)).await;
        let _ = timeout(ms(10), old_leader.read_barrier()).await;
        let delayed = world.net.held.lock().take().expect("messages were held");
        assert_eq!(delayed.len(), 4);
        world.isolate(first);
        sleep(ms(1000)).await;
        let (id, new_leader) = world.wait_for_leader().await;
        assert!(id != first && old_leader.leads());
        append(&new_leader).await.expect("the write succeeds");

        let deliver = async {
            sleep(ms(10)).await;
            delayed.into_iter().for_each(|response| old_leader.receive(response));
        };
        let (read, ()) = tokio::join!(old_leader.read_barrier(), deliver);
        assert!(read.is_err(), "the deposed leader confirmed a read up to {read:?}");
    });
}

#[test]
fn follower_that_needs_purged_entries_is_reported_lost() {
    with_leader(2, |mut world, [first, _, third]| async move {
        world.kill(third, Crash::Power).await;
        let leader = world.group(first).expect("it runs");
        slowest_write(&world, ms(700)).await;
        leader.purge(u64::MAX).await.expect("the purge succeeds");
        assert_eq!((leader.held_bytes(), leader.lost()), (0, vec![]));
        world.start(third);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(leader.lost(), [third]);
        assert!(append(&leader).await.is_some());
    });
}

#[test]
fn follower_that_lost_acknowledged_entries_is_reported_lost() {
    with_leader(2, |mut world, [first, _, third]| async move {
        let leader = world.group(first).expect("it runs");
        slowest_write(&world, ms(200)).await;
        world.kill(third, Crash::Power).await;
        world.machines.get_mut(&third).expect("it exists").disk = SimDisk::new(0);
        world.start(third);
        slowest_write(&world, Duration::from_secs(1)).await;
        assert_eq!(leader.lost(), [third]);
    });
}
