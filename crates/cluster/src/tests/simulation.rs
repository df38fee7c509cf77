//! Simulates clusters of 3 to 50 nodes that start simultaneously, crash, restart, lose disks and
//! suffer network partitions. The table versions must form a single sequence without gaps, and all
//! nodes must converge on the newest version. The number of calls and bucket requests must be
//! linear in the number of nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;
use tokio::time::{Instant, sleep};

use super::scale::table_checks;
use super::world::{ALL, World, simulate};
use crate::{ClusterError, Table};

/// Asserts the invariants that span all table versions.
fn check_history(versions: &[Table]) {
    let mut dir_ids: BTreeMap<u64, String> = BTreeMap::new();
    let mut replicas: BTreeMap<u64, (u32, u64)> = BTreeMap::new();
    let mut gone: BTreeSet<u64> = BTreeSet::new();
    for (at, table) in versions.iter().enumerate() {
        assert_eq!(table.version, at as u64 + 1, "no version is missing");
        assert_eq!(table.cluster, versions[0].cluster);
        for node in &table.nodes {
            assert!(!gone.contains(&node.number), "node {} came back", node.number);
            let first = dir_ids.entry(node.number).or_insert_with(|| node.info.data_dir_id.clone());
            assert_eq!(
                *first, node.info.data_dir_id,
                "node {} has two data directories",
                node.number
            );
        }
        gone.extend(dir_ids.keys().filter(|node| table.node(**node).is_none()));
        for (number, replica) in
            table.groups().flat_map(|(p, group)| group.iter().map(move |r| (p, r)))
        {
            if replica.node == 0 {
                continue;
            }
            let first = *replicas.entry(replica.id).or_insert((number, replica.node));
            assert_eq!(first, (number, replica.node), "replica ID {} was reused", replica.id);
            let was_known = at == 0 || versions[at - 1].node(replica.node).is_some();
            assert!(
                was_known,
                "version {}: {replica:?} was placed before all nodes knew its node",
                table.version
            );
        }
    }
}

/// Injects or repairs one random fault.
async fn inject_fault(world: &mut World) {
    let number = world.random.random_range(0..world.machines.len());
    match world.random.random_range(0..12) {
        0..4 => world.kill(number).await,
        4..8 if world.machines[number].process.is_none() => drop(world.start(number).await),
        8 => {
            let addresses = world.machines.iter().map(|machine| machine.address.clone());
            let addresses: Vec<_> = addresses.collect();
            let some = world.random.random_range(0..addresses.len());
            let isolated = addresses.sample(&mut world.random, some).cloned().collect();
            *world.net.isolated.lock() = isolated;
        }
        9 => world.net.isolated.lock().clear(),
        10 => drop(world.store.unavailable.fetch_xor(true, Ordering::Relaxed)),
        11 => world.store.lose_next_response.store(true, Ordering::Relaxed),
        _ => {}
    }
}

/// Asserts that no process has stopped on its own.
async fn check_no_exits(world: &mut World) {
    for machine in &mut world.machines {
        if let Some(process) = machine.process.take_if(|process| process.ended.is_finished()) {
            let ended: Result<(), ClusterError> = process.ended.await.unwrap();
            panic!("{} stopped unexpectedly: {ended:?}", machine.address);
        }
    }
}

async fn run_scenario(mut world: World, nodes: usize) {
    for number in 0..nodes {
        // The first three nodes, and half of the others, are ingesters.
        world.add(if number < 3 || number % 2 == 0 { ALL } else { &ALL[1..] });
    }
    // Start all nodes simultaneously.
    for number in 0..nodes {
        world.start(number).await;
    }
    world.settle(60).await;
    let (calls, requests) = (&world.net.calls, &world.store.requests);
    let (start_calls, start_requests) =
        (calls.swap(0, Ordering::Relaxed), requests.swap(0, Ordering::Relaxed));
    assert!(
        start_requests <= 12 * nodes as u64 + 60,
        "{nodes} nodes made {start_requests} bucket requests"
    );
    assert!(start_calls <= 60 * 4 * nodes as u64, "{nodes} nodes made {start_calls} calls");

    // Let the cluster idle.
    sleep(Duration::from_secs(100)).await;
    let calls = world.net.calls.load(Ordering::Relaxed);
    assert!(calls <= 101 * nodes as u64, "{nodes} nodes made {calls} calls in 100 s");
    let requests = world.store.requests.load(Ordering::Relaxed);
    assert!(
        requests <= table_checks(nodes as u64, 100),
        "{nodes} idle nodes made {requests} bucket requests in 100 s"
    );

    world.net.lost.store(20, Ordering::Relaxed);
    for _ in 0..40 {
        inject_fault(&mut world).await;
        let pause = world.random.random_range(100..15_000);
        sleep(Duration::from_millis(pause)).await;
        check_no_exits(&mut world).await;
    }

    // Repair all faults, but lose one disk.
    world.net.isolated.lock().clear();
    world.store.unavailable.store(false, Ordering::Relaxed);
    let lost = world.random.random_range(0..nodes);
    world.kill(lost).await;
    world.machines[lost].disk = world.new_disk();
    for number in 0..nodes {
        if world.machines[number].process.is_none() {
            world.start(number).await;
        }
    }
    sleep(Duration::from_secs(60)).await;
    let newest = world.newest();
    let dir_ids: BTreeSet<String> =
        world.running().map(|cluster| cluster.0.info.data_dir_id.clone()).collect();
    for node in newest.nodes.iter().filter(|node| !dir_ids.contains(&node.info.data_dir_id)) {
        let any_node = world.running().next().unwrap();
        any_node.forget(node.number).await.unwrap();
    }
    world.settle(300).await;
    check_no_exits(&mut world).await;
    check_history(&world.store.versions());
}

/// A reader queries only the ingesters that it knows, so all nodes must know an ingester before it
/// gets a partition.
#[test]
fn ingester_is_known_to_all_nodes_before_it_hosts_partitions() {
    for seed in 200..205 {
        simulate(seed, |mut world| async move {
            let (mut newest, mut hosts) = (None, Vec::new());
            for number in 0..8 {
                world.add(if number % 3 == 2 { &ALL[1..] } else { ALL });
                world.start(number).await;
                let until = Instant::now() + Duration::from_secs(world.random.random_range(1..9));
                while Instant::now() < until {
                    sleep(Duration::from_millis(10)).await;
                    let bytes = world.store.newest_bytes();
                    if bytes.is_some() && bytes != newest {
                        hosts = world.newest().hosted().into_keys().collect();
                        newest = bytes;
                    }
                    for cluster in
                        world.running().filter(|cluster| cluster.not_joined_reason().is_none())
                    {
                        let known = cluster.0.table().unwrap();
                        let unknown = hosts.iter().find(|host| known.node(**host).is_none());
                        assert_eq!(unknown, None, "{} at {}", cluster.address(), known.version);
                    }
                }
            }
            world.settle(60).await;
        });
    }
}

#[test]
fn three_nodes_converge_despite_faults() {
    for seed in 0..15 {
        simulate(seed, |world| run_scenario(world, 3));
    }
}

#[test]
fn ten_nodes_converge_despite_faults() {
    for seed in 100..104 {
        simulate(seed, |world| run_scenario(world, 10));
    }
}

#[test]
fn fifty_nodes_converge_despite_faults() {
    simulate(1000, |world| run_scenario(world, 50));
}
