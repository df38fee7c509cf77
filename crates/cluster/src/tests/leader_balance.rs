//! Tests that the controller spreads the preferred leaders of each tenant.

use proptest::prelude::*;
use tokio::time::Instant;

use super::reconcile::{converge, table};
use super::series_balance::balanced;
use crate::{Table, partition_order};

const NODES: [&str; 5] = ["a", "b", "c", "d", "e"];

fn cluster(nodes: usize, partitions: u32) -> Table {
    converge(table(&NODES[..nodes], partitions, 3), &[], Instant::now())
}

/// Returns how many of a tenant's partitions each node leads.
fn leads(table: &Table, tenant: &str) -> Vec<usize> {
    let order = partition_order(tenant, table.partitions.len() as u32);
    let own = &order[..table.reach[tenant] as usize];
    let leader = |partition: &u32| table.partitions[*partition as usize].replicas[0].node;
    let count = |node| own.iter().filter(|partition| leader(partition) == node).count();
    table.nodes.iter().map(|node| count(node.number)).collect()
}

#[test]
fn each_of_four_nodes_leads_two_of_eight_partitions() {
    let placed = cluster(4, 256);
    for tenant in (0..50).map(|n| format!("tenant-{n}")) {
        let mut before = placed.clone();
        before.reach.insert(tenant.clone(), 8);
        let after = converge(before, &[], Instant::now());
        assert_eq!(leads(&after, &tenant), [2; 4], "{tenant}");
        assert_eq!(after.next_replica, placed.next_replica, "no partition has moved");
    }
}

#[test]
fn node_that_is_down_neither_gains_nor_loses_leaders() {
    for (down, expected) in [(1, [8, 0, 0]), (3, [4, 4, 0])] {
        let mut table = cluster(3, 8);
        table.partitions.iter_mut().for_each(|p| p.replicas.sort_by_key(|replica| replica.node));
        table.reach.insert("team".to_owned(), 8);
        assert_eq!(leads(&converge(table, &[down], Instant::now()), "team"), expected);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn balancing_of_tenants_and_series_converges(
        sizes in prop::collection::vec(0..2_000_000_u64, 24),
        reaches in prop::collection::vec(2..24_u32, 1..5),
    ) {
        let mut table = cluster(5, 24);
        table.reach.extend((0..).zip(reaches).map(|(n, reach)| (format!("tenant-{n}"), reach)));
        balanced(table, &sizes);
    }
}
