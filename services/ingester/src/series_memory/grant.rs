//! Grants memory to the new series of an append, if every replica of the partition has enough.

use std::sync::Arc;

use tokio::time::Instant;
use varve_cluster::{Address, ReplicaState, Topology};
use varve_head::{HeadError, MemoryGrant, SeriesMemory, SeriesOrigin};
use varve_model::TenantId;

use super::policy::NodeMemory;
use crate::Ingester;
use crate::hosted::HostedReplica;

/// Maximum number of tenants whose refusals are reported.
const MAX_REPORTED_TENANTS: usize = 20;

/// The series memory of the nodes that host the group of one replica.
pub(crate) struct ReplicaMemory {
    pub ingester: Ingester,
    pub replica: u64,
}

impl SeriesMemory for ReplicaMemory {
    fn grant(
        &self,
        tenant: &TenantId,
        origin: SeriesOrigin,
        bytes: u64,
    ) -> Result<MemoryGrant, HeadError> {
        let Self { ingester, replica } = self;
        let state = &ingester.series_memory;
        let topology = Arc::clone(&ingester.topology.borrow());
        let current = ingester.current_replicas(&topology);
        // The lock is taken first, so that a grant is seen either as pending or as applied.
        let pending = state.pending.lock();
        let (own, all_pending) = (pending.tenant(tenant.as_str()), pending.used());
        let nodes = ingester.group_memory(&topology, &current, *replica);
        // Each node of the group may be leading other groups, and granting the same memory.
        let leaders = nodes.len() as u64;
        let later = |node: &NodeMemory| NodeMemory {
            current: node.current.saturating_add(all_pending * leaders),
            ..*node
        };
        let fits = |node: &NodeMemory, growth: u64, bytes: u64| {
            let (node, growth) = (later(node), growth.saturating_add(own.used() * leaders));
            bytes * leaders <= node.available_now(origin, growth)
        };
        let (mut granted, mut shortage) = (bytes, None);
        if origin == SeriesOrigin::Metadata {
            let sizes = current.iter().map(|hosted| hosted.partition.metadata_memory(tenant));
            let (own, total) = sizes.fold((own.used(), 0), |a, b| (a.0 + b.0, a.1 + b.1));
            let allowances =
                nodes.iter().map(|(_, node)| later(node).metadata_allowance(own, total));
            granted = allowances.fold(bytes, u64::min);
        } else if !nodes.iter().all(|(_, node)| fits(node, u64::MAX, bytes)) {
            // Measuring the growth locks all heads, so it is skipped while any growth is acceptable.
            let size = current.iter().map(|hosted| hosted.partition.series_memory_of(tenant)).sum();
            let growth = state.growth(tenant, size);
            for (address, node) in &nodes {
                let allowance = node.allowance(origin, growth) / leaders;
                if allowance < granted {
                    (granted, shortage) = (allowance, Some(describe(address, node, growth)));
                }
            }
            if granted > 0 && !nodes.iter().all(|(_, node)| fits(node, growth, granted)) {
                return Err(HeadError::MemoryInUse);
            }
        }
        let lease = own.lease();
        lease.force(granted);
        drop(pending);
        if let Some(description) = &shortage {
            let mut refusals = state.refusals.lock();
            if refusals.len() < MAX_REPORTED_TENANTS || refusals.contains_key(tenant) {
                refusals.insert(tenant.clone(), (Instant::now(), description.clone()));
            }
        }
        Ok(MemoryGrant { lease, shortage })
    }
}

fn describe(address: &Address, node: &NodeMemory, growth: u64) -> String {
    let [used, limit, growth] = [node.current, node.limit, growth].map(mebibytes);
    format!(
        "not enough memory for new series: the tenant has grown by {growth}, and series use {used} \
         of {limit} (ingester.max_series_memory, a third is reserved) on ingester {address}"
    )
}

pub(super) fn mebibytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

impl Ingester {
    /// Returns the open replicas that accept appends.
    pub(super) fn current_replicas(&self, topology: &Topology) -> Vec<Arc<HostedReplica>> {
        let mut replicas = self.hosted();
        replicas.retain(|hosted| topology.replica_state(hosted.replica) == ReplicaState::Current);
        replicas
    }

    /// Returns the series memory of this node, whose current replicas are `current`.
    pub(super) fn own_memory(&self, current: &[Arc<HostedReplica>]) -> NodeMemory {
        let pool = &self.series_memory.pool;
        let current = current.iter().map(|hosted| hosted.current_series_memory()).sum();
        NodeMemory {
            limit: self.series_memory.limit(),
            current,
            retiring: pool.used().saturating_sub(current),
        }
    }

    /// Returns whether the records of handed-over series may keep their labels, or `None` if this
    /// node has no memory for records. Labels must not use up the reserve, because their series may
    /// never arrive.
    pub(crate) fn has_memory_for_moved_labels(&self) -> Option<bool> {
        let topology = Arc::clone(&self.topology.borrow());
        let node = self.own_memory(&self.current_replicas(&topology));
        (node.free_now() > 0).then(|| node.current + node.retiring < node.threshold())
    }

    /// Returns the series memory of each node in the group of `replica`. A peer that has sent no
    /// report yet is assumed to equal this node.
    pub(super) fn group_memory(
        &self,
        topology: &Topology,
        current: &[Arc<HostedReplica>],
        replica: u64,
    ) -> Vec<(Address, NodeMemory)> {
        let (own, reports) = (self.own_memory(current), self.series_memory.peers.lock());
        let of_peer = |address: &Address| {
            let peer = reports.get(address)?;
            let report = &peer.report;
            let (mut bytes, mut moved_away) = (report.groups.values().sum::<u64>(), 0);
            for hosted in current {
                if topology.group_of(hosted.replica).is_some_and(|g| g.member_at(address).is_some())
                {
                    bytes -= report.groups.get(&hosted.group_number).copied().unwrap_or(0);
                    let current = hosted.current_series_memory();
                    bytes += current;
                    moved_away += hosted.partition.series_memory().saturating_sub(current);
                }
            }
            let is_moving = topology.moving().any(|group| group.member_at(address).is_some());
            // A peer that lags or is down has not reported the split yet.
            let retiring = peer.retiring(own.retiring, is_moving).max(moved_away);
            Some(NodeMemory { limit: report.limit, current: bytes, retiring })
        };
        let members = topology.group_of(replica).into_iter().flat_map(|group| &group.members);
        let peers = members.filter(|m| !m.is_removed() && m.address != self.address);
        let peers = peers.map(|m| (m.address.clone(), of_peer(&m.address).unwrap_or(own)));
        std::iter::once((self.address.clone(), own)).chain(peers).collect()
    }
}
