//! Unit tests of the controller's reconciliation logic.

use std::collections::BTreeSet;
use std::time::Duration;

use proptest::prelude::*;
use tokio::time::Instant;
use varve_model::format;

use crate::balance::{Hosts, moves};
use crate::reconcile::{controllers, next_table, update_former_groups};
use crate::reports::{Report, Reports};
use crate::table::{NodeInfo, Replica};
use crate::{Address, ReplicaReport, Table, Topology};

pub(super) fn info(name: &str, roles: &[&str]) -> NodeInfo {
    let address = Address::Remote(format!("{name}:1"));
    let roles = roles.iter().map(|role| (*role).to_owned()).collect();
    NodeInfo {
        data_dir_id: name.to_owned(),
        name: name.to_owned(),
        data_dir_path: String::new(),
        address,
        zone: String::new(),
        roles,
        format: format::NEWEST,
    }
}

/// Builds a table of the named ingesters, in which the first hosts all partitions.
pub(super) fn table(names: &[&str], partitions: u32, replication: u32) -> Table {
    let first = info(names[0], &["ingester"]);
    let mut table = Table::bootstrap("c".to_owned(), first, (partitions, replication), 0);
    for name in &names[1..] {
        table.admit(info(name, &["ingester"]), 0);
    }
    table
}

pub(super) fn build_report(info: NodeInfo, node: u64, version: u64, held: &[u64]) -> Report {
    let held = Some(ReplicaReport {
        replicas: held.iter().copied().collect(),
        ..ReplicaReport::default()
    });
    Report {
        process: info.data_dir_id.clone(),
        info,
        node,
        version,
        replica_report: held,
        checkpoint_ms: 0,
        problems: vec![],
        clock_offset_ms: 0,
    }
}

/// Builds a report from every node that is not in `down`. No node reports any data.
pub(super) fn report(table: &Table, down: &[u64], now: Instant) -> Reports {
    let mut reports = Reports::new(now);
    for node in table.nodes.iter().filter(|node| !down.contains(&node.number)) {
        reports.record(build_report(node.info.clone(), node.number, table.version, &[]), now);
    }
    reports
}

pub(super) fn all_report(table: &Table, now: Instant) -> Reports {
    report(table, &[], now)
}

/// Reconciles a table until it no longer changes.
pub(super) fn converge(mut table: Table, down: &[u64], now: Instant) -> Table {
    for _ in 0..100 {
        match next_table(&table, &report(&table, down, now), now, 1) {
            Some(next) => table = next,
            None => return table,
        }
    }
    panic!("reconciliation does not converge");
}

pub(super) fn shares(table: &Table) -> Vec<usize> {
    table.nodes.iter().map(|n| table.hosted().get(&n.number).map_or(0, Vec::len)).collect()
}

/// Returns the nodes of a group's replicas.
fn nodes(replicas: &[Replica]) -> Vec<u64> {
    replicas.iter().map(|replica| replica.node).collect()
}

#[test]
fn new_node_gets_partitions_only_after_all_nodes_have_the_new_table() {
    let now = Instant::now();
    let first = table(&["a"], 9, 1);
    let mut reports = all_report(&first, now);
    assert_eq!(next_table(&first, &reports, now, 1), None, "nothing to do");
    reports.record(build_report(info("b", &["ingester"]), 0, 0, &[]), now);
    let second = next_table(&first, &reports, now, 1).unwrap();
    assert_eq!((second.version, shares(&second)), (2, vec![9, 0]));

    reports.record(build_report(info("b", &["ingester"]), 2, 2, &[]), now);
    assert_eq!(next_table(&second, &reports, now, 1), None, "node a does not know node b yet");
    let third = next_table(&second, &all_report(&second, now), now, 1).unwrap();
    assert_eq!(shares(&third), [5, 4]);
    let moved = third.partitions.iter().find(|p| p.replicas[0].node == 2).unwrap();
    assert_eq!((nodes(&moved.former[0].replicas), moved.former[0].since), (vec![1], 3));

    // Reports for the previous version do not prove that the former group is empty.
    let old = all_report(&second, now);
    assert_eq!(next_table(&third, &old, now, 1), None);
    let last = converge(third, &[], now);
    assert_eq!(shares(&last), [5, 4]);
    assert!(last.groups().all(|(_, group)| group[0].id >= last.reach_since));
    assert!(last.partitions.iter().all(|p| p.former.is_empty()));
}

#[test]
fn partitions_get_three_replicas_once_there_are_three_ingesters() {
    let now = Instant::now();
    let first = table(&["a", "b", "c"], 9, 0);
    let own: Vec<u64> = first.partitions.iter().map(|p| p.replicas[0].id).collect();
    let mut reports = all_report(&first, now);
    let with_samples = build_report(first.nodes[0].info.clone(), 1, 1, &own);
    reports.record(with_samples, now);
    let second = next_table(&first, &reports, now, 1).unwrap();
    assert_eq!(shares(&second), [9, 9, 9]);
    let leads = |node| second.partitions.iter().filter(|p| p.replicas[0].node == node).count();
    assert_eq!([1, 2, 3].map(leads), [3, 3, 3]);

    // The first node is still shipping its old replicas.
    let mut reports = all_report(&second, now);
    reports.record(build_report(second.nodes[0].info.clone(), 1, 2, &own[..4]), now);
    let third = next_table(&second, &reports, now, 1).unwrap();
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
    let last = converge(first, &[], now);
    for partition in &last.partitions {
        let zones = partition.replicas.iter().map(|r| &last.node(r.node).unwrap().info.zone);
        assert_eq!(zones.collect::<BTreeSet<_>>().len(), 3, "{partition:?}");
    }
}

#[test]
fn added_ingesters_share_the_load_of_their_zone() {
    let now = Instant::now();
    for (zones, expected) in [("xyzzx", [6, 12, 6, 6, 6]), ("xxyyz", [6, 6, 6, 6, 12])] {
        let mut all = table(&["0"], 12, 0);
        "x".clone_into(&mut all.nodes[0].info.zone);
        for (at, zone) in zones.chars().enumerate().skip(1) {
            all.admit(NodeInfo { zone: zone.into(), ..info(&at.to_string(), &["ingester"]) }, 0);
            all = converge(all, &[], now);
        }
        assert_eq!(shares(&all), expected, "{zones}");
    }
}

#[test]
fn down_replica_is_replaced_when_another_ingester_exists() {
    let now = Instant::now();
    let three = converge(table(&["a", "b", "c"], 4, 0), &[], now);
    let later = now + Duration::from_secs(301);
    let mut reports = report(&three, &[3], now);
    for node in &three.nodes[..2] {
        reports.record(build_report(node.info.clone(), node.number, three.version, &[]), later);
    }
    assert_eq!(
        next_table(&three, &reports, later, 1),
        None,
        "the group keeps its two live replicas"
    );

    reports.record(build_report(info("d", &["ingester"]), 0, 0, &[]), later);
    let four = next_table(&three, &reports, later, 1).unwrap();
    for node in four.nodes.iter().filter(|node| node.number != 3) {
        reports.record(build_report(node.info.clone(), node.number, four.version, &[]), later);
    }
    let moved = next_table(&four, &reports, later, 1).unwrap();
    assert_eq!(shares(&moved), [4, 4, 0, 4]);
    // The other replicas also have the down node's data, so the former groups can be dropped.
    for node in moved.nodes.iter().filter(|node| node.number != 3) {
        reports.record(build_report(node.info.clone(), node.number, moved.version, &[]), later);
    }
    let last = next_table(&moved, &reports, later, 1).unwrap();
    assert!(last.partitions.iter().all(|p| p.former.is_empty()));
}

#[test]
fn group_with_a_lost_replica_is_replaced() {
    let now = Instant::now();
    let three = converge(table(&["a", "b", "c"], 4, 0), &[], now);
    let lost = three.partitions[2].replicas[1].id;
    let mut reports = all_report(&three, now);
    let mut node_report = build_report(three.nodes[0].info.clone(), 1, three.version, &[]);
    node_report.replica_report.as_mut().unwrap().lost.insert(lost);
    reports.record(node_report, now);
    let next = next_table(&three, &reports, now, 1).unwrap();
    let changed = (0..4).filter(|p| next.partitions[*p] != three.partitions[*p]);
    assert_eq!(changed.collect::<Vec<_>>(), [2]);
    let new = nodes(&next.partitions[2].replicas);
    assert_eq!(BTreeSet::from_iter(new), BTreeSet::from([1, 2, 3]));
}

#[test]
fn former_group_without_a_working_majority_is_dissolved() {
    let now = Instant::now();
    let mut table = converge(table(&["a", "b", "c", "d"], 1, 0), &[], now);
    let [leader, follower, third] = table.partitions[0].replicas[..] else { panic!("{table:?}") };
    table.host(0, &[1, 2, 3]);
    table.version += 1;
    let former_after = |table: &Table| {
        let mut reports = Reports::new(now);
        for node in &table.nodes {
            let mut node_report = build_report(node.info.clone(), node.number, table.version, &[]);
            let held = node_report.replica_report.as_mut().unwrap();
            held.replicas.extend([leader.id, follower.id, third.id]);
            held.lost.insert(follower.id);
            reports.record(node_report, now);
        }
        let next = next_table(table, &reports, now, 1).unwrap_or_else(|| table.clone());
        assert_eq!(next.losses, []);
        next.partitions[0].former.iter().map(|group| group.replicas.clone()).collect::<Vec<_>>()
    };
    assert_eq!(former_after(&table), [[leader, follower, third]]);
    table.forget_node(third.node, Some(0), 0);
    assert_eq!(former_after(&table)[..2], [[leader], [follower]]);
}

#[test]
fn group_is_dissolved_when_its_majority_is_forgotten() {
    let now = Instant::now();
    let mut table = converge(table(&["a", "b", "c", "d"], 4, 0), &[], now);
    let whole = table.partitions.clone();
    table.forget_node(1, None, 0);
    for (partition, before) in table.partitions.iter().zip(&whole) {
        assert_eq!((partition.replicas.len(), &partition.former), (3, &before.former));
    }
    table.forget_node(2, None, 0);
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
    // Each remaining node gets a replica of every partition.
    assert_eq!(shares(&converge(table, &[], now)), [4, 4]);
}

#[test]
fn table_does_not_change_without_a_majority() {
    let now = Instant::now();
    let even = converge(table(&["a", "b"], 4, 1), &[], now);
    assert_eq!(shares(&even), [2, 2]);
    let version = even.version;
    let mut reports = report(&even, &[2], now);
    reports.record(build_report(info("c", &["ingester"]), 0, 0, &[]), now);
    assert_eq!(next_table(&even, &reports, now, 1), None);
    reports.record(build_report(even.nodes[1].info.clone(), 2, version, &[]), now);
    assert_eq!(next_table(&even, &reports, now, 1).unwrap().nodes.len(), 3);
    let later = now + Duration::from_secs(6);
    assert_eq!(next_table(&even, &reports, later, 1), None, "the reports have expired");
}

#[test]
fn down_ingester_keeps_sole_replicas_and_down_querier_is_removed() {
    let now = Instant::now();
    let mut first = table(&["a", "b", "c"], 9, 1);
    first.admit(info("q", &["querier"]), 0);
    let mut table = converge(first, &[], now);
    assert_eq!(shares(&table), [3, 3, 3, 0]);
    let mut reports = Reports::new(now);
    let mut at = now;
    for _ in 0..400 {
        at += Duration::from_secs(1);
        for node in table.nodes.iter().take(2) {
            reports.record(build_report(node.info.clone(), node.number, table.version, &[]), at);
        }
        if let Some(next) = next_table(&table, &reports, at, 1) {
            assert!(at >= now + Duration::from_secs(300));
            table = next;
        }
    }
    assert_eq!(
        shares(&table),
        [3, 3, 3],
        "ingester c keeps its partitions, and querier q is removed"
    );
}

#[test]
fn draining_node_is_removed_once_it_holds_no_data() {
    let now = Instant::now();
    let mut first = table(&["a", "b"], 4, 0);
    first.nodes[0].leaving = true;
    let moved = next_table(&first, &all_report(&first, now), now, 1).unwrap();
    assert_eq!(shares(&moved), [0, 4]);
    let mut reports = all_report(&moved, now);
    let held = first.partitions[3].replicas[0].id;
    reports.record(build_report(moved.nodes[0].info.clone(), 1, moved.version, &[held]), now);
    let third = next_table(&moved, &reports, now, 1).unwrap();
    assert_eq!(third.nodes.len(), 2, "partition 3 has not shipped");
    let mut last = converge(third, &[], now);
    assert_eq!(last.nodes.iter().map(|node| node.number).collect::<Vec<_>>(), [2]);
    assert_eq!(controllers(&last), [2]);

    last.nodes[0].leaving = true;
    assert_eq!(
        next_table(&last, &all_report(&last, now), now, 1),
        None,
        "no other ingester can take over"
    );
}

#[test]
fn former_group_is_marked_shipped_only_after_a_majority_sees_the_move() {
    let now = Instant::now();
    let mut moved = converge(table(&["a", "b", "c", "d", "e"], 1, 3), &[], now);
    let former = moved.partitions[0].replicas.clone();
    let nodes: Vec<u64> = former.iter().map(|replica| replica.node).collect();
    moved.host(0, &nodes);
    moved.version += 1;
    let has_shipped = |down: &[u64]| {
        let mut reports = report(&moved, down, now);
        for Replica { id, node } in former.iter().filter(|r| !down.contains(&r.node)) {
            let mut node_report =
                build_report(moved.node(*node).unwrap().info.clone(), *node, moved.version, &[*id]);
            node_report.replica_report.as_mut().unwrap().shipped.insert(*id);
            reports.record(node_report, now);
        }
        let mut next = moved.clone();
        update_former_groups(&mut next, &moved, &reports, now);
        next.partitions[0].former[0].shipped
    };
    assert!(has_shipped(&nodes[2..]));
    assert!(!has_shipped(&nodes[1..]));
}

#[test]
fn new_process_takes_over_the_address_of_an_old_node() {
    let now = Instant::now();
    let first = table(&["a", "b"], 2, 0);
    let mut reports = all_report(&first, now);
    let new =
        NodeInfo { address: first.nodes[1].info.address.clone(), ..info("new", &["ingester"]) };
    reports.record(build_report(new.clone(), 0, 0, &[]), now);
    let second = next_table(&first, &reports, now, 1).unwrap();
    assert_eq!(second.nodes[1].info.address.to_string(), "node-2.invalid:1");
    assert_eq!(second.nodes[2].info, new);
    assert!(Table::decode(&second.encode()).is_ok());
}

#[test]
fn downtime_of_a_node_whose_address_was_taken_starts_at_its_last_report() {
    let (table, start) = (table(&["a", "b"], 2, 0), Instant::now());
    let (old, reported) = (table.nodes[1].info.clone(), start + Duration::from_secs(3600));
    let new = NodeInfo { address: old.address.clone(), ..info("new", &["ingester"]) };
    let mut reports = all_report(&table, start);
    reports.record(build_report(old, 2, table.version, &[]), reported);
    let downtime = Duration::from_secs(10);
    let now = reported + downtime;
    reports.record(build_report(new, 0, 0, &[]), now);
    reports.prune(&table, now);
    assert_eq!(reports.time_since_report("b", now), downtime);
    assert_eq!(reports.time_unavailable("b", now), downtime);
}

#[test]
fn growing_tenant_is_spread_over_more_partitions() {
    let now = Instant::now();
    let mut table = converge(table(&["a", "b"], 60, 0), &[], now);
    // Each case lists the estimates of the two nodes and the tenant's expected number of partitions.
    for (series, expected) in [
        ([200_000, 200_000], 1),
        ([0, 200_001], 4),
        ([1_000_000, 1_000_000], 4),
        ([1_000_001, 0], 8),
        ([12_800_000, 0], 8),
        ([12_800_001, 12_800_000], 9),
        ([50_000, 0], 9),
        ([15_999_999, 0], 16),
        ([16_000_000, 0], 16),
        ([50_000_000, 49_000_000], 32),
        ([57_600_000, 0], 48),
        ([u64::MAX, 0], 60),
    ] {
        let mut reports = all_report(&table, now);
        for (node, series) in table.nodes.iter().zip(series) {
            let mut node_report = build_report(node.info.clone(), node.number, table.version, &[]);
            node_report.replica_report.as_mut().unwrap().active.insert("team".to_owned(), series);
            reports.record(node_report, now);
        }
        if let Some(next) = next_table(&table, &reports, now, 1) {
            table = next;
        }
        let topology = Topology::of(&Table::decode(&table.encode()).unwrap(), None);
        assert_eq!(topology.spread("team"), expected, "{series:?}");
        assert_eq!(topology.spread("other"), 1);
    }
}

#[test]
fn format_is_raised_only_when_every_node_has_saved_its_support() {
    let (now, old, new) = (Instant::now(), format::NEWEST, format::NEWEST + 1);
    let mut table = converge(table(&["a", "b", "c"], 2, 0), &[], now);
    let format_after = |table: &Table, reports: &Reports| {
        next_table(table, reports, now, 1).map_or(table.format, |next| next.format)
    };
    let with_report = |table: &Table, info: NodeInfo, node: u64, version: u64| {
        let mut reports = all_report(table, now);
        reports.record(build_report(info, node, version, &[]), now);
        reports
    };
    let (old_node, version) = (table.nodes[2].info.clone(), table.version);
    let new_node = NodeInfo { format: new, ..old_node.clone() };
    table.nodes[..2].iter_mut().for_each(|node| node.info.format = new);
    assert_eq!(format_after(&table, &all_report(&table, now)), old);
    assert_eq!(format_after(&table, &with_report(&table, new_node.clone(), 3, version)), old);

    table.nodes[2].info.format = new;
    let joining = with_report(&table, info("q", &["querier"]), 0, version);
    for (case, reports) in [
        ("down", &report(&table, &[3], now)),
        ("outdated", &with_report(&table, new_node, 3, version - 1)),
        ("rolled back", &with_report(&table, old_node, 3, version)),
        ("joining", &joining),
    ] {
        assert_eq!(format_after(&table, reports), old, "a node is {case}");
    }
    assert_eq!(format_after(&table, &all_report(&table, now)), new);

    table.format = new;
    assert_eq!(next_table(&table, &joining, now, 1), None, "an older build is not admitted");
}

proptest! {
    /// Rebalancing converges to a balanced placement from any initial placement. Only a few
    /// non-empty partitions move at once. Partitions whose only replica is on a down node do not
    /// move.
    #[test]
    fn rebalancing_converges_with_few_moves(
        hosts in prop::collection::vec(prop::option::of(1..=6_u64), 1..200),
        replication in prop::sample::select(vec![1, 3]),
        loaded in prop::collection::btree_set(0..200_u32, 0..200),
        down in prop::option::of(1..=6_u64),
    ) {
        let mut table = table(&["a", "b", "c", "d", "e", "f"], hosts.len() as u32, replication);
        for (partition, host) in (0..).zip(&hosts) {
            table.partitions[partition as usize] = Default::default();
            if let Some(host) = host {
                table.host(partition, &[*host]);
            }
        }
        let before = table.hosted();
        let eligible: Vec<u64> = (1..=6).filter(|node| Some(*node) != down).collect();
        let mut count = 0;
        for _ in 0..200 {
            let held = loaded.iter().filter_map(|p| table.partitions.get(*p as usize));
            let held = held.flat_map(|partition| &partition.replicas).map(|replica| replica.id);
            let hosts = Hosts {
                eligible: eligible.iter().copied().collect(),
                staying: (1..=6).map(|node| (node, "")).collect(),
                live: eligible.iter().copied().collect(),
                with_data: held.collect(),
                lost: BTreeSet::new(),
                is_ingester_starting: false,
                replication_factor: replication as usize,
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
                prop_assert!(nodes.iter().all(|node| eligible.contains(node)));
                table.host(partition, &nodes);
                table.partitions[partition as usize].former.clear();
            }
        }
        let hosted = table.hosted();
        let shares: Vec<usize> = eligible.iter().map(|n| hosted.get(n).map_or(0, Vec::len)).collect();
        prop_assert!(shares.iter().max().unwrap() - shares.iter().min().unwrap() <= 1, "{:?}", shares);
        if let Some(down) = down {
            prop_assert_eq!(before.get(&down), hosted.get(&down));
        }
        if replication == 1 {
            let share = shares.iter().sum::<usize>() / eligible.len();
            let surplus =
                eligible.iter().map(|n| before.get(n).map_or(0, Vec::len).saturating_sub(share));
            prop_assert!(count <= surplus.sum::<usize>(), "{} moves", count);
        }
    }
}

#[test]
fn diverged_replica_is_replaced() {
    let now = Instant::now();
    let before = converge(table(&["a", "b", "c"], 1, 3), &[], now);
    let group = before.partitions[0].replicas.clone();
    assert_eq!(group.len(), 3);
    // For each replica, `digests` holds the log index of its last seal and its digest at that
    // index.
    let after = |digests: [Option<(u64, u64)>; 3]| {
        let mut reports = Reports::new(now);
        for (replica, digest) in group.iter().zip(digests) {
            let node = before.node(replica.node).unwrap();
            let mut node_report =
                build_report(node.info.clone(), node.number, before.version, &[replica.id]);
            let held = node_report.replica_report.as_mut().unwrap();
            held.digests = digest.map(|digest| (replica.id, digest)).into_iter().collect();
            reports.record(node_report, now);
        }
        next_table(&before, &reports, now, 1)
    };
    let (right, wrong) = (Some((7, 70)), Some((7, 71)));
    assert_eq!(after([right, right, right]), None);
    assert_eq!(after([right, right, Some((5, 50))]), None, "the third replica is only behind");
    assert_eq!(after([right, wrong, None]), None, "no digest has a majority");
    assert_eq!(after([right, wrong, Some((7, 72))]), None, "no digest has a majority");
    for at in 0..3 {
        let mut digests = [right; 3];
        digests[at] = wrong;
        let next = after(digests).expect("the table changes");
        let left: Vec<u64> = next.partitions[0].replicas.iter().map(|r| r.node).collect();
        let mut expected: Vec<u64> = group.iter().map(|replica| replica.node).collect();
        expected[at] = 0;
        assert_eq!((left, &next.losses[..]), (expected, &[][..]));
        let healed = converge(next, &[], now);
        assert!(healed.partitions[0].replicas.iter().all(|replica| replica.node != 0));
    }
}
