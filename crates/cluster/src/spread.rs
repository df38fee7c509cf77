//! Spreading partitions over ingesters: each has as many replicas as it should, in
//! different zones where there are some, and all nodes have about as many, by few
//! moves.
//!
//! A partition moves by getting a new group; the former one ships what it holds. So
//! only one moves of which more than half of the replicas answer.

use std::collections::{BTreeMap, BTreeSet};

use crate::Table;
use crate::table::Replica;

/// The most partitions with samples that move in one version, or one an ingester where
/// these are more: what each holds is shipped early, and its series are sent anew.
const MOVES_AT_ONCE: usize = 16;

/// What the controller knows of the ingesters.
pub(crate) struct Hosts<'a> {
    /// Those that may get something, with their zones.
    pub(crate) free: BTreeMap<u64, &'a str>,
    /// Those that keep what they have, the free ones among them.
    pub(crate) staying: BTreeSet<u64>,
    /// All that report.
    pub(crate) answering: BTreeSet<u64>,
    /// The replicas that hold something.
    pub(crate) held: BTreeSet<u64>,
    /// Replicas that can never follow their groups again.
    pub(crate) lost: BTreeSet<u64>,
    /// How many replicas a partition should have.
    pub(crate) wanted: usize,
}

/// The partitions that are to move next, and the nodes of their next groups.
pub(crate) fn moves(table: &Table, hosts: &Hosts<'_>) -> Vec<(u32, Vec<u64>)> {
    if hosts.free.is_empty() {
        return Vec::new();
    }
    let mut plan = Plan::new(table, hosts);
    for (number, partition) in (0..).zip(&table.partitions) {
        plan.mend(number, &partition.replicas);
    }
    if plan.moves.is_empty() {
        plan.balance(table);
    }
    plan.moves
}

/// What a free node has.
#[derive(Default)]
struct Load {
    /// Replicas of partitions without and with samples, which may move.
    partitions: [Vec<u32>; 2],
    /// All replicas.
    replicas: usize,
    /// Groups that it is to lead.
    leads: usize,
}

/// A replica that goes to another node.
struct Move {
    partition: u32,
    /// Its place in [`Load::partitions`].
    kind: usize,
    from: u64,
    to: u64,
}

struct Plan<'a> {
    hosts: &'a Hosts<'a>,
    /// The free nodes of each zone.
    zones: BTreeMap<&'a str, Vec<u64>>,
    loads: BTreeMap<u64, Load>,
    moves: Vec<(u32, Vec<u64>)>,
    /// How many more partitions with samples may move.
    allowance: usize,
}

impl<'a> Plan<'a> {
    fn new(table: &Table, hosts: &'a Hosts<'a>) -> Self {
        let loads = hosts.free.keys().map(|node| (*node, Load::default())).collect();
        let allowance = MOVES_AT_ONCE.max(hosts.free.len());
        let mut zones = BTreeMap::<_, Vec<u64>>::new();
        hosts.free.iter().for_each(|(node, zone)| zones.entry(*zone).or_default().push(*node));
        let mut plan = Self { hosts, zones, loads, moves: Vec::new(), allowance };
        for (number, partition) in (0..).zip(&table.partitions) {
            let replicas = &partition.replicas;
            let (is_held, can_move) = (plan.is_held(replicas), plan.can_move(replicas));
            for (at, replica) in replicas.iter().enumerate() {
                let Some(load) = plan.loads.get_mut(&replica.node) else { continue };
                load.replicas += 1;
                load.leads += usize::from(at == 0);
                if can_move {
                    load.partitions[usize::from(is_held)].push(number);
                }
            }
        }
        plan
    }

    fn is_held(&self, replicas: &[Replica]) -> bool {
        replicas.iter().any(|replica| self.hosts.held.contains(&replica.id))
    }

    /// Whether what a group holds can ship.
    fn can_move(&self, replicas: &[Replica]) -> bool {
        let answering = replicas.iter().filter(|r| self.hosts.answering.contains(&r.node));
        replicas.is_empty() || answering.count() * 2 > replicas.len()
    }

    /// Moves a partition that has too few replicas, too many, or some where they cannot
    /// stay.
    fn mend(&mut self, partition: u32, replicas: &[Replica]) {
        if !self.can_move(replicas) {
            return;
        }
        let Hosts { staying, lost, wanted, .. } = self.hosts;
        let before: Vec<u64> = replicas.iter().map(|replica| replica.node).collect();
        let mut nodes: Vec<u64> = before.iter().copied().filter(|n| staying.contains(n)).collect();
        nodes.truncate(*wanted);
        if let Some(crowded) = self.crowded(&nodes) {
            nodes.retain(|node| *node != crowded);
        }
        while nodes.len() < *wanted {
            let Some(node) = self.pick(&nodes) else { break };
            nodes.push(node);
        }
        let is_whole = !replicas.iter().any(|replica| lost.contains(&replica.id));
        let is_better = nodes.len() >= before.len().min(*wanted) && !nodes.is_empty();
        if is_better && (!is_whole || BTreeSet::from_iter(&nodes) != BTreeSet::from_iter(&before)) {
            self.put(partition, nodes, replicas);
        }
    }

    /// The fullest of these nodes that shares its zone with another, while a zone has none.
    fn crowded(&self, nodes: &[u64]) -> Option<u64> {
        let zones = nodes.iter().map(|node| self.hosts.free.get(node));
        if zones.collect::<Option<BTreeSet<_>>>()?.len() == self.zones.len() {
            return None;
        }
        let sharing = nodes.iter().filter(|node| self.neighbours(**node, nodes) > 0);
        sharing.max_by_key(|node| self.loads[*node].replicas).copied()
    }

    /// The node for one more replica beside these.
    fn pick(&self, others: &[u64]) -> Option<u64> {
        let free = self.hosts.free.keys().filter(|node| !others.contains(node));
        free.min_by_key(|n| (self.neighbours(**n, others), self.loads[*n].replicas)).copied()
    }

    /// How many of these other nodes are in a node's zone.
    fn neighbours(&self, node: u64, others: &[u64]) -> usize {
        let zone = self.hosts.free.get(&node);
        others.iter().filter(|other| **other != node && self.hosts.free.get(other) == zone).count()
    }

    /// Gives a partition to a new group; says whether it may move now.
    fn put(&mut self, partition: u32, mut nodes: Vec<u64>, replicas: &[Replica]) -> bool {
        if self.is_held(replicas) {
            if self.allowance == 0 {
                return false;
            }
            self.allowance -= 1;
        }
        for (at, replica) in replicas.iter().enumerate() {
            if let Some(load) = self.loads.get_mut(&replica.node) {
                load.replicas -= 1;
                load.leads -= usize::from(at == 0);
            }
        }
        // The one with the least to lead comes first.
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

    /// Moves replicas from nodes that have most to those that have least, of
    /// partitions with samples as many as it takes to spread these, too.
    fn balance(&mut self, table: &Table) {
        while let Some(Move { partition, kind, from, to }) = self.next_move(table) {
            let replicas = &table.partitions[partition as usize].replicas;
            let nodes = replicas.iter().map(|r| if r.node == from { to } else { r.node });
            if !self.put(partition, nodes.collect(), replicas) {
                return;
            }
            // It moves once at most.
            for load in self.loads.values_mut() {
                load.partitions[kind].retain(|other| *other != partition);
            }
            if kind == 1
                && let Some(load) = self.loads.get_mut(&to)
            {
                // It counts there from now on, though it stays.
                load.partitions[1].insert(0, partition);
            }
        }
    }

    /// The best move that zones allow, from the fullest node of a zone to the emptiest of any.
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

    /// A replica that can go from one node to another, and has no more neighbours there.
    fn move_between(&self, table: &Table, from: u64, to: u64) -> Option<Move> {
        let can_go = |partition: &&u32| {
            let replicas = &table.partitions[**partition as usize].replicas;
            let others: Vec<u64> = replicas.iter().map(|r| r.node).filter(|n| *n != from).collect();
            let [here, there] = [from, to].map(|node| self.neighbours(node, &others));
            others.len() < replicas.len() && !others.contains(&to) && there <= here
        };
        let held = |node| self.loads[&node].partitions[1].len();
        let with_samples = held(from) > held(to) && self.allowance > 0;
        let order = if with_samples { [1, 0] } else { [0, 1] };
        order.into_iter().find_map(|kind| {
            let partition = *self.loads[&from].partitions[kind].iter().rfind(can_go)?;
            Some(Move { partition, kind, from, to })
        })
    }
}
