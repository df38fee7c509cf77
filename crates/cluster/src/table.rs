//! The cluster table: who is in the cluster, and who hosts what.
//!
//! One value is one version. Each is an object of the bucket, created once and
//! never changed, so that all processes with one bucket have one table.
//! `docs/formats/cluster.md` draws it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::Address;
use crate::credentials::Secret;

/// The newest format of data shared by the nodes of a cluster, this table
/// included, that this build knows.
pub(crate) const FORMAT: u32 = 1;

/// The role that hosts partitions.
pub(crate) const INGESTER: &str = "ingester";
/// The role that serves blocks.
pub(crate) const STORE_GATEWAY: &str = "store-gateway";

/// The most partitions that a cluster can have.
pub(crate) const MAX_PARTITIONS: u32 = 1 << 16;
/// The lowest number of a replica, which is also that of its log. Lower ones are
/// those of logs that partitions had before there were replicas.
pub const FIRST_REPLICA: u64 = MAX_PARTITIONS as u64;

/// One version of the cluster table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table {
    /// The newest format that all nodes know: nobody writes a newer one.
    pub format: u32,
    /// Counted from 1.
    pub version: u64,
    /// The cluster's identity, a ULID.
    pub cluster: String,
    /// What calls between nodes carry.
    pub secret: Secret,
    /// How many replicas a partition has; 0 = three from three ingesters on, before
    /// that one.
    pub replication: u32,
    /// The number of the next node.
    pub next_node: u64,
    /// The number of the next replica.
    pub next_replica: u64,
    /// In order of their numbers.
    pub nodes: Vec<Node>,
    /// By number, from 0. How many there are never changes.
    pub partitions: Vec<Partition>,
    /// The tenants that have grown beyond one partition, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub spread: BTreeMap<String, Spread>,
    /// What was given up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<Loss>,
}

/// Samples that may be lost for good, as they were on the disk of a node that was given up,
/// or brought back from a backup, and on too few others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Loss {
    /// The node's number.
    pub node: u64,
    /// None is older, in milliseconds since the epoch; the lowest number when that is not
    /// known.
    pub from_ms: i64,
    /// None is newer: when the node was given up.
    pub to_ms: i64,
}

/// Over how many partitions a tenant's series are spread.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spread {
    /// At least one.
    pub partitions: u32,
    /// Since when, in milliseconds since the epoch.
    pub since_ms: i64,
}

impl Default for Spread {
    /// That of a tenant which has never been large.
    fn default() -> Self {
        Self { partitions: 1, since_ms: i64::MIN }
    }
}

/// A node of the cluster: a data folder, and whichever process works on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Given to no other node, ever.
    pub number: u64,
    /// What it says of itself.
    #[serde(flatten)]
    pub info: NodeInfo,
    /// When it was let in, in milliseconds since the epoch.
    pub since_ms: i64,
    /// Whether its partitions are to move away, and then it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub leaving: bool,
}

/// What a node says of itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    /// The identity of its data folder, a ULID.
    pub folder: String,
    /// Where others reach it.
    pub address: Address,
    /// Where it stands, such as an availability zone; may be empty.
    pub zone: String,
    /// The names of its roles. Those of newer builds may be among them.
    pub roles: BTreeSet<String>,
    /// The newest format that it knows.
    pub format: u32,
}

/// One ingest partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    /// The group that takes its appends, the replica first that is to lead it; none
    /// while no ingester can.
    pub replicas: Vec<Replica>,
    /// Groups that have taken them before, and may hold what has not shipped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<Former>,
}

/// One replica of a partition. Which others are in its group never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// Given to no other replica of any partition, ever.
    pub id: u64,
    /// The number of its node; 0 = that was given up.
    pub node: u64,
}

/// A group that takes no appends any more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Former {
    /// The version of the table that has said so first.
    pub since: u64,
    /// Whether all that it had is in blocks: whoever has read this version before the
    /// catalog need not ask it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shipped: bool,
    /// All of the group.
    pub replicas: Vec<Replica>,
}

/// Why bytes are no table that this process can follow.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TableError {
    /// Not the JSON of one.
    #[error("the cluster table is damaged: {0}")]
    Damaged(String),
    /// Written for newer builds.
    #[error(
        "the cluster table has format {0}, and this build of varve knows formats up to {FORMAT}: run a newer build"
    )]
    TooNew(u32),
}

impl From<serde_json::Error> for TableError {
    fn from(error: serde_json::Error) -> Self {
        Self::Damaged(error.to_string())
    }
}

impl Table {
    /// The first version, of a process that is alone.
    pub(crate) fn found(
        cluster: String,
        info: NodeInfo,
        (partitions, replication): (u32, u32),
        now_ms: i64,
    ) -> Self {
        let mut table = Self {
            format: info.format,
            version: 1,
            cluster,
            secret: Secret::random(),
            replication,
            next_node: 1,
            next_replica: FIRST_REPLICA,
            nodes: Vec::new(),
            partitions: vec![Partition::default(); partitions as usize],
            spread: BTreeMap::new(),
            losses: Vec::new(),
        };
        let hosts = info.roles.contains(INGESTER);
        let node = table.admit(info, now_ms);
        if hosts {
            (0..partitions).for_each(|partition| table.host(partition, &[node]));
        }
        table
    }

    /// Reads a version.
    ///
    /// # Errors
    /// When it contradicts itself or needs a newer build.
    pub fn decode(bytes: &[u8]) -> Result<Self, TableError> {
        /// What every format has.
        #[derive(Deserialize)]
        struct Any {
            format: u32,
        }
        let Any { format } = serde_json::from_slice(bytes)?;
        if format > FORMAT {
            return Err(TableError::TooNew(format));
        }
        serde_json::from_slice::<Self>(bytes)?.checked()
    }

    /// The same, unless it contradicts itself.
    pub(crate) fn checked(self) -> Result<Self, TableError> {
        self.check().map_err(TableError::Damaged).map(|()| self)
    }

    /// Its bytes in the bucket.
    pub fn encode(&self) -> Bytes {
        // Neither maps with other keys than text nor anything else that JSON lacks.
        serde_json::to_vec(self).unwrap_or_default().into()
    }

    fn check(&self) -> Result<(), String> {
        let count = self.partitions.len();
        if self.version == 0 || count == 0 || count > MAX_PARTITIONS as usize {
            return Err(format!("version {} with {count} partitions", self.version));
        }
        let (mut last, mut names) = (0, BTreeSet::new());
        for Node { number, info, .. } in &self.nodes {
            if *number <= last || *number >= self.next_node {
                return Err(format!("node {number} after {last}, below {}", self.next_node));
            }
            last = *number;
            if !names.insert(info.folder.clone()) || !names.insert(info.address.to_string()) {
                return Err(format!("node {number} has the folder or address of another"));
            }
        }
        let mut ids = BTreeSet::new();
        let given = FIRST_REPLICA..self.next_replica;
        // A log has a number of 32 bits.
        if given.end > 1 << 32 {
            return Err(format!("replicas up to {}", given.end));
        }
        for (partition, group) in self.groups() {
            for Replica { id, node } in group {
                let is_known = *node == 0 || self.node(*node).is_some();
                if !given.contains(id) || !ids.insert(*id) || !is_known {
                    return Err(format!("partition {partition} has replica {id} at node {node}"));
                }
            }
        }
        Ok(())
    }

    /// The node of this number.
    pub fn node(&self, number: u64) -> Option<&Node> {
        let at = self.nodes.binary_search_by_key(&number, |node| node.number);
        at.ok().map(|at| &self.nodes[at])
    }

    /// The node with this data folder.
    pub(crate) fn node_of(&self, folder: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.info.folder == folder)
    }

    /// All groups, with their partitions: of each the one that takes appends, then
    /// the former ones.
    pub fn groups(&self) -> impl Iterator<Item = (u32, &[Replica])> {
        self.all_groups().map(|(partition, group, _)| (partition, group))
    }

    /// The groups of which something may be in no block.
    pub(crate) fn unshipped(&self) -> impl Iterator<Item = (u32, &[Replica])> {
        let groups = self.all_groups().filter(|(.., shipped)| !shipped);
        groups.map(|(partition, group, _)| (partition, group))
    }

    fn all_groups(&self) -> impl Iterator<Item = (u32, &[Replica], bool)> {
        (0..).zip(&self.partitions).flat_map(|(number, partition)| {
            let former = partition.former.iter().map(|group| (&group.replicas[..], group.shipped));
            let all = std::iter::once((&partition.replicas[..], false)).chain(former);
            all.map(move |(group, shipped)| (number, group, shipped))
        })
    }

    /// The partitions that each node hosts; nodes without any are not in it.
    pub fn hosted(&self) -> BTreeMap<u64, Vec<u32>> {
        let mut hosted: BTreeMap<u64, Vec<u32>> = BTreeMap::new();
        for (number, partition) in (0..).zip(&self.partitions) {
            for replica in partition.replicas.iter().filter(|replica| replica.node != 0) {
                hosted.entry(replica.node).or_default().push(number);
            }
        }
        hosted
    }

    /// Lets a node in; returns its number. It hosts nothing.
    pub(crate) fn admit(&mut self, info: NodeInfo, now_ms: i64) -> u64 {
        let number = self.next_node;
        self.next_node += 1;
        self.vacate(&info.address);
        self.nodes.push(Node { number, info, since_ms: now_ms, leaving: false });
        number
    }

    /// Takes an address from the node that has it: another process answers there.
    /// What is sent to that node fails until it tells its new one.
    pub(crate) fn vacate(&mut self, address: &Address) {
        for node in self.nodes.iter_mut().filter(|node| node.info.address == *address) {
            node.info.address = nowhere(node.number);
        }
    }

    /// Takes a node out whose disk is gone. Groups that have lost the majority of their
    /// replicas by that end: each replica that is left ships what it has for itself. Then
    /// samples may be lost of those that the node had in no block, of which none is older
    /// than `oldest_ms`; `None` = it had none.
    pub(crate) fn give_up(&mut self, node: u64, oldest_ms: Option<i64>, now_ms: i64) {
        self.nodes.retain(|other| other.number != node);
        let ends = self.take_out(node, |_| true);
        let lost = oldest_ms.filter(|_| ends);
        self.losses.extend(lost.map(|from_ms| Loss { node, from_ms, to_ms: now_ms }));
    }

    /// Takes a node out of its groups whose disk was brought back from a backup, and has
    /// forgotten what it told the others. It stays in the cluster, and keeps what nobody else
    /// has. Samples may be lost: where it was alone, those that came after the backup, of
    /// which none is older than `since_ms`; and where a group ends, of those that are not
    /// older than `oldest_ms`. Says whether it was in any group.
    pub(crate) fn set_back(
        &mut self,
        node: u64,
        (oldest_ms, since_ms): (i64, i64),
        now_ms: i64,
    ) -> bool {
        let is_there = |group: &[Replica]| group.iter().any(|replica| replica.node == node);
        if !self.groups().any(|(_, group)| is_there(group)) {
            return false;
        }
        let was_alone = self.unshipped().any(|(_, group)| group.len() == 1 && is_there(group));
        let ends = self.take_out(node, |group| group.len() > 1);
        let lost = [was_alone.then_some(since_ms), ends.then_some(oldest_ms)];
        let lost = lost.into_iter().flatten().min();
        self.losses.extend(lost.map(|from_ms| Loss { node, from_ms, to_ms: now_ms }));
        true
    }

    /// Takes one replica out of its group, of which the majority is left.
    pub(crate) fn expel(&mut self, replica: Replica) {
        self.take_out(replica.node, |group| group.contains(&replica));
    }

    /// Dissolves the former groups that can commit nothing any more, as no majority is left
    /// beside replicas that were given up and those that are `lost` and cannot follow. Each
    /// replica ships what it has for itself, so nothing is lost by it (rule T-8).
    pub(crate) fn dissolve(&mut self, lost: &BTreeSet<u64>) {
        let follows = |replica: &&Replica| replica.node != 0 && !lost.contains(&replica.id);
        for partition in &mut self.partitions {
            let former = std::mem::take(&mut partition.former).into_iter();
            partition.former = former.flat_map(|group| group.or_apart(follows)).collect();
        }
    }

    /// Takes a node out of some of its groups. Says whether one ends by that of which
    /// something may be in no block.
    fn take_out(&mut self, node: u64, of: impl Fn(&[Replica]) -> bool) -> bool {
        let (since, mut ends) = (self.version + 1, false);
        for partition in &mut self.partitions {
            let former = std::mem::take(&mut partition.former);
            for group in former {
                let (count, has_shipped) = (group.replicas.len(), group.shipped);
                let left = if of(&group.replicas) { group.without(node) } else { vec![group] };
                ends |= !has_shipped && !is_whole(&left, count);
                partition.former.extend(left);
            }
            if !of(&partition.replicas) {
                continue;
            }
            let replicas = std::mem::take(&mut partition.replicas);
            let count = replicas.len();
            let mut left = Former { since, shipped: false, replicas }.without(node);
            match &mut left[..] {
                [group] if group.replicas.len() == count => {
                    partition.replicas = std::mem::take(&mut group.replicas);
                }
                _ => {
                    ends |= count > 0;
                    partition.former.append(&mut left);
                }
            }
        }
        ends
    }

    /// Gives a partition to a new group at these nodes, the first of which is to lead.
    pub(crate) fn host(&mut self, partition: u32, nodes: &[u64]) {
        let first = self.next_replica;
        self.next_replica += nodes.len() as u64;
        let replicas = (first..).zip(nodes).map(|(id, node)| Replica { id, node: *node });
        let since = self.version + 1;
        let partition = &mut self.partitions[partition as usize];
        let replicas = std::mem::replace(&mut partition.replicas, replicas.collect());
        if !replicas.is_empty() {
            partition.former.push(Former { since, shipped: false, replicas });
        }
    }
}

/// Whether a group is still one, with as many replicas as before.
fn is_whole(left: &[Former], count: usize) -> bool {
    matches!(left, [group] if group.replicas.len() == count)
}

impl Former {
    /// What a group is without a node: the same while a majority of its replicas is
    /// left, else each of the others alone.
    fn without(mut self, node: u64) -> Vec<Self> {
        let Some(lost) = self.replicas.iter_mut().find(|replica| replica.node == node) else {
            return vec![self];
        };
        lost.node = 0;
        self.or_apart(|replica| replica.node != 0)
    }

    /// The same group while a majority of its replicas `counts`, else each that has a node alone.
    fn or_apart(self, counts: impl Fn(&&Replica) -> bool) -> Vec<Self> {
        if self.replicas.iter().filter(counts).count() * 2 > self.replicas.len() {
            return vec![self];
        }
        let Self { since, shipped, replicas } = self;
        let alone = |replica| Self { since, shipped, replicas: vec![replica] };
        replicas.into_iter().filter(|replica| replica.node != 0).map(alone).collect()
    }
}

/// The address of a node of which only is known where it is not: a name that
/// nothing can have (RFC 2606).
pub(crate) fn nowhere(node: u64) -> Address {
    Address::Remote(format!("node-{node}.invalid:1"))
}
