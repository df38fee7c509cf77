//! The controller's rules, without anything around them.

use std::collections::BTreeSet;
use std::time::Duration;

use proptest::prelude::*;
use tokio::time::Instant;

use crate::reports::{Report, Reports};
use crate::rules::{controllers, forget_former, next};
use crate::spread::{Hosts, moves};
use crate::table::{FORMAT, NodeInfo, Replica};
use crate::{Address, Held, Table, Topology};

fn info(name: &str, roles: &[&str]) -> NodeInfo {
    let address = Address::Remote(format!("{name}:1"));
    let roles = roles.iter().map(|role| (*role).to_owned()).collect();
    NodeInfo { folder: name.to_owned(), address, zone: String::new(), roles, format: FORMAT }
}

/// A table of these ingesters, of which the first has all partitions. Each has as many
/// replicas as is said.
fn table(names: &[&str], partitions: u32, replication: u32) -> Table {
    let first = info(names[0], &["ingester"]);
    let mut table = Table::found("c".to_owned(), first, (partitions, replication), 0);
    for name in &names[1..] {
        table.admit(info(name, &["ingester"]), 0);
    }
    table
}

fn says(info: NodeInfo, node: u64, version: u64, held: &[u64]) -> Report {
    let held = Some(Held { replicas: held.iter().copied().collect(), ..Held::default() });
    Report {
        process: info.folder.clone(),
        info,
        node,
        version,
        held,
        checkpoint_ms: 0,
        problems: vec![],
    }
}

/// All nodes but some report, with nothing on their disks.
fn report(table: &Table, silent: &[u64], now: Instant) -> Reports {
    let mut reports = Reports::new(now);
    for node in table.nodes.iter().filter(|node| !silent.contains(&node.number)) {
        reports.record(says(node.info.clone(), node.number, table.version, &[]), now);
    }
    reports
}

fn all_report(table: &Table, now: Instant) -> Reports {
    report(table, &[], now)
}

/// What becomes of a table when all that can is done.
fn settled(mut table: Table, silent: &[u64], now: Instant) -> Table {
    for _ in 0..100 {
        match next(&table, &report(&table, silent, now), now, 1) {
            Some(next) => table = next,
            None => return table,
        }
    }
    panic!("it never ends");
}

fn shares(table: &Table) -> Vec<usize> {
    table.nodes.iter().map(|n| table.hosted().get(&n.number).map_or(0, Vec::len)).collect()
}

/// The nodes of a partition's replicas.
fn nodes(replicas: &[Replica]) -> Vec<u64> {
    replicas.iter().map(|replica| replica.node).collect()
}

#[test]
fn a_newcomer_gets_its_share_once_all_know_it() {
    let now = Instant::now();
    let first = table(&["a"], 9, 0);
    let mut reports = all_report(&first, now);
    assert_eq!(next(&first, &reports, now, 1), None, "nothing to do");
    reports.record(says(info("b", &["ingester"]), 0, 0, &[]), now);
    let second = next(&first, &reports, now, 1).unwrap();
    assert_eq!((second.version, shares(&second)), (2, vec![9, 0]));

    reports.record(says(info("b", &["ingester"]), 2, 2, &[]), now);
    assert_eq!(next(&second, &reports, now, 1), None, "a does not know it");
    let third = next(&second, &all_report(&second, now), now, 1).unwrap();
    assert_eq!(shares(&third), [5, 4]);
    let moved = third.partitions.iter().find(|p| p.replicas[0].node == 2).unwrap();
    assert_eq!((nodes(&moved.former[0].replicas), moved.former[0].since), (vec![1], 3));

    // A report from before says nothing of what may have come in since.
    let old = all_report(&second, now);
    assert_eq!(next(&third, &old, now, 1), None);
    let last = settled(third, &[], now);
    assert_eq!((last.version, shares(&last)), (4, vec![5, 4]));
    assert!(last.partitions.iter().all(|p| p.former.is_empty()));
}

#[test]
fn three_ingesters_make_three_replicas() {
    let now = Instant::now();
    let first = table(&["a", "b", "c"], 9, 0);
    let own: Vec<u64> = first.partitions.iter().map(|p| p.replicas[0].id).collect();
    let mut reports = all_report(&first, now);
    let with_samples = says(first.nodes[0].info.clone(), 1, 1, &own);
    reports.record(with_samples, now);
    let second = next(&first, &reports, now, 1).unwrap();
    assert_eq!(shares(&second), [9, 9, 9]);
    let leads = |node| second.partitions.iter().filter(|p| p.replicas[0].node == node).count();
    assert_eq!([1, 2, 3].map(leads), [3, 3, 3]);

    // The first one still ships what it had.
    let mut reports = all_report(&second, now);
    reports.record(says(second.nodes[0].info.clone(), 1, 2, &own[..4]), now);
    let third = next(&second, &reports, now, 1).unwrap();
    let former = third.partitions.iter().filter(|p| !p.former.is_empty()).count();
    assert_eq!((former, &third.partitions[8].replicas), (4, &second.partitions[8].replicas));
}

#[test]
fn replicas_are_in_different_zones() {
    let now = Instant::now();
    let mut first = table(&["a", "b", "c", "d", "e", "f"], 12, 0);
    for (node, zone) in first.nodes.iter_mut().zip(["x", "x", "x", "y", "y", "z"]) {
        zone.clone_into(&mut node.info.zone);
    }
    let last = settled(first, &[], now);
    for partition in &last.partitions {
        let zones = partition.replicas.iter().map(|r| &last.node(r.node).unwrap().info.zone);
        assert_eq!(zones.collect::<BTreeSet<_>>().len(), 3, "{partition:?}");
    }
}

#[test]
fn ingesters_that_come_later_get_the_share_of_their_zone() {
    let now = Instant::now();
    for (zones, expected) in [("xyzzx", [6, 12, 6, 6, 6]), ("xxyyz", [6, 6, 6, 6, 12])] {
        let mut all = table(&["0"], 12, 0);
        "x".clone_into(&mut all.nodes[0].info.zone);
        for (at, zone) in zones.chars().enumerate().skip(1) {
            all.admit(NodeInfo { zone: zone.into(), ..info(&at.to_string(), &["ingester"]) }, 0);
            all = settled(all, &[], now);
        }
        assert_eq!(shares(&all), expected, "{zones}");
    }
}

#[test]
fn a_silent_replica_is_replaced_when_there_is_another_ingester() {
    let now = Instant::now();
    let three = settled(table(&["a", "b", "c"], 4, 0), &[], now);
    let later = now + Duration::from_secs(301);
    let mut reports = report(&three, &[3], now);
    for node in &three.nodes[..2] {
        reports.record(says(node.info.clone(), node.number, three.version, &[]), later);
    }
    assert_eq!(next(&three, &reports, later, 1), None, "two of three are better than one");

    reports.record(says(info("d", &["ingester"]), 0, 0, &[]), later);
    let four = next(&three, &reports, later, 1).unwrap();
    for node in four.nodes.iter().filter(|node| node.number != 3) {
        reports.record(says(node.info.clone(), node.number, four.version, &[]), later);
    }
    let moved = next(&four, &reports, later, 1).unwrap();
    assert_eq!(shares(&moved), [4, 4, 0, 4]);
    // What the silent one has is with the others, too.
    for node in moved.nodes.iter().filter(|node| node.number != 3) {
        reports.record(says(node.info.clone(), node.number, moved.version, &[]), later);
    }
    let last = next(&moved, &reports, later, 1).unwrap();
    assert!(last.partitions.iter().all(|p| p.former.is_empty()));
}

#[test]
fn a_group_that_has_lost_a_replica_for_good_is_renewed() {
    let now = Instant::now();
    let three = settled(table(&["a", "b", "c"], 4, 0), &[], now);
    let lost = three.partitions[2].replicas[1].id;
    let mut reports = all_report(&three, now);
    let mut said = says(three.nodes[0].info.clone(), 1, three.version, &[]);
    said.held.as_mut().unwrap().lost.insert(lost);
    reports.record(said, now);
    let next = next(&three, &reports, now, 1).unwrap();
    let changed = (0..4).filter(|p| next.partitions[*p] != three.partitions[*p]);
    assert_eq!(changed.collect::<Vec<_>>(), [2]);
    let new = nodes(&next.partitions[2].replicas);
    assert_eq!(BTreeSet::from_iter(new), BTreeSet::from([1, 2, 3]));
}

#[test]
fn a_former_group_whose_follower_is_lost_beside_one_given_up_is_dissolved() {
    let now = Instant::now();
    let mut table = settled(table(&["a", "b", "c", "d"], 1, 0), &[], now);
    let [leader, follower, third] = table.partitions[0].replicas[..] else { panic!("{table:?}") };
    table.host(0, &[1, 2, 3]);
    table.version += 1;
    let former_after = |table: &Table| {
        let mut reports = Reports::new(now);
        for node in &table.nodes {
            let mut said = says(node.info.clone(), node.number, table.version, &[]);
            let held = said.held.as_mut().unwrap();
            held.replicas.extend([leader.id, follower.id, third.id]);
            held.lost.insert(follower.id);
            reports.record(said, now);
        }
        let next = next(table, &reports, now, 1).unwrap_or_else(|| table.clone());
        assert_eq!(next.losses, []);
        next.partitions[0].former.iter().map(|group| group.replicas.clone()).collect::<Vec<_>>()
    };
    assert_eq!(former_after(&table), [[leader, follower, third]]);
    table.give_up(third.node, Some(0), 0);
    assert_eq!(former_after(&table)[..2], [[leader], [follower]]);
}

#[test]
fn replicas_whose_majority_is_given_up_ship_alone() {
    let now = Instant::now();
    let mut table = settled(table(&["a", "b", "c", "d"], 4, 0), &[], now);
    let whole = table.partitions.clone();
    table.give_up(1, None, 0);
    for (partition, before) in table.partitions.iter().zip(&whole) {
        assert_eq!((partition.replicas.len(), &partition.former), (3, &before.former));
    }
    table.give_up(2, None, 0);
    for (partition, before) in table.partitions.iter().zip(&whole) {
        let left: Vec<Replica> = before.replicas.iter().filter(|r| r.node > 2).copied().collect();
        if left.len() == 2 {
            assert_eq!(partition.replicas.len(), 3);
            continue;
        }
        assert_eq!(partition.replicas, []);
        assert_eq!(partition.former.len(), 1);
        assert_eq!(
            (partition.former[0].since, &partition.former[0].replicas),
            (table.version + 1, &left)
        );
    }
    assert!(Table::decode(&table.encode()).is_ok());
    // Others begin anew.
    assert_eq!(shares(&settled(table, &[], now)), [2, 2]);
}

#[test]
fn without_more_than_half_of_the_hosts_nothing_changes() {
    let now = Instant::now();
    let even = settled(table(&["a", "b"], 4, 0), &[], now);
    assert_eq!(shares(&even), [2, 2]);
    let version = even.version;
    let mut reports = report(&even, &[2], now);
    reports.record(says(info("c", &["ingester"]), 0, 0, &[]), now);
    assert_eq!(next(&even, &reports, now, 1), None);
    reports.record(says(even.nodes[1].info.clone(), 2, version, &[]), now);
    assert_eq!(next(&even, &reports, now, 1).unwrap().nodes.len(), 3);
    let later = now + Duration::from_secs(6);
    assert_eq!(next(&even, &reports, later, 1), None, "reports grow old");
}

#[test]
fn the_silent_keep_what_only_they_have_and_those_who_had_nothing_are_let_go() {
    let now = Instant::now();
    let mut first = table(&["a", "b", "c"], 9, 1);
    first.admit(info("q", &["querier"]), 0);
    let mut table = settled(first, &[], now);
    assert_eq!(shares(&table), [3, 3, 3, 0]);
    let mut reports = Reports::new(now);
    let mut at = now;
    for _ in 0..400 {
        at += Duration::from_secs(1);
        for node in table.nodes.iter().take(2) {
            reports.record(says(node.info.clone(), node.number, table.version, &[]), at);
        }
        if let Some(next) = next(&table, &reports, at, 1) {
            assert!(at >= now + Duration::from_secs(300));
            table = next;
        }
    }
    assert_eq!(shares(&table), [3, 3, 3], "c is silent, q is gone");
}

#[test]
fn a_leaving_node_goes_when_it_holds_nothing() {
    let now = Instant::now();
    let mut first = table(&["a", "b"], 4, 0);
    first.nodes[0].leaving = true;
    let moved = next(&first, &all_report(&first, now), now, 1).unwrap();
    assert_eq!(shares(&moved), [0, 4]);
    let mut reports = all_report(&moved, now);
    let held = first.partitions[3].replicas[0].id;
    reports.record(says(moved.nodes[0].info.clone(), 1, moved.version, &[held]), now);
    let third = next(&moved, &reports, now, 1).unwrap();
    assert_eq!(third.nodes.len(), 2, "3 has not shipped");
    let mut last = settled(third, &[], now);
    assert_eq!(last.nodes.iter().map(|node| node.number).collect::<Vec<_>>(), [2]);
    assert_eq!(controllers(&last), [2]);

    last.nodes[0].leaving = true;
    assert_eq!(next(&last, &all_report(&last, now), now, 1), None, "nobody else is there");
}

#[test]
fn a_group_counts_as_shipped_when_most_of_it_know_that_it_is_former() {
    let now = Instant::now();
    let mut moved = settled(table(&["a", "b", "c", "d", "e"], 1, 3), &[], now);
    let former = moved.partitions[0].replicas.clone();
    let nodes: Vec<u64> = former.iter().map(|replica| replica.node).collect();
    moved.host(0, &nodes);
    moved.version += 1;
    let has_shipped = |silent: &[u64]| {
        let mut reports = report(&moved, silent, now);
        for Replica { id, node } in former.iter().filter(|r| !silent.contains(&r.node)) {
            let mut said =
                says(moved.node(*node).unwrap().info.clone(), *node, moved.version, &[*id]);
            said.held.as_mut().unwrap().shipped.insert(*id);
            reports.record(said, now);
        }
        let mut next = moved.clone();
        forget_former(&mut next, &moved, &reports, now);
        next.partitions[0].former[0].shipped
    };
    assert!(has_shipped(&nodes[2..]));
    assert!(!has_shipped(&nodes[1..]));
}

#[test]
fn an_address_belongs_to_whoever_answers_there() {
    let now = Instant::now();
    let first = table(&["a", "b"], 2, 0);
    let mut reports = all_report(&first, now);
    let new = NodeInfo { folder: "new".to_owned(), ..first.nodes[1].info.clone() };
    reports.record(says(new.clone(), 0, 0, &[]), now);
    let second = next(&first, &reports, now, 1).unwrap();
    assert_eq!(second.nodes[1].info.address.to_string(), "node-2.invalid:1");
    assert_eq!(second.nodes[2].info, new);
    assert!(Table::decode(&second.encode()).is_ok());
}

#[test]
fn a_tenant_that_grows_is_spread_over_more_partitions() {
    let now = Instant::now();
    let mut table = settled(table(&["a", "b"], 8, 0), &[], now);
    let hour = 3_600_000;
    // What the two nodes count, when, and over how many partitions it is spread then.
    for (series, at, expected) in [
        ([150_000, 50_000], 0, 1),
        ([150_000, 60_000], 1, 2),
        // Those that have moved count twice for a while.
        ([300_000, 300_000], hour, 2),
        ([300_000, 300_000], hour + 1, 3),
        ([50_000, 0], 3 * hour, 3),
        ([9_000_000, 0], 4 * hour, 8),
    ] {
        let mut reports = all_report(&table, now);
        for (node, series) in table.nodes.iter().zip(series) {
            let mut said = says(node.info.clone(), node.number, table.version, &[]);
            said.held.as_mut().unwrap().active.insert("team".to_owned(), series);
            reports.record(said, now);
        }
        if let Some(next) = next(&table, &reports, now, at) {
            table = next;
        }
        let topology = Topology::of(&Table::decode(&table.encode()).unwrap(), None);
        assert_eq!(topology.spread("team").partitions, expected, "{series:?} at {at}");
        assert_eq!(topology.spread("other").partitions, 1);
    }
}

#[test]
fn the_format_rises_when_all_nodes_know_it() {
    let now = Instant::now();
    let first = table(&["a", "b"], 2, 0);
    let mut reports = all_report(&first, now);
    let newer = |at: usize| NodeInfo { format: FORMAT + 1, ..first.nodes[at].info.clone() };
    reports.record(says(newer(0), 1, 1, &[]), now);
    assert_eq!(next(&first, &reports, now, 1).unwrap().format, FORMAT);
    reports.record(says(newer(1), 2, 1, &[]), now);
    assert_eq!(next(&first, &reports, now, 1).unwrap().format, FORMAT + 1);
}

proptest! {
    /// From any placement the moves lead to an even one, and then end. Few of those with
    /// samples come at once, and what lies only on a silent node stays.
    #[test]
    fn partitions_are_spread_with_few_moves(
        hosts in prop::collection::vec(prop::option::of(1..=6_u64), 1..200),
        replication in prop::sample::select(vec![1, 3]),
        loaded in prop::collection::btree_set(0..200_u32, 0..200),
        silent in prop::option::of(1..=6_u64),
    ) {
        let mut table = table(&["a", "b", "c", "d", "e", "f"], hosts.len() as u32, replication);
        for (partition, host) in (0..).zip(&hosts) {
            table.partitions[partition as usize] = Default::default();
            if let Some(host) = host {
                table.host(partition, &[*host]);
            }
        }
        let before = table.hosted();
        let free: Vec<u64> = (1..=6).filter(|node| Some(*node) != silent).collect();
        let mut count = 0;
        for _ in 0..200 {
            let held = loaded.iter().filter_map(|p| table.partitions.get(*p as usize));
            let held = held.flat_map(|partition| &partition.replicas).map(|replica| replica.id);
            let hosts = Hosts {
                free: free.iter().map(|node| (*node, "")).collect(),
                staying: (1..=6).collect(),
                answering: free.iter().copied().collect(),
                held: held.collect(),
                lost: BTreeSet::new(),
                wanted: replication as usize,
            };
            let moves = moves(&table, &hosts);
            if moves.is_empty() {
                break;
            }
            let was_hosted = |p: &u32| !table.partitions[*p as usize].replicas.is_empty();
            let with_samples = moves.iter().filter(|(p, _)| loaded.contains(p) && was_hosted(p));
            prop_assert!(with_samples.count() <= 16);
            count += moves.iter().filter(|(p, _)| was_hosted(p)).count();
            for (partition, nodes) in moves {
                prop_assert!(nodes.iter().all(|node| free.contains(node)));
                table.host(partition, &nodes);
                table.partitions[partition as usize].former.clear();
            }
        }
        let hosted = table.hosted();
        let shares: Vec<usize> = free.iter().map(|n| hosted.get(n).map_or(0, Vec::len)).collect();
        prop_assert!(shares.iter().max().unwrap() - shares.iter().min().unwrap() <= 1, "{:?}", shares);
        if let Some(silent) = silent {
            prop_assert_eq!(before.get(&silent), hosted.get(&silent));
        }
        if replication == 1 {
            let share = shares.iter().sum::<usize>() / free.len();
            let surplus =
                free.iter().map(|n| before.get(n).map_or(0, Vec::len).saturating_sub(share));
            prop_assert!(count <= surplus.sum::<usize>(), "{} moves", count);
        }
    }
}

#[test]
fn a_replica_that_differs_from_most_of_its_group_is_replaced() {
    let now = Instant::now();
    let before = settled(table(&["a", "b", "c"], 1, 3), &[], now);
    let group = before.partitions[0].replicas.clone();
    assert_eq!(group.len(), 3);
    // The index of the last seal and the digest, by replica.
    let after = |digests: [Option<(u64, u64)>; 3]| {
        let mut reports = Reports::new(now);
        for (replica, digest) in group.iter().zip(digests) {
            let node = before.node(replica.node).unwrap();
            let mut said = says(node.info.clone(), node.number, before.version, &[replica.id]);
            let held = said.held.as_mut().unwrap();
            held.digests = digest.map(|digest| (replica.id, digest)).into_iter().collect();
            reports.record(said, now);
        }
        next(&before, &reports, now, 1)
    };
    let (right, wrong) = (Some((7, 70)), Some((7, 71)));
    assert_eq!(after([right, right, right]), None);
    assert_eq!(after([right, right, Some((5, 50))]), None, "it is behind");
    assert_eq!(after([right, wrong, None]), None, "nobody knows which");
    assert_eq!(after([right, wrong, Some((7, 72))]), None, "nobody knows which");
    for at in 0..3 {
        let mut digests = [right; 3];
        digests[at] = wrong;
        let next = after(digests).expect("a new version");
        let left: Vec<u64> = next.partitions[0].replicas.iter().map(|r| r.node).collect();
        let mut expected: Vec<u64> = group.iter().map(|replica| replica.node).collect();
        expected[at] = 0;
        assert_eq!((left, &next.losses[..]), (expected, &[][..]));
        let healed = settled(next, &[], now);
        assert!(healed.partitions[0].replicas.iter().all(|replica| replica.node != 0));
    }
}
