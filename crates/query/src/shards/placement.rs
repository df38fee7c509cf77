//! Chooses the queriers for a shard. Any querier returns the same result, so placement affects only
//! the cost.
//!
//! A shard with recent samples runs on the leader of its partition, which reads the head in process.
//! Other shards are assigned by rendezvous hashing, so that their blocks stay cached.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use varve_cluster::{Address, RoleMembers, rendezvous};
use varve_promql::source::ShardTask;

use super::ShardedQuery;
use crate::stores::placement_key;

/// Maximum number of queriers that a shard is sent to before it runs in this process.
const MAX_QUERIERS_PER_SHARD: usize = 2;

/// The queriers that are available to one query.
pub(super) struct Placement {
    /// The queriers by advertised address. This process has the value [`Address::Local`].
    queriers: BTreeMap<String, Address>,
    /// The number of shards that each querier was assigned.
    assigned: Mutex<BTreeMap<String, usize>>,
    /// The queriers on which a shard has failed.
    failed: Mutex<BTreeSet<Address>>,
}

impl Placement {
    pub(super) fn new(RoleMembers { local_node, nodes }: RoleMembers) -> Self {
        let entry = |(node, address): (u64, Address)| {
            (address.to_string(), if node == local_node { Address::Local } else { address })
        };
        let queriers = nodes.into_iter().map(entry).collect();
        Self { queriers, assigned: Mutex::default(), failed: Mutex::default() }
    }

    /// Returns the number of queriers, which is at least 1.
    pub(super) fn querier_count(&self) -> usize {
        self.queriers.len().max(1)
    }

    /// Records that a shard has failed on `querier`, so that the query's other shards avoid it.
    pub(super) fn record_failure(&self, querier: &Address) {
        self.failed.lock().insert(querier.clone());
    }

    /// Returns whether shards must avoid `querier`. This process is never avoided.
    pub(super) fn has_failed(&self, querier: &Address) -> bool {
        *querier != Address::Local && self.failed.lock().contains(querier)
    }

    /// Assigns a shard and returns the queriers to try, in order. They include this process.
    fn assign(&self, key: &[u8], leader: Option<&Address>) -> Vec<Address> {
        let usable = self.queriers.iter().filter(|(_, querier)| !self.has_failed(querier));
        let names: Vec<&String> = usable.map(|(name, _)| name).collect();
        let leader = leader.map(Address::to_string);
        let mut assigned = self.assigned.lock();
        // Rendezvous hashing alone distributes a few shards unevenly. A querier is therefore
        // skipped while it has a quarter more shards than the average.
        let total: usize = assigned.values().sum();
        let limit = (total + total / 4) / names.len().max(1);
        let mut order: Vec<&String> = rendezvous(key, &names).into_iter().copied().collect();
        order.sort_by_key(|name| {
            let is_full = assigned.get(*name).is_some_and(|count| *count > limit);
            (Some(*name) != leader.as_ref(), is_full)
        });
        if let Some(first) = order.first() {
            *assigned.entry((*first).clone()).or_default() += 1;
        }
        let chosen = order.into_iter().take(MAX_QUERIERS_PER_SHARD);
        let mut chosen: Vec<Address> =
            chosen.filter_map(|name| self.queriers.get(name).cloned()).collect();
        if !chosen.contains(&Address::Local) {
            chosen.push(Address::Local);
        }
        chosen
    }
}

impl ShardedQuery {
    /// Returns the queriers to try for `task`, in order.
    pub(super) fn queriers_for(&self, task: &ShardTask) -> Vec<Address> {
        let (session, first_hash) = (&self.source.session, task.range.first());
        let end = task.selections.iter().map(|one| one.range.end).max().unwrap_or(0);
        // A part of a query that was split only by time reads all partitions.
        let is_recent = task.range.bits() > 0 && end > self.stored_until.load(Ordering::Relaxed);
        let leader = is_recent.then(|| self.leader_of(first_hash)).flatten();
        self.placement.assign(&placement_key(&session.tenant, first_hash, end), leader.as_ref())
    }

    /// Returns the leader of the partition that accepts the series with this hash, if it is known.
    fn leader_of(&self, hash: u64) -> Option<Address> {
        let topology = self.source.session.reader.topology();
        let group = topology.group(self.partitions().partition_of(hash))?;
        let leaders = Arc::clone(&self.leaders.lock());
        let leads = |(address, replicas): &&(Address, Vec<u64>)| {
            group.member_at(address).is_some_and(|id| replicas.is_empty() || replicas.contains(&id))
        };
        leaders.iter().find(leads).map(|(address, _)| address.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(node: u64) -> Address {
        Address::Remote(format!("node-{node}:1"))
    }

    fn four_queriers() -> Placement {
        let nodes = (1..=4).map(|node| (node, address(node))).collect();
        Placement::new(RoleMembers { local_node: 1, nodes })
    }

    #[test]
    fn four_shards_without_a_leader_use_four_queriers() {
        for query in 0..20 {
            let placement = four_queriers();
            let first = |shard| placement.assign(&[query, shard], None).remove(0);
            assert_eq!((0..4).map(first).collect::<BTreeSet<_>>().len(), 4);
        }
    }

    #[test]
    fn leader_is_preferred_until_it_fails() {
        let (placement, leader) = (four_queriers(), address(3));
        for shard in 0..8 {
            let order = placement.assign(&[shard], Some(&leader));
            assert!(order[0] == leader && order.contains(&Address::Local), "{order:?}");
        }
        placement.record_failure(&leader);
        assert!(!placement.assign(&[0], Some(&leader)).contains(&leader));
    }
}
