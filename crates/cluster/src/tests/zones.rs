//! Tests clusters whose zones differ in size. A *layout* has one letter per ingester, which is the
//! ingester's zone, or `-` for an ingester without a zone.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use rand::RngExt;
use tokio::time::{Instant, sleep, timeout};
use varve_disk::Disk;

use super::reconcile::{build_report, converge, info, report, table};
use super::world::{ALL, World, simulate};
use super::zone_spread::{assert_zone_spread, is_crowded};
use crate::reconcile::next_table;
use crate::{Cluster, Partition, Table};

/// Layouts with three zones.
const LAYOUTS: [&str; 4] = ["bcaa", "aabbc", "aaabc", "aaaabbc"];

fn zone_name(letter: char) -> String {
    if letter == '-' { String::new() } else { letter.into() }
}

/// Returns the converged table of a layout.
fn placed(layout: &str, replication_factor: u32) -> Table {
    let names = ["1", "2", "3", "4", "5", "6", "7"];
    let mut first = table(&names[..layout.len()], 24, replication_factor);
    for (node, letter) in first.nodes.iter_mut().zip(layout.chars()) {
        node.info.zone = zone_name(letter);
    }
    converge(first, &[], Instant::now())
}

fn nodes_in(table: &Table, zone: &str) -> Vec<u64> {
    table.nodes.iter().filter(|node| node.info.zone == zone).map(|node| node.number).collect()
}

fn nodes_of(partition: &Partition) -> Vec<u64> {
    partition.replicas.iter().map(|replica| replica.node).collect()
}

/// Returns the distinct zone combinations of the current groups, such as `abc bbc`.
fn group_zones(table: &Table) -> String {
    let zones = |partition: &Partition| {
        let nodes = partition.replicas.iter().filter_map(|replica| table.node(replica.node));
        let mut zones: Vec<&str> = nodes.map(|node| node.info.zone.as_str()).collect();
        zones.sort_unstable();
        zones.concat()
    };
    let distinct: BTreeSet<String> = table.partitions.iter().map(zones).collect();
    Vec::from_iter(distinct).join(" ")
}

#[test]
fn nodes_of_a_zone_that_fail_in_turn_cause_no_moves() {
    for layout in LAYOUTS {
        let before = placed(layout, 3);
        assert_eq!(group_zones(&before), "abc", "{layout}");
        for nodes in ["a", "b", "c"].map(|zone| nodes_in(&before, zone)) {
            for count in 1..=nodes.len() {
                let after = converge(before.clone(), &nodes[..count], Instant::now());
                assert_eq!(after.partitions, before.partitions, "{layout}: {count} of {nodes:?}");
            }
        }
    }
}

#[test]
fn drain_waits_for_the_other_node_of_its_zone() {
    let mut before = placed("aabbc", 3);
    before.nodes[0].leaving = true;
    let waiting = converge(before, &[2], Instant::now());
    assert_eq!((group_zones(&waiting).as_str(), nodes_in(&waiting, "a")), ("abc", vec![1, 2]));
    let drained = converge(waiting, &[], Instant::now());
    assert_eq!((group_zones(&drained).as_str(), nodes_in(&drained, "a")), ("abc", vec![2]));
}

#[test]
fn drain_waits_five_minutes_for_an_ingester_that_never_finishes_starting() {
    let (mut table, start) = (placed("aabbc", 3), Instant::now());
    table.nodes[0].leaving = true;
    let mut reports = report(&table, &[], start);
    for (seconds, expected) in [(0, vec![1, 2]), (290, vec![1, 2]), (310, vec![2])] {
        let now = start + Duration::from_secs(seconds);
        for _ in 0..100 {
            for node in &table.nodes {
                let mut next = build_report(node.info.clone(), node.number, table.version, &[]);
                if node.number == 2 {
                    next.replica_report = None;
                }
                reports.record(next, now);
            }
            let Some(next) = next_table(&table, &reports, now, 60_000) else { break };
            table = next;
        }
        assert_eq!(nodes_in(&table, "a"), expected, "after {seconds} s");
    }
    assert_eq!(group_zones(&converge(table, &[], start)), "abc");
}

#[test]
fn forgotten_replica_is_replaced_at_once_and_returns_to_its_zone() {
    let mut before = placed("aabbc", 3);
    before.forget_node(1, None, 0);
    let healed = converge(before, &[2], Instant::now());
    assert_eq!(group_zones(&healed), "abc bbc");
    assert_eq!(group_zones(&converge(healed, &[], Instant::now())), "abc");
}

#[test]
fn missing_replicas_wait_briefly_for_the_replacement_in_their_zone() {
    let (mut table, now) = (placed("aabbc", 3), Instant::now());
    let mut replacement = info("new", &["ingester"]);
    replacement.zone = zone_name('c');
    table.forget_node(5, None, 0);
    let node = table.admit(replacement.clone(), 0);
    let mut reports = report(&table, &[], now);
    let mut starting = build_report(replacement, node, table.version, &[]);
    starting.replica_report = None;
    reports.record(starting, now);
    let has_moves = |now_ms| {
        let next = next_table(&table, &reports, now, now_ms);
        next.is_some_and(|next| next.next_replica > table.next_replica)
    };
    assert!(!has_moves(1_000));
    assert!(has_moves(60_000), "an ingester that never starts must not block healing");
    assert_eq!(group_zones(&converge(table, &[], now)), "abc");
}

#[test]
fn groups_stay_spread_when_the_replication_factor_changes() {
    let mut table = placed("aaaabbc", 3);
    for (factor, zones) in [(5, "aabbc"), (3, "abc")] {
        table.replication = factor;
        table = converge(table, &[], Instant::now());
        assert_eq!(group_zones(&table), zones);
    }
    table.replication = 1;
    let single = converge(table, &[7], Instant::now());
    assert!(!single.hosted().contains_key(&7), "the only replica is on a node that is down");
}

#[test]
fn groups_are_spread_again_after_a_node_changes_its_zone() {
    let mut table = placed("aabbc", 3);
    table.nodes[0].info.zone = zone_name('c');
    assert_eq!(group_zones(&table), "abc bcc");
    assert_eq!(group_zones(&converge(table, &[], Instant::now())), "abc");
}

/// Returns whether a controller without reports from the nodes in `down` admits a new process.
fn admits_without(table: &Table, down: &[u64]) -> bool {
    let now = Instant::now();
    let mut reports = report(table, down, now);
    reports.record(build_report(info("new", &["querier"]), 0, 0, &[]), now);
    next_table(table, &reports, now, 1).is_some()
}

#[test]
fn at_most_one_side_of_a_network_partition_changes_the_table() {
    for layout in LAYOUTS.into_iter().chain(["aaaaabc", "aaabcd", "aab", "----", "---ab"]) {
        let table = placed(layout, 3);
        for side in 0..1_u32 << layout.len() {
            let nodes = table.nodes.iter().map(|node| node.number);
            let (one, other): (Vec<u64>, Vec<u64>) =
                nodes.partition(|node| side & (1_u32 << (*node - 1)) == 0);
            let both_admit = admits_without(&table, &one) && admits_without(&table, &other);
            assert!(!both_admit, "{layout}: {one:?} and {other:?}");
            assert!(one.len() > 1 || admits_without(&table, &one), "{layout} without {one:?}");
        }
    }
}

async fn start_in_zone(world: &mut World, roles: &'static [&'static str], zone: char) -> Cluster {
    let machine = world.add(roles);
    world.machines[machine].zone = zone_name(zone);
    world.start(machine).await
}

async fn start_layout(world: &mut World, layout: &str) {
    for zone in layout.chars() {
        start_in_zone(world, ALL, zone).await;
    }
    sleep(Duration::from_secs(60)).await;
}

async fn kill_zone(world: &mut World, zone: &str) {
    for machine in 0..world.machines.len() {
        if world.machines[machine].zone == zone {
            world.kill(machine).await;
        }
    }
}

/// Starts a stopped machine. If its node was drained, the machine joins as a new node.
async fn restart(world: &mut World, machine: usize) {
    let _ = world.machines[machine].disk.remove(Path::new("/data/drained"));
    world.start(machine).await;
}

async fn start_stopped_machines(world: &mut World) {
    for machine in 0..world.machines.len() {
        if world.machines[machine].process.is_none() {
            restart(world, machine).await;
        }
    }
}

#[test]
fn replicas_leave_a_lost_zone_after_five_minutes_and_return_with_it() {
    simulate(1, |mut world| async move {
        start_layout(&mut world, "aabbc").await;
        kill_zone(&mut world, "a").await;
        for (seconds, zones) in [(280, "abc"), (120, "bbc")] {
            sleep(Duration::from_secs(seconds)).await;
            assert_eq!(group_zones(&world.newest()), zones);
        }
        start_stopped_machines(&mut world).await;
        sleep(Duration::from_secs(60)).await;
        assert_eq!(group_zones(&world.newest()), "abc");
    });
}

#[test]
fn workers_and_ingesters_join_after_the_loss_of_any_zone() {
    for (seed, layout) in (0..).zip(LAYOUTS) {
        for (lost, other) in [("a", 'b'), ("b", 'c'), ("c", 'a')] {
            simulate(seed, |mut world| async move {
                start_layout(&mut world, layout).await;
                kill_zone(&mut world, lost).await;
                sleep(Duration::from_secs(10)).await;
                for roles in [&ALL[1..], ALL] {
                    let new = start_in_zone(&mut world, roles, other).await;
                    let joined = timeout(Duration::from_secs(30), new.joined()).await;
                    assert!(joined.is_ok_and(|joined| joined.is_ok()), "{layout} without {lost}");
                }
                sleep(Duration::from_secs(20)).await;
                for cluster in world.running() {
                    let view = cluster.majority_view("querier");
                    assert!(view.is_some_and(|view| view.is_current), "{layout} without {lost}");
                }
                assert_eq!(group_zones(&world.newest()), "abc");
            });
        }
    }
}

/// Injects one random fault, or performs one random operation on the cluster.
async fn disturb(world: &mut World) {
    let machine = world.random.random_range(0..world.machines.len());
    let zone = world.machines[machine].zone.clone();
    let operator = world.running().next().cloned();
    let node = world.machines[machine].process.as_ref().and_then(|process| process.cluster.node());
    match (world.random.random_range(0..10), operator, node) {
        (0 | 1, ..) => world.kill(machine).await,
        (2, ..) => kill_zone(world, &zone).await,
        (3, ..) => {
            let members = world.machines.iter().filter(|other| other.zone == zone);
            *world.net.isolated.lock() = members.map(|other| other.address.clone()).collect();
        }
        (4, ..) => {
            world.kill(machine).await;
            world.machines[machine].disk = world.new_disk();
            world.start(machine).await;
        }
        (5, ..) => {
            world.kill(machine).await;
            let letter = ['a', 'b', 'c', '-'][world.random.random_range(0..4_usize)];
            world.machines[machine].zone = zone_name(letter);
            restart(world, machine).await;
        }
        // An operation may fail, for example if its node has been replaced.
        (6, Some(operator), Some(node)) => drop(operator.drain(node, false).await),
        (7, Some(operator), _) => {
            let factor = world.random.random_range(2..=5);
            drop(operator.set_replication_factor(factor).await);
        }
        (8, ..) => drop(start_in_zone(world, ALL, zone.chars().next().unwrap_or('-')).await),
        _ => start_stopped_machines(world).await,
    }
}

/// Ends all faults, replaces the drained nodes and forgets the nodes whose disks are lost.
async fn repair(world: &mut World) {
    world.net.isolated.lock().clear();
    for machine in 0..world.machines.len() {
        if world.machines[machine].process.as_ref().is_some_and(|p| p.ended.is_finished()) {
            world.kill(machine).await;
            world.machines[machine].disk = world.new_disk();
        }
    }
    start_stopped_machines(world).await;
    sleep(Duration::from_secs(20)).await;
    let operator = world.running().next().unwrap();
    for node in world.newest().nodes {
        if world.running().all(|cluster| cluster.0.info.data_dir_id != node.info.data_dir_id) {
            drop(operator.forget(node.number).await);
        }
    }
    sleep(Duration::from_secs(40)).await;
}

#[test]
fn every_table_version_spreads_groups_over_zones() {
    let layouts = LAYOUTS.into_iter().chain(["abcd", "aab--"]).cycle();
    // With seed 45, another process takes a node's address under a long-running controller.
    let is_selected = |seed: u64| seed < varve_testkit::cases(6, 300) || seed == 45;
    for (seed, layout) in (0..300).zip(layouts).filter(|(seed, _)| is_selected(*seed)) {
        eprintln!("seed {seed}: {layout}");
        simulate(seed, |mut world| async move {
            start_layout(&mut world, layout).await;
            // The rounds are short, so that no node is down for five minutes.
            for _ in 0..3 {
                for _ in 0..8 {
                    disturb(&mut world).await;
                    sleep(Duration::from_millis(world.random.random_range(100..12_000))).await;
                }
                repair(&mut world).await;
            }
            repair(&mut world).await;
            assert_zone_spread(&world.store.versions());
            let newest = world.newest();
            let crowded = newest.partitions.iter().find(|p| is_crowded(&newest, &nodes_of(p)));
            assert_eq!(crowded, None, "{:#?}", newest.nodes);
        });
    }
}
