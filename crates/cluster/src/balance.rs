//! Places partition replicas on ingesters. Placement aims to give each partition the configured
//! number of replicas. It also balances the number of replicas per node while moving as few
//! partitions as possible. `series_balance.rs` balances their sizes.
//!
//! Every new group is spread over the zones (`zones.rs`), or keeps all nodes of the group that it
//! replaces (rule T-12). A zone still counts while its nodes are down, until their replicas are
//! reassigned.
//!
//! To move a partition, the controller assigns it a new replica group, and the former group then
//! ships its data. A partition can therefore move only while more than half of its replicas are up.

use std::collections::{BTreeMap, BTreeSet};

use crate::Table;
use crate::table::Replica;
use crate::zones::Zones;

/// Maximum number of non-empty partitions that move in one table version. If there are more
/// ingesters than this, the limit is the number of ingesters. Each move forces the partition to
/// ship early and makes distributors resend its series.
const MAX_MOVES_PER_VERSION: usize = 16;

/// The state of the ingesters, as input for placement.
pub(crate) struct Hosts<'a> {
    /// The nodes that can receive replicas.
    pub(crate) eligible: BTreeSet<u64>,
    /// The nodes that may keep their replicas. This includes all `eligible` nodes.
    pub(crate) staying: Zones<'a>,
    /// The nodes that are up.
    pub(crate) live: BTreeSet<u64>,
    /// The replicas that hold data.
    pub(crate) with_data: BTreeSet<u64>,
    /// The replicas that can never catch up with their group.
    pub(crate) lost: BTreeSet<u64>,
    /// Whether an ingester has just joined, and is about to become eligible.
    pub(crate) is_ingester_starting: bool,
    /// The target number of replicas per partition.
    pub(crate) replication_factor: usize,
}

impl Hosts<'_> {
    /// Returns whether `group` has a replica on `from` that can move to `to`. The resulting group
    /// must be spread, and all its nodes must be staying.
    pub(crate) fn may_move(&self, group: &[Replica], (from, to): (u64, u64)) -> bool {
        let is_member = |node| group.iter().any(|replica| replica.node == node);
        if !is_member(from) || is_member(to) {
            return false;
        }
        let nodes = nodes_after_move(group, (from, to));
        nodes.iter().all(|node| self.staying.contains(*node)) && self.staying.is_spread(&nodes)
    }

    /// Returns whether more than half of `nodes` are up.
    fn has_live_majority(&self, nodes: impl ExactSizeIterator<Item = u64>) -> bool {
        let count = nodes.len();
        nodes.filter(|node| self.live.contains(node)).count() * 2 > count
    }
}

/// Returns the nodes of `group`, with `to` in place of `from`.
pub(crate) fn nodes_after_move(group: &[Replica], (from, to): (u64, u64)) -> Vec<u64> {
    group.iter().map(|replica| if replica.node == from { to } else { replica.node }).collect()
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
    loads: BTreeMap<u64, Load>,
    moves: Vec<(u32, Vec<u64>)>,
    /// Number of partitions with samples that may still move in this version.
    remaining_moves: usize,
}

impl<'a> Plan<'a> {
    fn new(table: &Table, hosts: &'a Hosts<'a>) -> Self {
        let loads = hosts.eligible.iter().map(|node| (*node, Load::default())).collect();
        let remaining_moves = MAX_MOVES_PER_VERSION.max(hosts.eligible.len());
        let mut plan = Self { hosts, loads, moves: Vec::new(), remaining_moves };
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
        replicas.is_empty() || self.hosts.has_live_majority(replicas.iter().map(|r| r.node))
    }

    /// Moves a partition that has too few or too many replicas, is not spread, or has replicas that
    /// must be replaced. If `is_outdated` is set, the partition gets a new group in any case.
    fn repair(&mut self, partition: u32, replicas: &[Replica], is_outdated: bool) {
        if !self.can_move(replicas) {
            return;
        }
        let Hosts { staying, lost, replication_factor, .. } = self.hosts;
        let before: Vec<u64> = replicas.iter().map(|replica| replica.node).collect();
        let nodes = self.best_group(&before);
        let keeps_all = before.iter().all(|node| *node == 0 || nodes.contains(node));
        // A missing replica may go to any zone, unless its own zone is about to get a node.
        let may_be_crowded = keeps_all && !self.hosts.is_ingester_starting;
        let is_whole = !is_outdated && !replicas.iter().any(|replica| lost.contains(&replica.id));
        let is_needed = !is_whole || BTreeSet::from_iter(&nodes) != BTreeSet::from_iter(&before);
        if is_needed
            && nodes.len() >= before.len().min(*replication_factor)
            && self.hosts.has_live_majority(nodes.iter().copied())
            && (may_be_crowded || staying.is_spread(&nodes))
        {
            self.plan_move(partition, nodes, replicas);
        }
    }

    /// Returns the best group that the staying nodes of `before` and the eligible nodes can form.
    /// The group keeps as many nodes of `before` as possible.
    fn best_group(&self, before: &[u64]) -> Vec<u64> {
        let Hosts { staying, replication_factor, .. } = self.hosts;
        let mut nodes: Vec<u64> = before.iter().copied().filter(|n| staying.contains(*n)).collect();
        while nodes.len() > *replication_factor
            && let Some(surplus) = self.most_dispensable(&nodes)
        {
            nodes.retain(|node| *node != surplus);
        }
        while nodes.len() < *replication_factor
            && let Some(node) = self.pick(&nodes)
        {
            nodes.push(node);
        }
        while !staying.is_spread(&nodes)
            && let Some((from, to)) = self.most_dispensable(&nodes).zip(self.pick(&nodes))
            && staying.count_in_zone_of(to, &nodes) + 1 < staying.count_in_zone_of(from, &nodes)
        {
            nodes.retain(|node| *node != from);
            nodes.push(to);
        }
        nodes
    }

    /// Returns a node in the zone that has the most of `nodes`. Prefers a node that is down, and
    /// then the most loaded node.
    fn most_dispensable(&self, nodes: &[u64]) -> Option<u64> {
        nodes.iter().copied().max_by_key(|node| {
            let load = self.loads.get(node).map_or(usize::MAX, |load| load.replicas);
            (self.hosts.staying.count_in_zone_of(*node, nodes), load)
        })
    }

    /// Picks the node for an additional replica of a group that already has replicas on the nodes
    /// in `others`.
    fn pick(&self, others: &[u64]) -> Option<u64> {
        let Hosts { eligible, staying, .. } = self.hosts;
        let unused = eligible.iter().copied().filter(|node| !others.contains(node));
        unused.min_by_key(|n| (staying.count_in_zone_of(*n, others), self.loads[n].replicas))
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
            if !self.plan_move(partition, nodes_after_move(replicas, (from, to)), replicas) {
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
    /// node of any zone. The group stays spread.
    fn next_move(&self, table: &Table) -> Option<Move> {
        let load = |node: &u64| self.loads[node].replicas;
        let first_of_each_zone = |key: fn(isize) -> isize| {
            let key = |node: &u64| (key(load(node).cast_signed()), *node);
            let first = self.hosts.staying.members().filter_map(|nodes| {
                nodes.iter().filter(|node| self.hosts.eligible.contains(*node)).map(key).min()
            });
            first.collect::<BTreeSet<_>>().into_iter().map(|(_, node)| node)
        };
        let emptiest: Vec<u64> = first_of_each_zone(|load| load).collect();
        first_of_each_zone(|load| -load).find_map(|from| {
            let mut emptier = emptiest.iter().take_while(|to| load(to) + 1 < load(&from));
            emptier.find_map(|to| self.move_between(table, from, *to))
        })
    }

    /// Finds a replica that can move from `from` to `to`.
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
