//! Evens out the active series that the ingesters hold and lead.
//!
//! `balance.rs` gives all nodes the same number of replicas, but partitions differ in size. This
//! module *exchanges* a large replica of a full node with a small replica of another node. An
//! exchange leaves the replica counts unchanged, so the two modules never undo each other's moves.
//!
//! A move ships a partition early, so the controller acts only on a large imbalance in a stable
//! cluster. Changing the preferred leader of a group moves no data.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use varve_runtime::failpoint;

use crate::Table;
use crate::balance::{Hosts, nodes_after_move};
use crate::leader_balance::{LeaderChange, TenantLoads};

/// Minimum time between a move or a split and the next balancing, in milliseconds. By then, moved
/// series count as active only in their new replicas.
const SETTLE_MS: i64 = 20 * 60_000;
/// Minimum difference between the series of two nodes that causes a change.
const MIN_GAP_SERIES: u64 = 100_000;
/// Minimum difference between the series of two nodes, in percent of the fuller node's series.
const MIN_GAP_PERCENT: u64 = 15;
/// Minimum number of series that a change must transfer.
const MIN_TRANSFER_SERIES: u64 = 25_000;
/// Maximum number of nodes whose replicas are exchanged with emptier nodes in one table version.
const MAX_SOURCES: usize = 8;

/// The active series on each node, by node ID.
type Loads = BTreeMap<u64, u64>;

/// Exchanges replicas and changes preferred leaders to balance the active series. `series` holds
/// the counts that the leaders have reported, by replica ID.
pub(crate) fn balance_series(
    table: &mut Table,
    hosts: &Hosts<'_>,
    series: &BTreeMap<u64, u64>,
    now_ms: i64,
) {
    if !has_settled(table, now_ms) {
        return;
    }
    let Some(sizes) = partition_sizes(table, hosts, series) else { return };
    let has_exchanged = exchange_replicas(table, hosts, &sizes);
    if change_leaders(table, hosts, &sizes) || has_exchanged {
        table.moved_ms = now_ms;
    }
}

/// Returns whether [`SETTLE_MS`] has passed since the last move or split.
fn has_settled(table: &Table, now_ms: i64) -> bool {
    failpoint!("cluster.has-settled", |_| true);
    let changes = table.spread.values().map(|spread| spread.since_ms);
    now_ms >= changes.fold(table.moved_ms, i64::max).saturating_add(SETTLE_MS)
}

/// Returns the active series of each partition. Returns `None` if a count is unknown, a partition
/// is moving, or a replica's node is down or draining.
fn partition_sizes(
    table: &Table,
    hosts: &Hosts<'_>,
    series: &BTreeMap<u64, u64>,
) -> Option<Vec<u64>> {
    let sizes = table.partitions.iter().map(|partition| {
        let replicas = || partition.replicas.iter();
        let is_stable = partition.former.is_empty()
            && replicas().all(|replica| hosts.eligible.contains(&replica.node));
        let is_empty = !replicas().any(|replica| hosts.with_data.contains(&replica.id));
        let reported = replicas().filter_map(|replica| series.get(&replica.id).copied()).max();
        reported.or(is_empty.then_some(0)).filter(|_| is_stable)
    });
    sizes.collect()
}

/// Returns the series on each node, counting the first `replicas` replicas of each group.
fn loads(table: &Table, hosts: &Hosts<'_>, sizes: &[u64], replicas: usize) -> Loads {
    let mut loads: Loads = hosts.eligible.iter().map(|node| (*node, 0)).collect();
    for (partition, size) in table.partitions.iter().zip(sizes) {
        for replica in partition.replicas.iter().take(replicas) {
            *loads.entry(replica.node).or_default() += size;
        }
    }
    loads
}

/// Returns by how much a transfer of `series` lowers the higher of two loads, or `None` if the
/// transfer is not worth its cost.
///
/// A transfer is at most three quarters of the difference. The reverse transfer therefore becomes
/// possible only after a large change in the loads.
fn gain(from: u64, to: u64, series: u64) -> Option<u64> {
    let gap = from.checked_sub(to)?;
    let is_unbalanced = gap >= MIN_GAP_SERIES.max(from / 100 * MIN_GAP_PERCENT);
    (is_unbalanced && (MIN_TRANSFER_SERIES..=gap / 4 * 3).contains(&series))
        .then(|| series.min(gap - series))
}

/// Exchanges replicas between the fullest nodes and emptier nodes, at most once per node and
/// partition. Returns whether any partition has moved.
fn exchange_replicas(table: &mut Table, hosts: &Hosts<'_>, sizes: &[u64]) -> bool {
    let (loads, hosted) = (loads(table, hosts, sizes, usize::MAX), table.hosted());
    let mut nodes: Vec<u64> = loads.keys().copied().collect();
    nodes.sort_by_key(|node| Reverse(loads[node]));
    let mut used = BTreeSet::new();
    for &from in nodes.iter().take(MAX_SOURCES) {
        let movable = |source: u64, target: u64| {
            let partitions = hosted.get(&source).into_iter().flatten().copied();
            let table = &*table;
            partitions.filter(move |partition| {
                let partition = &table.partitions[*partition as usize];
                // A partition with a former group has already moved in this version.
                partition.former.is_empty() && hosts.may_move(&partition.replicas, (source, target))
            })
        };
        let size = |partition: u32| sizes[partition as usize];
        let mut targets = nodes.iter().rev().filter(|to| !used.contains(*to));
        let exchange = targets.find_map(|&to| {
            let gain = |series| gain(loads[&from], loads[&to], series);
            // Skip the search if the nodes are balanced.
            gain(MIN_TRANSFER_SERIES)?;
            let small = movable(to, from).min_by_key(|partition| size(*partition))?;
            let gains = movable(from, to)
                .filter_map(|large| Some((gain(size(large).checked_sub(size(small))?)?, large)));
            Some((to, gains.max()?.1, small))
        });
        if let Some((to, large, small)) = exchange.filter(|_| !used.contains(&from)) {
            move_replica(table, large, (from, to));
            move_replica(table, small, (to, from));
            used.extend([from, to]);
        }
    }
    !used.is_empty()
}

fn move_replica(table: &mut Table, partition: u32, (from, to): (u64, u64)) {
    let nodes = nodes_after_move(&table.partitions[partition as usize].replicas, (from, to));
    table.host(partition, &nodes);
}

/// Makes the replica on the node that leads the fewest series the preferred leader of a group, for
/// the largest partitions first. Skips changes that would spread the leaders of tenants less evenly.
/// Returns whether any group has changed.
fn change_leaders(table: &mut Table, hosts: &Hosts<'_>, sizes: &[u64]) -> bool {
    let (mut loads, mut tenants) = (loads(table, hosts, sizes, 1), TenantLoads::new(table));
    let mut partitions: Vec<(usize, u64)> = sizes.iter().copied().enumerate().collect();
    partitions.sort_by_key(|(_, size)| Reverse(*size));
    let mut has_changed = false;
    for (partition, size) in partitions {
        let mut nodes = table.partitions[partition].replicas.iter().map(|replica| replica.node);
        let Some(from) = nodes.next() else { continue };
        let changes = nodes.map(|to| LeaderChange { partition, from, to });
        let allowed = changes.filter(|change| tenants.cost(*change) <= 0);
        if let Some(change) = allowed.min_by_key(|change| loads[&change.to])
            && gain(loads[&from], loads[&change.to], size).is_some()
        {
            loads.entry(from).and_modify(|load| *load -= size);
            loads.entry(change.to).and_modify(|load| *load += size);
            tenants.apply(table, change);
            has_changed = true;
        }
    }
    has_changed
}
