//! The cluster table: the nodes of the cluster and the replicas of each partition.
//!
//! Each version of the table is an immutable object in the bucket, created only if absent, so all
//! processes that share a bucket agree on the table. `docs/formats/cluster.md` describes the
//! format.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use varve_model::format;
use varve_wire::nodes::node_label;

use crate::credentials::Secret;
use crate::replication::may_lose_samples;
use crate::{AcknowledgedLoss, Address, Loss};

/// The role that hosts partitions.
pub(crate) const INGESTER: &str = "ingester";
/// The role that serves blocks.
pub(crate) const STORE_GATEWAY: &str = "store-gateway";

/// Maximum number of partitions in a cluster.
pub(crate) const MAX_PARTITIONS: u32 = 1 << 16;
/// The lowest replica ID. A replica's ID is also the ID of its log.
pub(crate) const FIRST_REPLICA: u64 = MAX_PARTITIONS as u64;

/// One version of the cluster table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table {
    /// The newest format that all nodes support. No node writes data in a newer format.
    pub format: u32,
    /// The version number, starting at 1.
    pub version: u64,
    /// The cluster ID, a ULID.
    pub cluster: String,
    /// The secret that authenticates calls between nodes.
    pub secret: Secret,
    /// The configured number of replicas per partition, or 0 for the default of 3. Partitions have
    /// fewer replicas while the cluster has fewer ingesters.
    pub replication: u32,
    /// The highest number of replicas that all partitions have had at the same time.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub reached_replication: u32,
    /// The ID to assign to the next node.
    pub next_node: u64,
    /// The ID to assign to the next replica.
    pub next_replica: u64,
    /// The nodes, sorted by ID.
    pub nodes: Vec<Node>,
    /// The partitions, indexed by partition number. Their count never changes.
    pub partitions: Vec<Partition>,
    /// The number of partitions that each tenant's series are spread over, by tenant name. Tenants
    /// that use a single partition are omitted.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub spread: BTreeMap<String, Spread>,
    /// The number of partitions that queries of a tenant must read, by tenant name. Has entries
    /// only for tenants that have written to more partitions than `spread` gives them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub reach: BTreeMap<String, u32>,
    /// The lowest ID of the replicas that enforce the reach, or 0 if no replica does. Other
    /// replicas may hold samples of any tenant.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub reach_since: u64,
    /// The time when the controller last moved a partition or changed a preferred leader, in
    /// milliseconds since the epoch, or 0 if it is unknown.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub moved_ms: i64,
    /// The time ranges in which samples may have been lost.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<Loss>,
    /// The losses that an operator has accepted. They do not affect queries.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub acknowledged_losses: Vec<AcknowledgedLoss>,
}

/// The number of partitions over which a tenant's series are spread.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spread {
    /// Number of partitions, at least one.
    pub partitions: u32,
    /// The time of the last change, in milliseconds since the epoch.
    pub since_ms: i64,
}

impl Default for Spread {
    /// Returns the initial spread of a tenant, which is one partition.
    fn default() -> Self {
        Self { partitions: 1, since_ms: i64::MIN }
    }
}

/// A node of the cluster. A node is identified by its data directory, regardless of which process
/// runs on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The node ID, which is never reused.
    pub number: u64,
    /// The address, zone and roles that the node advertises.
    #[serde(flatten)]
    pub info: NodeInfo,
    /// The time when the node joined, in milliseconds since the epoch.
    pub since_ms: i64,
    /// Whether the node is draining: its partitions move away, and then it leaves the cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub leaving: bool,
    /// Whether the node joined while samples had too few replicas, and they still do. The node is
    /// not ready in that time, so that a rolling update does not replace the next node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restoring: bool,
}

impl Node {
    /// Returns how messages refer to the node, such as `node 2 (varve-1)`.
    pub fn label(&self) -> String {
        node_label(self.number, &self.info.name)
    }
}

/// The properties that a node advertises to the cluster, such as its address and roles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    /// The ID of the node's data directory, a ULID.
    #[serde(rename = "folder")]
    pub data_dir_id: String,
    /// The node's name, which stays the same if its disk is replaced. It may be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The path of the data directory if `name` is the host name, and empty otherwise.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub data_dir_path: String,
    /// The address at which other nodes reach this node.
    pub address: Address,
    /// The node's failure domain, such as an availability zone; may be empty.
    pub zone: String,
    /// The names of the node's roles, which may include roles of newer builds.
    pub roles: BTreeSet<String>,
    /// The newest cluster format that the node's build and `cluster.max_format` allow.
    pub format: u32,
}

/// One ingest partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    /// The replica group that accepts the partition's appends, with the preferred leader first.
    /// Empty while no ingester is available.
    pub replicas: Vec<Replica>,
    /// Former replica groups, which may still hold unshipped samples.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<FormerGroup>,
}

/// One replica of a partition. The membership of its group never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// The replica ID, which is unique across all partitions and never reused.
    pub id: u64,
    /// The ID of the replica's node, or 0 if the replica was removed, for example because its node
    /// was forgotten.
    pub node: u64,
}

/// A replica group that no longer accepts appends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerGroup {
    /// The first table version in which the group no longer accepts appends.
    pub since: u64,
    /// Whether all of the group's samples are in blocks. If so, a reader can skip the group,
    /// provided that it read this table version before reading the catalog.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shipped: bool,
    /// All replicas of the group.
    pub replicas: Vec<Replica>,
}

/// An error from decoding a cluster table.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TableError {
    /// The table is not valid JSON or is inconsistent.
    #[error("the cluster table is corrupt: {0}")]
    Corrupt(String),
    /// The table's format predates the first release.
    #[error(
        "the cluster table has format {0}, which predates release 0.1.0; the oldest supported \
         format is {oldest}",
        oldest = format::FIRST
    )]
    TooOld(u32),
    /// The table has a newer format than this build supports.
    #[error(
        "the cluster table has format {0}, but this build of varve supports formats up to \
         {supported}: run a newer build, because the cluster format cannot be lowered",
        supported = format::supported()
    )]
    TooNew(u32),
}

impl From<serde_json::Error> for TableError {
    fn from(error: serde_json::Error) -> Self {
        Self::Corrupt(error.to_string())
    }
}

impl Table {
    /// Creates the first version of the table, with a single node.
    pub(crate) fn bootstrap(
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
            reached_replication: 0,
            next_node: 1,
            next_replica: FIRST_REPLICA,
            nodes: Vec::new(),
            partitions: vec![Partition::default(); partitions as usize],
            spread: BTreeMap::new(),
            reach: BTreeMap::new(),
            reach_since: 0,
            moved_ms: 0,
            losses: Vec::new(),
            acknowledged_losses: Vec::new(),
        };
        let hosts = info.roles.contains(INGESTER);
        let node = table.admit(info, now_ms);
        if hosts {
            (0..partitions).for_each(|partition| table.host(partition, &[node]));
        }
        table.record_redundancy();
        table
    }

    /// Decodes and validates a table version.
    ///
    /// # Errors
    /// Fails if the table is corrupt or its format is not supported.
    pub fn decode(bytes: &[u8]) -> Result<Self, TableError> {
        /// The field that all formats have in common.
        #[derive(Deserialize)]
        struct FormatOnly {
            format: u32,
        }
        let FormatOnly { format } = serde_json::from_slice(bytes)?;
        if format < format::FIRST {
            return Err(TableError::TooOld(format));
        }
        if format > format::supported() {
            return Err(TableError::TooNew(format));
        }
        serde_json::from_slice::<Self>(bytes)?.checked()
    }

    /// Returns a received table with its losses dated, if it is consistent.
    pub(crate) fn checked(mut self) -> Result<Self, TableError> {
        self.check().map_err(TableError::Corrupt)?;
        self.date_losses();
        Ok(self)
    }

    /// Encodes the table as the JSON that is stored in the bucket.
    pub fn encode(&self) -> Bytes {
        // Encoding cannot fail: all map keys are strings and all values are representable in JSON.
        serde_json::to_vec(self).unwrap_or_default().into()
    }

    fn check(&self) -> Result<(), String> {
        let count = self.partitions.len();
        if self.version == 0 || count == 0 || count > MAX_PARTITIONS as usize {
            return Err(format!("invalid version ({}) or partition count ({count})", self.version));
        }
        let (mut last, mut names) = (0, BTreeSet::new());
        for Node { number, info, .. } in &self.nodes {
            if *number <= last || *number >= self.next_node {
                return Err(format!(
                    "node ID {number} is out of order: it must be above {last} and below {}",
                    self.next_node
                ));
            }
            last = *number;
            if !names.insert(info.data_dir_id.clone()) || !names.insert(info.address.to_string()) {
                return Err(format!(
                    "node {number} has the same data directory or address as another node"
                ));
            }
        }
        let mut ids = BTreeSet::new();
        let given = FIRST_REPLICA..self.next_replica;
        // Log IDs have 32 bits.
        if given.end > 1 << 32 {
            return Err(format!("the next replica ID {} exceeds 32 bits", given.end));
        }
        for (partition, group) in self.groups() {
            for Replica { id, node } in group {
                let is_known = *node == 0 || self.node(*node).is_some();
                if !given.contains(id) || !ids.insert(*id) || !is_known {
                    return Err(format!(
                        "partition {partition} has an invalid replica {id} on node {node}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Returns the node with this ID.
    pub fn node(&self, number: u64) -> Option<&Node> {
        let at = self.nodes.binary_search_by_key(&number, |node| node.number);
        at.ok().map(|at| &self.nodes[at])
    }

    /// Returns the node with this data directory ID.
    pub(crate) fn node_of(&self, data_dir_id: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.info.data_dir_id == data_dir_id)
    }

    /// Returns all replica groups with their partition numbers. Each partition's current group
    /// comes before its former groups.
    pub fn groups(&self) -> impl Iterator<Item = (u32, &[Replica])> {
        self.all_groups().map(|(partition, group, _)| (partition, group))
    }

    /// Returns the groups that may hold unshipped samples.
    pub(crate) fn unshipped(&self) -> impl Iterator<Item = (u32, &[Replica])> {
        let groups = self.all_groups().filter(|(.., shipped)| !shipped);
        groups.map(|(partition, group, _)| (partition, group))
    }

    /// Like [`Table::groups`], but also returns whether each group has shipped all its samples.
    pub(crate) fn all_groups(&self) -> impl Iterator<Item = (u32, &[Replica], bool)> {
        (0..).zip(&self.partitions).flat_map(|(number, partition)| {
            let former = partition.former.iter().map(|group| (&group.replicas[..], group.shipped));
            let all = std::iter::once((&partition.replicas[..], false)).chain(former);
            all.map(move |(group, shipped)| (number, group, shipped))
        })
    }

    /// Returns the partitions that each node hosts. Nodes without partitions are omitted.
    pub fn hosted(&self) -> BTreeMap<u64, Vec<u32>> {
        let mut hosted: BTreeMap<u64, Vec<u32>> = BTreeMap::new();
        for (number, partition) in (0..).zip(&self.partitions) {
            for replica in partition.replicas.iter().filter(|replica| replica.node != 0) {
                hosted.entry(replica.node).or_default().push(number);
            }
        }
        hosted
    }

    /// Adds a node without any partitions and returns its ID.
    pub(crate) fn admit(&mut self, info: NodeInfo, now_ms: i64) -> u64 {
        let number = self.next_node;
        self.next_node += 1;
        self.release_address(&info.address);
        self.nodes.push(Node { number, info, since_ms: now_ms, leaving: false, restoring: false });
        self.enable_reach();
        number
    }

    /// Replaces `address` with a placeholder on any node that has it, because another process now
    /// listens there. Calls to that node fail until it reports a new address.
    pub(crate) fn release_address(&mut self, address: &Address) {
        for node in self.nodes.iter_mut().filter(|node| node.info.address == *address) {
            node.info.address = placeholder_address(node.number);
        }
    }

    /// Removes a node whose disk is lost.
    ///
    /// A group that loses its majority as a result is dissolved: it is split into single-replica
    /// groups that each ship their own data. If a majority of a group's replicas is gone, the node's
    /// unshipped samples are recorded as possibly lost. `oldest_ms` is a lower bound on their
    /// timestamps, or `None` if the node had no unshipped samples.
    pub(crate) fn forget_node(&mut self, node: u64, oldest_ms: Option<i64>, now_ms: i64) {
        if let Some(oldest_ms) = oldest_ms {
            self.record_loss(node, |_| true, (oldest_ms, now_ms));
        }
        self.remove_from_groups(node, |_| true);
        self.nodes.retain(|other| other.number != node);
    }

    /// Records a possible loss for each unshipped group for which `of` returns true, and of which a
    /// majority is gone without `node`. Call this before the node is removed from the groups.
    fn record_loss(
        &mut self,
        node: u64,
        of: impl Fn(&[Replica]) -> bool,
        (from_ms, to_ms): (i64, i64),
    ) {
        let mut partitions = BTreeSet::new();
        let mut has_any_tenant = self.reach_since == 0;
        for (partition, group) in self.unshipped() {
            let gone = group.iter().filter(|replica| [0, node].contains(&replica.node)).count();
            let is_member = group.iter().any(|replica| replica.node == node);
            if is_member && of(group) && may_lose_samples(gone, group.len()) {
                partitions.insert(partition);
                has_any_tenant |= group.iter().any(|replica| replica.id < self.reach_since);
            }
        }
        if partitions.is_empty() {
            return;
        }
        // Damaged replicas are removed one at a time, but count as one loss.
        let is_same =
            |last: &mut Loss| (last.node, last.from_ms, last.to_ms) == (node, from_ms, to_ms);
        if let Some(last) = self.losses.pop_if(is_same) {
            has_any_tenant |= last.partitions.is_none();
            partitions.extend(last.partitions.into_iter().flatten());
        }
        let name = self.node(node).map(|node| node.info.name.clone()).unwrap_or_default();
        let partitions = (!has_any_tenant).then_some(partitions);
        let joined_ms = self.node(node).map(|node| node.since_ms);
        let accepted_after_ms = joined_ms.filter(|_| from_ms == i64::MIN);
        let tenant = None;
        self.losses.push(Loss {
            node,
            name,
            from_ms,
            to_ms,
            accepted_after_ms,
            partitions,
            tenant,
        });
    }

    /// Removes the replicas of a node that was restored from a backup, because they have lost their
    /// record of acknowledged entries and Raft votes. Returns whether the node was in any group.
    ///
    /// The node stays in the cluster and keeps the partitions for which it has the only replica.
    /// A possible loss is recorded for those partitions, and for groups of which a majority is gone.
    /// Its start is unknown, because late samples may have been written after the time `shipped_ms`,
    /// up to which the node has shipped.
    pub(crate) fn remove_restored_replicas(
        &mut self,
        node: u64,
        shipped_ms: i64,
        now_ms: i64,
    ) -> bool {
        if !self.groups().any(|(_, group)| group.iter().any(|replica| replica.node == node)) {
            return false;
        }
        self.record_loss(node, |_| true, (i64::MIN, now_ms));
        self.shorten_loss(node, shipped_ms, now_ms);
        self.remove_from_groups(node, |group| group.len() > 1);
        true
    }

    /// Removes one replica from its group. If a majority of the group is then gone, records a
    /// possible loss of the samples since `oldest_ms`.
    pub(crate) fn remove_replica(&mut self, replica: Replica, oldest_ms: i64, now_ms: i64) {
        let has_replica = |group: &[Replica]| group.contains(&replica);
        self.record_loss(replica.node, has_replica, (oldest_ms, now_ms));
        self.remove_from_groups(replica.node, has_replica);
    }

    /// Splits each former group that can no longer commit log entries into single-replica groups. A
    /// group cannot commit if it has no majority without its removed replicas and the replicas in
    /// `lost`, which cannot catch up. Each replica then ships its own data, so no samples are lost
    /// (rule T-8).
    pub(crate) fn dissolve(&mut self, lost: &BTreeSet<u64>) {
        let follows = |replica: &&Replica| replica.node != 0 && !lost.contains(&replica.id);
        for partition in &mut self.partitions {
            let former = std::mem::take(&mut partition.former).into_iter();
            partition.former =
                former.flat_map(|group| group.dissolve_unless_majority(follows)).collect();
        }
    }

    /// Removes a node from each group for which `of` returns true.
    fn remove_from_groups(&mut self, node: u64, of: impl Fn(&[Replica]) -> bool) {
        let since = self.version + 1;
        for partition in &mut self.partitions {
            let remove = |group: FormerGroup| {
                if of(&group.replicas) { group.without(node) } else { vec![group] }
            };
            partition.former =
                std::mem::take(&mut partition.former).into_iter().flat_map(remove).collect();
            let replicas = std::mem::take(&mut partition.replicas);
            let count = replicas.len();
            let mut left = remove(FormerGroup { since, shipped: false, replicas });
            match &mut left[..] {
                [group] if group.replicas.len() == count => {
                    partition.replicas = std::mem::take(&mut group.replicas);
                }
                _ => partition.former.append(&mut left),
            }
        }
    }

    /// Assigns a partition to a new group on `nodes`. The first node is the preferred leader.
    pub(crate) fn host(&mut self, partition: u32, nodes: &[u64]) {
        let first = self.next_replica;
        self.next_replica += nodes.len() as u64;
        let replicas = (first..).zip(nodes).map(|(id, node)| Replica { id, node: *node });
        let since = self.version + 1;
        let partition = &mut self.partitions[partition as usize];
        let replicas = std::mem::replace(&mut partition.replicas, replicas.collect());
        if !replicas.is_empty() {
            partition.former.push(FormerGroup { since, shipped: false, replicas });
        }
    }
}

fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

impl FormerGroup {
    /// Removes a node from the group. Returns the same group if a majority of its replicas remains,
    /// and otherwise one group for each remaining replica.
    fn without(mut self, node: u64) -> Vec<Self> {
        let Some(lost) = self.replicas.iter_mut().find(|replica| replica.node == node) else {
            return vec![self];
        };
        lost.node = 0;
        self.dissolve_unless_majority(|replica| replica.node != 0)
    }

    /// Returns the same group if `counts` is true for a majority of its replicas. Otherwise returns
    /// one group for each replica that has a node.
    fn dissolve_unless_majority(self, counts: impl Fn(&&Replica) -> bool) -> Vec<Self> {
        if self.replicas.iter().filter(counts).count() * 2 > self.replicas.len() {
            return vec![self];
        }
        let Self { since, shipped, replicas } = self;
        let alone = |replica| Self { since, shipped, replicas: vec![replica] };
        replicas.into_iter().filter(|replica| replica.node != 0).map(alone).collect()
    }
}

/// Returns a placeholder for a node whose address is unknown. The `.invalid` domain never resolves
/// (RFC 2606).
pub(crate) fn placeholder_address(node: u64) -> Address {
    Address::Remote(format!("node-{node}.invalid:1"))
}
