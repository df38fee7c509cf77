//! Tests that the controller balances active series, and then leaves the placement unchanged.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use tokio::time::Instant;

use super::reconcile::{build_report, converge, shares, table};
use crate::Table;
use crate::reconcile::next_table;
use crate::reports::Reports;

const HOUR_MS: i64 = 3_600_000;
const NODES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// Returns the next table version if partition `i` has `sizes[i]` active series.
fn next(table: &Table, sizes: &[u64], down: &[u64], now_ms: i64) -> Option<Table> {
    let now = Instant::now();
    let mut reports = Reports::new(now);
    for node in table.nodes.iter().filter(|node| !down.contains(&node.number)) {
        let mut report = build_report(node.info.clone(), node.number, table.version, &[]);
        let held = report.replica_report.as_mut().unwrap();
        for (partition, size) in table.partitions.iter().zip(sizes).filter(|(_, size)| **size > 0) {
            let own = partition.replicas.iter().filter(|replica| replica.node == node.number);
            held.replicas.extend(own.map(|replica| replica.id));
            if partition.replicas[0].node == node.number {
                held.series.insert(partition.replicas[0].id, *size);
            }
        }
        reports.record(report, now);
    }
    next_table(table, &reports, now, now_ms)
}

/// Reconciles once an hour until the table no longer changes.
pub(super) fn balanced(mut table: Table, sizes: &[u64]) -> Table {
    for _ in 0..200 {
        match next(&table, sizes, &[], table.moved_ms + HOUR_MS) {
            Some(next) => table = next,
            None => return table,
        }
    }
    panic!("balancing does not converge");
}

/// Returns the series of the fullest node, counting the first `replicas` replicas of each group.
fn fullest(table: &Table, sizes: &[u64], replicas: usize) -> u64 {
    let mut loads = BTreeMap::<u64, u64>::new();
    for (partition, size) in table.partitions.iter().zip(sizes) {
        for replica in partition.replicas.iter().take(replicas) {
            *loads.entry(replica.node).or_default() += size;
        }
    }
    loads.into_values().max().unwrap()
}

/// Returns a cluster whose second node leads all partitions that have series, and their sizes.
fn skewed(nodes: usize) -> (Table, Vec<u64>) {
    let table = converge(table(&NODES[..nodes], 60, 3), &[], Instant::now());
    let mut sizes = vec![0; 60];
    let led = table.partitions.iter().zip(&mut sizes).filter(|(p, _)| p.replicas[0].node == 2);
    assert_eq!(led.take(6).map(|(_, size)| *size = 1_000_000).count(), 6);
    (table, sizes)
}

#[test]
fn series_of_a_full_node_are_spread_over_all_nodes() {
    let (before, sizes) = skewed(6);
    let after = balanced(before.clone(), &sizes);
    assert_eq!(fullest(&after, &sizes, 3), 3_000_000);
    assert!(fullest(&after, &sizes, 1) <= 2_000_000);
    assert_eq!(shares(&after), shares(&before));
}

#[test]
fn leaders_change_without_moving_partitions() {
    let (before, sizes) = skewed(3);
    let after = balanced(before.clone(), &sizes);
    assert_eq!((fullest(&after, &sizes, 1), after.next_replica), (2_000_000, before.next_replica));
}

#[test]
fn series_are_balanced_only_in_a_stable_cluster() {
    let (mut table, sizes) = skewed(6);
    assert_eq!(next(&table, &sizes, &[], table.moved_ms + 60_000), None, "after a move");
    assert_eq!(next(&table, &sizes, &[6], HOUR_MS), None, "while a node is down");
    let small: Vec<u64> = sizes.iter().map(|size| size / 100).collect();
    assert_eq!(next(&table, &small, &[], HOUR_MS), None, "for few series");
    table.spread.insert("team".to_owned(), crate::Spread { partitions: 4, since_ms: HOUR_MS });
    assert_eq!(next(&table, &sizes, &[], HOUR_MS + 60_000), None, "after a split");
    assert!(next(&table, &sizes, &[], 2 * HOUR_MS).is_some());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn balancing_converges_and_keeps_replicas_in_different_zones(
        sizes in prop::collection::vec(prop_oneof![Just(0), 0..2_000_000_u64], 24),
    ) {
        let mut before = table(&NODES, 24, 3);
        for (node, zone) in before.nodes.iter_mut().zip(["x", "x", "y", "y", "z", "z"]) {
            zone.clone_into(&mut node.info.zone);
        }
        let before = converge(before, &[], Instant::now());
        let after = balanced(before.clone(), &sizes);
        prop_assert!(fullest(&after, &sizes, 3) <= fullest(&before, &sizes, 3));
        for partition in &after.partitions {
            let zones = partition.replicas.iter().map(|r| &after.node(r.node).unwrap().info.zone);
            prop_assert_eq!(zones.collect::<BTreeSet<_>>().len(), 3);
        }
    }

    #[test]
    fn fluctuating_series_cause_no_moves(
        noise in prop::collection::vec(prop::collection::vec(950_000..1_050_000_u64, 7), 10),
    ) {
        // Seven partitions cannot be divided evenly, so some nodes always have one more than others.
        let sizes = |large: &[u64]| [large, &[0; 13]].concat();
        let table = converge(table(&NODES[..5], 20, 3), &[], Instant::now());
        let table = balanced(table, &sizes(&[1_000_000; 7]));
        for large in noise {
            prop_assert_eq!(next(&table, &sizes(&large), &[], table.moved_ms + HOUR_MS), None);
        }
    }
}
