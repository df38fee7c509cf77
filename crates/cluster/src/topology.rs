//! The topology: the ingesters, the replica groups of each partition, and the store-gateways.
//!
//! A topology is the view of one cluster table version that a process's roles use. It is replaced
//! as a whole. A role keeps a `watch::Receiver<Arc<Topology>>` and reads the current version once
//! per request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use varve_model::TimeRange;

use crate::placement::first_partitions;
use crate::table::{FIRST_REPLICA, INGESTER, Replica, STORE_GATEWAY, Spread, placeholder_address};
use crate::{Address, Loss, Table, TenantRanges};

/// One version of the topology.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    version: u64,
    /// For each partition, the group that accepts its appends.
    current: Vec<Option<Arc<Group>>>,
    /// Former groups that may still hold data.
    former: Vec<Arc<Group>>,
    /// The group of each replica.
    replicas: BTreeMap<u64, Arc<Group>>,
    /// The next replica ID to assign. Replicas with this ID or a higher one belong to later
    /// versions.
    next_replica: u64,
    ingesters: BTreeSet<Address>,
    gateways: Vec<Address>,
    /// The number of partitions of each tenant that uses more than one partition.
    spread: BTreeMap<String, Spread>,
    /// The reach of each tenant whose reach exceeds its spread.
    reach: BTreeMap<String, u32>,
    /// The lowest ID of the replicas that enforce the reach, or 0 if no replica does.
    reach_since: u64,
    /// The partitions that have a group that may hold samples of any tenant.
    unrestricted: BTreeSet<u32>,
    losses: Vec<Loss>,
    acknowledged_losses: Vec<Loss>,
}

/// A replica group: the replicas of a partition that share one Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The partition number.
    pub partition: u32,
    /// The replicas, with the preferred leader first. Never empty.
    pub members: Vec<GroupMember>,
    /// Whether the group no longer accepts writes and all its samples are in blocks.
    pub has_shipped: bool,
}

/// A replica and the address of its ingester.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMember {
    /// The replica ID.
    pub replica: u64,
    /// The address of the replica's ingester.
    pub address: Address,
}

/// The state of a replica in a topology.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaState {
    /// The replica's group accepts the partition's appends.
    Current,
    /// The replica's group no longer accepts appends, but may still hold data.
    Former,
    /// The replica is no longer needed.
    Gone,
    /// The replica belongs to a later topology version.
    Unknown,
}

impl Topology {
    /// Builds the topology of a cluster table version. `own` is this process's node ID and current
    /// address, if it is a member.
    pub fn of(table: &Table, own: Option<(u64, &Address)>) -> Self {
        let address = |number: u64| match (table.node(number), own) {
            (None, _) => placeholder_address(number),
            (_, Some((node, address))) if node == number => address.clone(),
            (Some(node), Some((_, address))) if *address == node.info.address => {
                placeholder_address(number)
            }
            (Some(node), _) => node.info.address.clone(),
        };
        let with = |role: &'static str| {
            let nodes = table.nodes.iter().filter(move |node| node.info.roles.contains(role));
            nodes.map(|node| address(node.number))
        };
        let group = |partition: u32, replicas: &[Replica], has_shipped| {
            let member = |r: &Replica| GroupMember { replica: r.id, address: address(r.node) };
            let members = replicas.iter().map(member).collect();
            Arc::new(Group { partition, members, has_shipped })
        };
        let mut topology = Self {
            version: table.version,
            next_replica: table.next_replica,
            ingesters: with(INGESTER).collect(),
            gateways: with(STORE_GATEWAY).collect(),
            spread: table.spread.clone(),
            reach: table.reach.clone(),
            reach_since: table.reach_since,
            losses: table.losses.clone(),
            acknowledged_losses: Vec::from_iter(
                table.acknowledged_losses.iter().filter_map(|at| at.loss.clone()),
            ),
            ..Self::default()
        };
        if topology.gateways.is_empty() {
            // The `.invalid` domain never resolves (RFC 2606), so block reads fail with an error
            // that contains this name.
            topology.gateways.push(Address::Remote("no-store-gateway.invalid:1".to_owned()));
        }
        for (number, partition) in (0..).zip(&table.partitions) {
            let current = Some(&partition.replicas).filter(|replicas| !replicas.is_empty());
            topology.current.push(current.map(|replicas| group(number, replicas, false)));
            let former = partition.former.iter();
            let former = former.map(|former| group(number, &former.replicas, former.shipped));
            topology.former.extend(former);
        }
        topology.index()
    }

    /// Builds the topology of a single-process cluster, in which all calls use the in-process
    /// network.
    pub fn local(partitions: u32) -> Self {
        Self::fixed([(Address::Local, (0..partitions).collect())], [Address::Local])
    }

    /// Builds a static topology from a list of ingesters with their partitions and a list of
    /// store-gateways. No cluster table is needed. The topology's version is 1.
    pub fn fixed(
        ingesters: impl IntoIterator<Item = (Address, Vec<u32>)>,
        gateways: impl IntoIterator<Item = Address>,
    ) -> Self {
        let mut hosts: BTreeMap<u32, Vec<Address>> = BTreeMap::new();
        let mut topology = Self { next_replica: FIRST_REPLICA, ..Self::default() };
        for (address, partitions) in ingesters {
            for partition in partitions {
                hosts.entry(partition).or_default().push(address.clone());
            }
            topology.ingesters.insert(address);
        }
        topology.gateways.extend(gateways);
        hosts.into_iter().fold(topology, |topology, (partition, hosts)| {
            topology.moved(partition, hosts).with_version(1)
        })
    }

    /// Returns the next version, in which `partition` has a new group on the ingesters `to`.
    #[must_use]
    pub fn moved(mut self, partition: u32, to: impl IntoIterator<Item = Address>) -> Self {
        let member = |(replica, address)| GroupMember { replica, address };
        let members: Vec<_> = (self.next_replica..).zip(to).map(member).collect();
        self.next_replica += members.len() as u64;
        let at = partition as usize;
        self.current.resize(self.current.len().max(at + 1), None);
        let group = Arc::new(Group { partition, members, has_shipped: false });
        self.former.extend(self.current[at].replace(group));
        self.version += 1;
        self.index()
    }

    /// Returns the next version, with all former groups removed.
    #[must_use]
    pub fn without_former(mut self) -> Self {
        self.former.clear();
        self.version += 1;
        self.index()
    }

    /// Returns the same topology with a different version number.
    #[must_use]
    pub fn with_version(self, version: u64) -> Self {
        Self { version, ..self }
    }

    fn index(mut self) -> Self {
        let groups = self.current.iter().flatten().chain(&self.former);
        let members =
            groups.flat_map(|group| group.members.iter().map(move |m| (m.replica, group)));
        self.replicas = members.map(|(replica, group)| (replica, Arc::clone(group))).collect();
        let unrestricted = self.groups().filter(|group| !self.enforces_reach(group.number()));
        self.unrestricted = unrestricted.map(|group| group.partition).collect();
        self
    }

    /// Returns the version of the cluster table that this topology represents.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns the number of partitions.
    pub fn partitions(&self) -> u32 {
        u32::try_from(self.current.len()).unwrap_or(u32::MAX)
    }

    /// Returns the number of partitions over which a tenant's series are spread. A per-tenant limit
    /// can override this.
    pub fn spread(&self, tenant: &str) -> u32 {
        self.spread.get(tenant).copied().unwrap_or_default().partitions
    }

    /// Returns the tenant's reach: the number of its partitions, in the order of
    /// [`crate::partition_order`], that queries read. The reach is at least 1 and never decreases.
    pub fn reach(&self, tenant: &str) -> u32 {
        self.spread(tenant).max(self.reach.get(tenant).copied().unwrap_or(1))
    }

    /// Returns the hash ranges of the partitions within the tenant's reach.
    ///
    /// Distributors use the same ranges, unless the tenant's `partitions` limit differs from the
    /// reach. Older samples of a range may be in any partition within the reach, so a reader can
    /// use the result only to improve locality.
    pub fn tenant_ranges(&self, tenant: &str) -> TenantRanges {
        TenantRanges::new(tenant, self.partitions(), self.reach(tenant))
    }

    /// Returns whether a replica must refuse the samples of tenants whose reach does not include its
    /// partition. The result is the same for all replicas of a group, and in all later versions.
    pub fn enforces_reach(&self, replica: u64) -> bool {
        self.reach_since != 0 && replica >= self.reach_since
    }

    /// Returns the partitions that a query of `tenant` must read, in ascending order, or `None` if
    /// it must read all partitions.
    pub fn partitions_to_read(&self, tenant: &str) -> Option<Vec<u32>> {
        if self.reach_since == 0 {
            return None;
        }
        let mut all = self.unrestricted.clone();
        all.extend(first_partitions(tenant, self.partitions(), self.reach(tenant) as usize));
        Some(all.into_iter().collect())
    }

    /// Returns the possible data losses that may affect `tenant`.
    pub fn losses(&self, tenant: &str) -> Vec<&Loss> {
        self.affecting(&self.losses, tenant)
    }

    /// Returns the periods of the data losses that may affect `tenant`, including acknowledged losses.
    pub fn lost_periods(&self, tenant: &str) -> Vec<TimeRange> {
        let mut losses = self.losses(tenant);
        losses.extend(self.affecting(&self.acknowledged_losses, tenant));
        losses.into_iter().map(|loss| TimeRange::new(loss.from_ms, loss.to_ms)).collect()
    }

    fn affecting<'a>(&self, losses: &'a [Loss], tenant: &str) -> Vec<&'a Loss> {
        let is_in_reach = |lost: &BTreeSet<u32>| {
            let used = first_partitions(tenant, self.partitions(), self.reach(tenant) as usize);
            used.iter().any(|partition| lost.contains(partition))
        };
        let of_tenant =
            losses.iter().filter(|loss| loss.tenant.as_ref().is_none_or(|only| only == tenant));
        of_tenant.filter(|loss| loss.partitions.as_ref().is_none_or(is_in_reach)).collect()
    }

    /// Returns the group that accepts a partition's appends, or `None` if the partition does not
    /// exist or has no ingester.
    pub fn group(&self, partition: u32) -> Option<&Arc<Group>> {
        self.current.get(partition as usize)?.as_ref()
    }

    /// Returns all groups that may hold data.
    pub fn groups(&self) -> impl Iterator<Item = &Arc<Group>> {
        self.current.iter().flatten().chain(&self.former)
    }

    /// Returns the former groups that may still hold unshipped samples.
    pub fn moving(&self) -> impl Iterator<Item = &Arc<Group>> {
        self.former.iter().filter(|group| !group.has_shipped)
    }

    /// Returns the placement epoch, a number that changes whenever a partition gets a new replica
    /// group. While the epoch stays the same, the same groups hold all unshipped samples. Returns
    /// `None` while partitions are moving.
    pub fn epoch(&self) -> Option<u64> {
        self.moving().next().is_none().then_some(self.next_replica)
    }

    /// Returns the group of a replica, if that group may hold data.
    pub fn group_of(&self, replica: u64) -> Option<&Arc<Group>> {
        self.replicas.get(&replica)
    }

    /// Returns the state of a replica in this topology.
    pub fn replica_state(&self, replica: u64) -> ReplicaState {
        match self.group_of(replica) {
            Some(group) if self.group(group.partition) == Some(group) => ReplicaState::Current,
            Some(_) => ReplicaState::Former,
            None if (FIRST_REPLICA..self.next_replica).contains(&replica) => ReplicaState::Gone,
            None => ReplicaState::Unknown,
        }
    }

    /// Returns all ingesters, including ingesters that host no partition.
    pub fn ingesters(&self) -> &BTreeSet<Address> {
        &self.ingesters
    }

    /// Returns the store-gateways. The list is never empty.
    pub fn store_gateways(&self) -> &[Address] {
        &self.gateways
    }
}

impl Group {
    /// Returns the group's ID, which is its lowest replica ID.
    pub fn number(&self) -> u64 {
        self.members.iter().map(|member| member.replica).min().unwrap_or(0)
    }

    /// Returns the ID of the group's replica on the ingester at `address`.
    pub fn member_at(&self, address: &Address) -> Option<u64> {
        let member = self.members.iter().find(|member| member.address == *address);
        member.map(|member| member.replica)
    }
}

impl GroupMember {
    /// Returns whether the replica was removed from its group, or its node was forgotten.
    pub fn is_removed(&self) -> bool {
        static REMOVED: LazyLock<Address> = LazyLock::new(|| placeholder_address(0));
        self.address == *REMOVED
    }
}
