//! The topology: the ingesters, the groups of each partition, and the store-gateways.
//!
//! It is what a version of the cluster table says to the roles of a process, and
//! is replaced as a whole: who needs it keeps a `watch::Receiver<Arc<Topology>>`
//! and takes the version in force once a request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::table::{FIRST_REPLICA, INGESTER, Loss, Replica, STORE_GATEWAY, Spread, nowhere};
use crate::{Address, Table};

/// One version of the topology.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    version: u64,
    /// Of each partition the group that takes its appends.
    current: Vec<Option<Arc<Group>>>,
    /// Groups that have moved on and may hold something.
    former: Vec<Arc<Group>>,
    /// The group of each replica.
    replicas: BTreeMap<u64, Arc<Group>>,
    /// Numbers of replicas from here on are of later versions.
    next_replica: u64,
    ingesters: BTreeSet<Address>,
    gateways: Vec<Address>,
    /// Of tenants that have grown.
    spread: BTreeMap<String, Spread>,
    losses: Vec<Loss>,
}

/// The replicas of a partition that keep the same log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The partition's number.
    pub partition: u32,
    /// At least one. The first is to lead.
    pub members: Vec<GroupMember>,
    /// Whether all that it had is in blocks, and nothing can come in.
    pub has_shipped: bool,
}

/// A replica and where it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMember {
    /// The replica's number.
    pub replica: u64,
    /// That of its ingester.
    pub address: Address,
}

/// What a replica is by a topology.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Its group takes the appends of its partition.
    Current,
    /// Its group has taken them before.
    Former,
    /// Nobody needs it any more.
    Gone,
    /// It is of a later version, or from before there were replicas.
    Unknown,
}

impl Topology {
    /// The topology that a version of the cluster table says. `own` is the number
    /// of this process' node, if it has one, and the address that it has now.
    pub fn of(table: &Table, own: Option<(u64, &Address)>) -> Self {
        let address = |number: u64| match (table.node(number), own) {
            (None, _) => nowhere(number),
            (_, Some((node, address))) if node == number => address.clone(),
            (Some(node), Some((_, address))) if *address == node.info.address => nowhere(number),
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
            losses: table.losses.clone(),
            ..Self::default()
        };
        if topology.gateways.is_empty() {
            // A name that nothing can have (RFC 2606): reads of blocks fail and say it.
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

    /// The topology of a process that is all of its cluster, and reached only from
    /// within.
    pub fn local(partitions: u32) -> Self {
        Self::fixed([(Address::Local, (0..partitions).collect())], [Address::Local])
    }

    /// A topology that no table says: of these ingesters, with the partitions that
    /// each hosts, and store-gateways. Its version is 1.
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

    /// The next version, in which a partition has a new group at these ingesters.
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

    /// The next version, in which nobody needs the former groups.
    #[must_use]
    pub fn without_former(mut self) -> Self {
        self.former.clear();
        self.version += 1;
        self.index()
    }

    /// The same with another version.
    #[must_use]
    pub fn with_version(self, version: u64) -> Self {
        Self { version, ..self }
    }

    fn index(mut self) -> Self {
        let groups = self.current.iter().flatten().chain(&self.former);
        let members =
            groups.flat_map(|group| group.members.iter().map(move |m| (m.replica, group)));
        self.replicas = members.map(|(replica, group)| (replica, Arc::clone(group))).collect();
        self
    }

    /// That of the cluster table.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Number of partitions.
    pub fn partitions(&self) -> u32 {
        u32::try_from(self.current.len()).unwrap_or(u32::MAX)
    }

    /// Over how many partitions a tenant's series are spread, unless a limit says it.
    pub fn spread(&self, tenant: &str) -> Spread {
        self.spread.get(tenant).copied().unwrap_or_default()
    }

    /// What was given up with disks.
    pub fn losses(&self) -> &[Loss] {
        &self.losses
    }

    /// The group that takes a partition's appends; `None` when there is no such
    /// partition, or no ingester for it.
    pub fn group(&self, partition: u32) -> Option<&Arc<Group>> {
        self.current.get(partition as usize)?.as_ref()
    }

    /// Whether some partition has no group that takes its appends: there is no ingester, or
    /// its group was given up and the next one is not placed yet.
    pub fn has_vacancy(&self) -> bool {
        self.current.contains(&None)
    }

    /// All groups that may hold something.
    pub fn groups(&self) -> impl Iterator<Item = &Arc<Group>> {
        self.current.iter().flatten().chain(&self.former)
    }

    /// The former groups that may have samples which are in no block.
    pub fn moving(&self) -> impl Iterator<Item = &Arc<Group>> {
        self.former.iter().filter(|group| !group.has_shipped)
    }

    /// A number that stays as long as the same groups hold all that is in no block; `None`
    /// while partitions move.
    pub fn epoch(&self) -> Option<u64> {
        self.moving().next().is_none().then_some(self.next_replica)
    }

    /// The group that a replica is in, if it may hold something.
    pub fn group_of(&self, replica: u64) -> Option<&Arc<Group>> {
        self.replicas.get(&replica)
    }

    /// What a replica is.
    pub fn standing(&self, replica: u64) -> Standing {
        match self.group_of(replica) {
            Some(group) if self.group(group.partition) == Some(group) => Standing::Current,
            Some(_) => Standing::Former,
            None if (FIRST_REPLICA..self.next_replica).contains(&replica) => Standing::Gone,
            None => Standing::Unknown,
        }
    }

    /// All ingesters, also those that host nothing.
    pub fn ingesters(&self) -> &BTreeSet<Address> {
        &self.ingesters
    }

    /// The store-gateways, at least one.
    pub fn store_gateways(&self) -> &[Address] {
        &self.gateways
    }
}

impl Group {
    /// The lowest number of its replicas, which no other group has.
    pub fn number(&self) -> u64 {
        self.members.iter().map(|member| member.replica).min().unwrap_or(0)
    }

    /// Its replica at an ingester.
    pub fn member_at(&self, address: &Address) -> Option<u64> {
        let member = self.members.iter().find(|member| member.address == *address);
        member.map(|member| member.replica)
    }
}

impl GroupMember {
    /// Whether its node was given up, or it was taken out of its group.
    pub fn is_given_up(&self) -> bool {
        self.address == nowhere(0)
    }
}
