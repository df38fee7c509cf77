//! Spreads the preferred leaders of each tenant's partitions over the ingesters.
//!
//! A query shard runs on the leader of its partition, so a tenant's queries are only as balanced as
//! its leaders. Changing a preferred leader moves no data, and depends only on the cluster table.
//!
//! A tenant's *load* on a node is the size of the hash ranges that the node leads, in units of the
//! tenant's smallest range. The *imbalance* is the sum of the squares of all loads. Every change
//! here lowers the imbalance, and `series_balance.rs` makes no change of leader that raises it. The
//! leaders therefore do not oscillate.

use std::collections::{BTreeMap, BTreeSet};

use crate::balance::Hosts;
use crate::{Table, TenantRanges};

/// A change of a partition's preferred leader from one node to another.
#[derive(Clone, Copy)]
pub(crate) struct LeaderChange {
    pub(crate) partition: usize,
    pub(crate) from: u64,
    pub(crate) to: u64,
}

/// The loads of the tenants that have several partitions.
#[derive(Default)]
pub(crate) struct TenantLoads {
    /// The tenants of each partition, as an index into `loads` and the size of the tenant's range.
    ranges: BTreeMap<usize, Vec<(usize, i64)>>,
    /// The load of each tenant, by node ID.
    loads: Vec<BTreeMap<u64, i64>>,
}

impl TenantLoads {
    pub(crate) fn new(table: &Table) -> Self {
        let mut all = Self::default();
        for tenant in table.spread.keys().chain(table.reach.keys()).collect::<BTreeSet<_>>() {
            let spread = table.spread.get(tenant).copied().unwrap_or_default().partitions;
            let reach = spread.max(table.reach.get(tenant).copied().unwrap_or(1));
            let ranges = TenantRanges::new(tenant, table.partitions.len() as u32, reach);
            let max_bits = ranges.count().next_power_of_two().ilog2();
            let mut loads = BTreeMap::new();
            for (range, partition) in ranges.iter() {
                let (partition, size) = (partition as usize, 1_i64 << (max_bits - range.bits()));
                if let Some(leader) = table.partitions[partition].replicas.first() {
                    *loads.entry(leader.node).or_default() += size;
                    all.ranges.entry(partition).or_default().push((all.loads.len(), size));
                }
            }
            all.loads.push(loads);
        }
        all
    }

    /// Returns half of the amount by which `change` raises the imbalance.
    pub(crate) fn cost(&self, LeaderChange { partition, from, to }: LeaderChange) -> i64 {
        let cost = |&(tenant, size): &(usize, i64)| {
            let load = |node| self.loads[tenant].get(&node).copied().unwrap_or(0);
            size * (size + load(to) - load(from))
        };
        self.ranges.get(&partition).into_iter().flatten().map(cost).sum()
    }

    /// Applies `change` to the loads and to `table`.
    pub(crate) fn apply(&mut self, table: &mut Table, change: LeaderChange) {
        self.count(change);
        let replicas = &mut table.partitions[change.partition].replicas;
        if let Some(at) = replicas.iter().position(|replica| replica.node == change.to) {
            replicas.swap(0, at);
        }
    }

    /// Applies `change` only to the loads.
    fn count(&mut self, LeaderChange { partition, from, to }: LeaderChange) {
        for &(tenant, size) in self.ranges.get(&partition).into_iter().flatten() {
            *self.loads[tenant].entry(from).or_default() -= size;
            *self.loads[tenant].entry(to).or_default() += size;
        }
    }

    /// Returns the changes that are possible, by the node that loses the leadership. Both nodes of a
    /// change must be eligible, so that a node that restarts keeps its leaders.
    fn candidates(&self, table: &Table, hosts: &Hosts<'_>) -> BTreeMap<u64, Vec<LeaderChange>> {
        let mut changes = BTreeMap::<u64, Vec<LeaderChange>>::new();
        let is_eligible = |node: &u64| hosts.eligible.contains(node);
        for &partition in self.ranges.keys() {
            let mut nodes = table.partitions[partition].replicas.iter().map(|r| r.node);
            if let Some(from) = nodes.next().filter(is_eligible) {
                let change = |to| LeaderChange { partition, from, to };
                changes.entry(from).or_default().extend(nodes.filter(is_eligible).map(change));
            }
        }
        changes
    }

    /// Returns one or two changes that together lower the imbalance.
    ///
    /// The fullest node may share no group with the emptiest node. It then passes a leadership to a
    /// third node, which passes another one on.
    fn next_changes(&mut self, table: &Table, hosts: &Hosts<'_>) -> Option<Vec<LeaderChange>> {
        let candidates = self.candidates(table, hosts);
        let all = || candidates.values().flatten().copied();
        let best = all().min_by_key(|change| self.cost(*change))?;
        if self.cost(best) < 0 {
            return Some(vec![best]);
        }
        let mut tried = BTreeSet::new();
        all().find_map(|first| {
            // Trying one change for each pair of nodes keeps the search short.
            if self.cost(first) > 0 || !tried.insert((first.from, first.to)) {
                return None;
            }
            self.count(first);
            let mut seconds = candidates.get(&first.to).into_iter().flatten().copied();
            let second = seconds.find(|second| self.cost(*second) < 0);
            self.count(LeaderChange { from: first.to, to: first.from, ..first });
            Some(vec![first, second?])
        })
    }
}

/// Changes preferred leaders until no tenant's leaders can be spread more evenly.
pub(crate) fn balance_leaders(table: &mut Table, hosts: &Hosts<'_>, now_ms: i64) {
    let mut loads = TenantLoads::new(table);
    while let Some(changes) = loads.next_changes(table, hosts) {
        changes.into_iter().for_each(|change| loads.apply(table, change));
        table.moved_ms = now_ms;
    }
}
