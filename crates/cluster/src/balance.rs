//! Places partition replicas on ingesters. Placement aims to give each partition the configured
//! number of replicas, in different zones where possible. It also balances the number of replicas
//! per node while moving as few partitions as possible. `series_balance.rs` balances their sizes.
//!
//! To move a partition, the controller assigns it a new replica group, and the former group then
//! ships its data. A partition can therefore move only while more than half of its replicas are up.

use std::collections::{BTreeMap, BTreeSet};

use crate::Table;
use crate::table::Replica;

/// Maximum number of non-empty partitions that move in one table version. If there are more
/// ingesters than this, the limit is the number of ingesters. Each move forces the partition to
/// ship early and makes distributors resend its series.
const MAX_MOVES_PER_VERSION: usize = 16;

/// The state of the ingesters, as input for placement.
pub(crate) struct Hosts<'a> {
    /// The nodes that can receive replicas, with their zones.
    pub(crate) eligible: BTreeMap<u64, &'a str>,
    /// The nodes that may keep their replicas. This includes all `eligible` nodes.
    pub(crate) staying: BTreeSet<u64>,
    /// The nodes that are up.
    pub(crate) live: BTreeSet<u64>,
    /// The replicas that hold data.
    pub(crate) with_data: BTreeSet<u64>,
    /// The replicas that can never catch up with their group.
    pub(crate) lost: BTreeSet<u64>,
    /// The target number of replicas per partition.
    pub(crate) replication_factor: usize,
}

impl Hosts<'_> {
    /// Returns whether `group` has a replica on `from` that can move to `to` without reducing the
    /// group's zone diversity.
    pub(crate) fn may_move(&self, group: &[Replica], (from, to): (u64, u64)) -> bool {
        let others: Vec<u64> = group.iter().map(|r| r.node).filter(|node| *node != from).collect();
        let [here, there] = [from, to].map(|node| self.same_zone_count(node, &others));
        others.len() < group.len() && !others.contains(&to) && there <= here
    }

    /// Returns how many of `others` are in the same zone as `node`.
    fn same_zone_count(&self, node: u64, others: &[u64]) -> usize {
        let zone = self.eligible.get(&node);
        others.iter().filter(|other| **other != node && self.eligible.get(other) == zone).count()
    }
}

/// Returns the partitions to move next, each with the nodes of its new group.
pub(crate) fn moves(table: &Table, hosts: &Hosts<'_>) -> Vec<(u32, Vec<u64>)> {
    if hosts.eligible.is_empty() {
        return Vec::new();
    }
    let mut plan = Plan::new(table, hosts);
    for (number, partition) in (0..).zip(&table.partitions) {
        plan.repair(number, &partition.replicas, false);
    }
    if plan.moves.is_empty() {
        plan.balance(table);
    }
    if plan.moves.is_empty() {
        // Every query must read the groups that do not enforce the reach of tenants. They remain
        // from the time when the cluster had one ingester.
        for (number, partition) in (0..).zip(&table.partitions) {
            if partition.replicas.first().is_some_and(|first| first.id < table.reach_since) {
                plan.repair(number, &partition.replicas, true);
            }
        }
    }
    plan.moves
}

/// The load of an eligible node, measured by the replicas that it hosts.
#[derive(Default)]
struct Load {
    /// The movable partitions on the node. Index 0 holds the empty partitions, and index 1 holds
    /// the partitions with samples.
    partitions: [Vec<u32>; 2],
    /// Total number of replicas.
    replicas: usize,
    /// Number of groups in which the node is the preferred leader.
    leads: usize,
}

/// A move of one replica to another node.
struct Move {
    partition: u32,
    /// The index into [`Load::partitions`]: 1 if the partition has samples, and 0 otherwise.
    kind: usize,
    from: u64,
    to: u64,
}

struct Plan<'a> {
    hosts: &'a Hosts<'a>,
    /// The eligible nodes of each zone.
    zones: BTreeMap<&'a str, Vec<u64>>,
    loads: BTreeMap<u64, Load>,
    moves: Vec<(u32, Vec<u64>)>,
    /// Number of partitions with samples that may still move in this version.
    remaining_moves: usize,
}

impl<'a> Plan<'a> {
    fn new(table: &Table, hosts: &'a Hosts<'a>) -> Self {
        let loads = hosts.eligible.keys().map(|node| (*node, Load::default())).collect();
        let remaining_moves = MAX_MOVES_PER_VERSION.max(hosts.eligible.len());
        let mut zones = BTreeMap::<_, Vec<u64>>::new();
        hosts.eligible.iter().for_each(|(node, zone)| zones.entry(*zone).or_default().push(*node));
        let mut plan = Self { hosts, zones, loads, moves: Vec::new(), remaining_moves };
        for (number, partition) in (0..).zip(&table.partitions) {
            let replicas = &partition.replicas;
            let (has_data, can_move) = (plan.has_data(replicas), plan.can_move(replicas));
            for (at, replica) in replicas.iter().enumerate() {
                let Some(load) = plan.loads.get_mut(&replica.node) else { continue };
                load.replicas += 1;
                load.leads += usize::from(at == 0);
                if can_move {
                    load.partitions[usize::from(has_data)].push(number);
                }
            }
        }
        plan
    }

    fn has_data(&self, replicas: &[Replica]) -> bool {
        replicas.iter().any(|replica| self.hosts.with_data.contains(&replica.id))
    }

    /// Returns whether enough replicas of a group are up to ship its data.
    fn can_move(&self, replicas: &[Replica]) -> bool {
        let live = replicas.iter().filter(|r| self.hosts.live.contains(&r.node));
        replicas.is_empty() || live.count() * 2 > replicas.len()
    }

    /// Moves a partition that has too few or too many replicas, or has replicas that must be
    /// replaced. If `is_outdated` is set, the partition gets a new group in any case.
    fn repair(&mut self, partition: u32, replicas: &[Replica], is_outdated: bool) {
        if !self.can_move(replicas) {
            return;
        }
        let Hosts { staying, lost, replication_factor, .. } = self.hosts;
        let before: Vec<u64> = replicas.iter().map(|replica| replica.node).collect();
        let mut nodes: Vec<u64> = before.iter().copied().filter(|n| staying.contains(n)).collect();
        nodes.truncate(*replication_factor);
        if let Some(node_in_shared_zone) = self.node_in_shared_zone(&nodes) {
            nodes.retain(|node| *node != node_in_shared_zone);
        }
        while nodes.len() < *replication_factor {
            let Some(node) = self.pick(&nodes) else { break };
            nodes.push(node);
        }
        let is_whole = !is_outdated && !replicas.iter().any(|replica| lost.contains(&replica.id));
        let is_better = nodes.len() >= before.len().min(*replication_factor) && !nodes.is_empty();
        if is_better && (!is_whole || BTreeSet::from_iter(&nodes) != BTreeSet::from_iter(&before)) {
            self.plan_move(partition, nodes, replicas);
        }
    }

    /// Returns the node whose replica should move to another zone: the most loaded of `nodes` that
    /// shares its zone with another of `nodes`. Returns `None` if every zone already has a replica.
    fn node_in_shared_zone(&self, nodes: &[u64]) -> Option<u64> {
        let zones = nodes.iter().map(|node| self.hosts.eligible.get(node));
        if zones.collect::<Option<BTreeSet<_>>>()?.len() == self.zones.len() {
            return None;
        }
        let sharing = nodes.iter().filter(|node| self.hosts.same_zone_count(**node, nodes) > 0);
        sharing.max_by_key(|node| self.loads[*node].replicas).copied()
    }

    /// Picks the node for an additional replica of a group that already has replicas on the nodes
    /// in `others`.
    fn pick(&self, others: &[u64]) -> Option<u64> {
        let eligible = self.hosts.eligible.keys().filter(|node| !others.contains(node));
        eligible
            .min_by_key(|n| (self.hosts.same_zone_count(**n, others), self.loads[*n].replicas))
            .copied()
    }

    /// Plans the move of a partition to a new group. Returns `false` if the move limit is reached.
    fn plan_move(&mut self, partition: u32, mut nodes: Vec<u64>, replicas: &[Replica]) -> bool {
        if self.has_data(replicas) {
            if self.remaining_moves == 0 {
                return false;
            }
            self.remaining_moves -= 1;
        }
        for (at, replica) in replicas.iter().enumerate() {
            if let Some(load) = self.loads.get_mut(&replica.node) {
                load.replicas -= 1;
                load.leads -= usize::from(at == 0);
            }
        }
        // The node that leads the fewest groups becomes the preferred leader.
        nodes.sort_by_key(|node| self.loads.get(node).map_or(usize::MAX, |load| load.leads));
        for (at, node) in nodes.iter().enumerate() {
            if let Some(load) = self.loads.get_mut(node) {
                load.replicas += 1;
                load.leads += usize::from(at == 0);
            }
        }
        self.moves.push((partition, nodes));
        true
    }

    /// Moves replicas from the most loaded to the least loaded nodes. Empty partitions are
    /// preferred, unless the source node has more non-empty partitions than the target node.
    fn balance(&mut self, table: &Table) {
        while let Some(Move { partition, kind, from, to }) = self.next_move(table) {
            let replicas = &table.partitions[partition as usize].replicas;
            let nodes = replicas.iter().map(|r| if r.node == from { to } else { r.node });
            if !self.plan_move(partition, nodes.collect(), replicas) {
                return;
            }
            // A partition moves at most once per version.
            for load in self.loads.values_mut() {
                load.partitions[kind].retain(|other| *other != partition);
            }
            if kind == 1
                && let Some(load) = self.loads.get_mut(&to)
            {
                // Count the partition on its new node, although it will not move again.
                load.partitions[1].insert(0, partition);
            }
        }
    }

    /// Returns the next balancing move, from the most loaded node of a zone to the least loaded
    /// node of any zone. The move never reduces a group's zone diversity.
    fn next_move(&self, table: &Table) -> Option<Move> {
        let load = |node: &u64| self.loads[node].replicas;
        let first_of_each_zone = |key: fn(isize) -> isize| {
            let key = |node: &u64| (key(load(node).cast_signed()), *node);
            let first = self.zones.values().filter_map(|nodes| nodes.iter().map(key).min());
            first.collect::<BTreeSet<_>>().into_iter().map(|(_, node)| node)
        };
        let emptiest: Vec<u64> = first_of_each_zone(|load| load).collect();
        first_of_each_zone(|load| -load).find_map(|from| {
            let mut emptier = emptiest.iter().take_while(|to| load(to) + 1 < load(&from));
            emptier.find_map(|to| self.move_between(table, from, *to))
        })
    }

    /// Finds a replica that can move from `from` to `to` without reducing its group's zone
    /// diversity.
    fn move_between(&self, table: &Table, from: u64, to: u64) -> Option<Move> {
        let can_go = |partition: &&u32| {
            self.hosts.may_move(&table.partitions[**partition as usize].replicas, (from, to))
        };
        let count_with_data = |node| self.loads[&node].partitions[1].len();
        let with_samples = count_with_data(from) > count_with_data(to) && self.remaining_moves > 0;
        let order = if with_samples { [1, 0] } else { [0, 1] };
        order.into_iter().find_map(|kind| {
            let partition = *self.loads[&from].partitions[kind].iter().rfind(can_go)?;
            Some(Move { partition, kind, from, to })
        })
    }
}
