//! Finds the leader of each replica group that may hold the tenant's samples. The leader has every
//! write that was acknowledged before the request.
//!
//! Only the partitions within the tenant's reach are read, so an unavailable partition does not
//! affect other tenants. If the reach has grown, the replicas of the tenant's first partition report
//! a newer topology (rule T-9).
//!
//! A reader needs responses from a majority of each of those groups. If a partition has moved
//! to a newer group that has acknowledged a write, one of these responses reports a newer topology
//! (rule T-6). The reader then retries with that topology. If a partition has no group in the
//! reader's topology, no replica can report a newer one, so the reader checks the bucket instead
//! (rule T-7).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use varve_cluster::{Address, Group, GroupMember, Topology};
use varve_model::{Error, ErrorKind};
use varve_wire::v1;

use crate::Session;
use crate::heads::RECENT_SAMPLES;

/// How long a read waits for groups that are electing a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for an ingester's `Replicas` call, which waits for the disks of a majority.
const REPLICAS_CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between two polls of one ingester.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The ingesters to query, each with the IDs of the replicas to read. An empty list of IDs selects
/// all replicas on that ingester.
pub(crate) type Leaders = Vec<(Address, Vec<u64>)>;

/// The accumulated `Replicas` responses of the ingesters.
#[derive(Default)]
struct LeaderPoll {
    /// The partitions to read in ascending order, or `None` for all partitions.
    partitions: Option<Vec<u32>>,
    responded: BTreeSet<Address>,
    /// The leader's address and replica ID, by group.
    leaders: BTreeMap<u64, (Address, u64)>,
    /// The groups for which a follower has responded.
    with_follower: BTreeSet<u64>,
    /// The newest topology version that any ingester reported.
    version: u64,
}

impl LeaderPoll {
    /// Returns the groups of the partitions to read.
    fn groups<'a>(&'a self, topology: &'a Topology) -> impl Iterator<Item = &'a Arc<Group>> {
        let is_read =
            |partition| self.partitions.as_ref().is_none_or(|p| p.binary_search(partition).is_ok());
        topology.groups().filter(move |group| is_read(&group.partition))
    }

    /// Returns the ingesters to poll.
    fn ingesters(&self, topology: &Topology) -> BTreeSet<Address> {
        let members = self.groups(topology).flat_map(|group| &group.members);
        let hosts: BTreeSet<_> =
            members.filter(|m| !m.is_removed()).map(|m| m.address.clone()).collect();
        if self.partitions.is_none() || hosts.is_empty() {
            topology.ingesters().clone()
        } else {
            hosts
        }
    }

    /// Returns whether a partition to read has no group that accepts appends.
    fn has_unassigned_partition(&self, topology: &Topology) -> bool {
        let is_unassigned = |partition| topology.group(partition).is_none();
        match &self.partitions {
            Some(partitions) => partitions.iter().copied().any(is_unassigned),
            None => (0..topology.partitions()).any(is_unassigned),
        }
    }
    fn add(&mut self, address: &Address, response: v1::ReplicasResponse, topology: &Topology) {
        self.responded.insert(address.clone());
        self.version = self.version.max(response.version);
        for v1::ReplicaStatus { replica, group, up_to_date } in response.replicas {
            // Prefer the group from the reader's topology. The ingester may not know about the
            // group yet, or may not know that the group was dissolved.
            let group = topology.group_of(replica).map_or(group, |group| group.number());
            if up_to_date {
                self.leaders.insert(group, (address.clone(), replica));
            } else {
                self.with_follower.insert(group);
            }
        }
    }

    /// Returns the reasons why the read cannot proceed yet, which are none if the leaders of all
    /// required groups are known. `first` is the topology that the session had before it read the
    /// catalog. Groups that had fully shipped in `first` are not required, because their samples are
    /// in blocks.
    fn obstacles<'a>(
        &'a self,
        topology: &'a Topology,
        first: &'a Topology,
    ) -> impl Iterator<Item = String> {
        let outdated = (self.version > topology.version()).then(|| {
            format!("this process does not have cluster table version {} yet", self.version)
        });
        let has_shipped = |replica| first.group_of(replica).is_some_and(|group| group.has_shipped);
        let required = self.groups(topology).filter(move |group| !has_shipped(group.number()));
        let silent = self.responded.is_empty().then(|| "no ingester is reachable".to_owned());
        outdated.into_iter().chain(required.filter_map(|group| self.obstacle(group))).chain(silent)
    }

    /// Returns the first of the [`obstacles`](Self::obstacles).
    fn missing(&self, topology: &Topology, first: &Topology) -> Option<String> {
        self.obstacles(topology, first).next()
    }

    /// Returns the reason why a group cannot be read yet.
    fn obstacle(&self, group: &Group) -> Option<String> {
        let number = group.number();
        let unreachable = group.members.iter().filter(|m| !self.responded.contains(&m.address));
        let name = |member: &GroupMember| match member.is_removed() {
            true => "a removed replica".to_owned(),
            false => member.address.to_string(),
        };
        let unreachable: Vec<String> = unreachable.map(name).collect();
        // A majority of the group must respond. If none of the responding ingesters has a replica of
        // the group, no leader is needed: the group's writes were either never acknowledged or have
        // shipped.
        let is_known = unreachable.len() * 2 < group.members.len();
        if is_known && (!self.with_follower.contains(&number) || self.leaders.contains_key(&number))
        {
            return None;
        }
        let cause = if unreachable.is_empty() {
            "no leader".to_owned()
        } else {
            format!("no response from {}", unreachable.join(", "))
        };
        Some(format!("partition {} is unavailable ({cause})", group.partition))
    }

    fn into_leaders(self) -> Leaders {
        let mut leaders: BTreeMap<Address, Vec<u64>> = BTreeMap::new();
        for (address, replica) in self.leaders.into_values() {
            leaders.entry(address).or_default().push(replica);
        }
        leaders.into_iter().collect()
    }
}

impl Session {
    /// Returns the leaders of the tenant's groups. They are looked up once per session, and again if one of
    /// them fails.
    ///
    /// # Errors
    /// Fails if a partition has no leader within the timeout, unless the session tolerates that. The
    /// error names the unreachable ingesters.
    pub(crate) fn leaders(&self) -> BoxFuture<'_, Result<Arc<Leaders>, Error>> {
        Box::pin(async move {
            let mut known = self.leaders.lock().await;
            if let Some(known) = &*known {
                return Ok(Arc::clone(known));
            }
            let found = Arc::new(self.find_leaders().await?);
            Ok(Arc::clone(known.insert(found)))
        })
    }

    pub(crate) async fn forget_leaders(&self) {
        *self.leaders.lock().await = None;
    }

    async fn find_leaders(&self) -> Result<Leaders, Error> {
        let (deadline, pool) = (Instant::now() + LEADER_TIMEOUT, &self.reader.pool);
        let mut topology = self.reader.topology();
        loop {
            let ingesters = topology.ingesters();
            let partitions = topology.partitions_to_read(self.tenant.as_str());
            let mut poll = LeaderPoll { partitions, ..LeaderPoll::default() };
            let mut is_unreachable = false;
            if poll.has_unassigned_partition(&topology) && self.is_outdated(&topology).await? {
                poll.version = topology.version() + 1;
            } else if ingesters.iter().all(|address| pool.is_own(address)) {
                return Ok(ingesters.iter().map(|address| (address.clone(), Vec::new())).collect());
            } else {
                is_unreachable = tokio::select! {
                    biased;
                    _ = timeout_at(deadline, self.poll_replicas(&topology, &mut poll)) => false,
                    () = pool.wait_until_unreachable(|| self.unshipped_groups()) => true,
                };
            }
            if poll.missing(&topology, &self.topology).is_none() {
                return Ok(poll.into_leaders());
            }
            if is_unreachable || Instant::now() >= deadline {
                for obstacle in poll.obstacles(&topology, &self.topology) {
                    self.omit_recent_samples(obstacle)?;
                }
                return Ok(poll.into_leaders());
            }
            topology = pool.catch_up(&self.reader.topology, poll.version).await;
        }
    }

    /// Returns the groups that may hold unshipped samples of the tenant, in the newest topology.
    fn unshipped_groups(&self) -> Vec<Arc<Group>> {
        let topology = self.reader.topology();
        let partitions = topology.partitions_to_read(self.tenant.as_str());
        let poll = LeaderPoll { partitions, ..LeaderPoll::default() };
        poll.groups(&topology).filter(|group| !group.has_shipped).cloned().collect()
    }

    /// Returns whether the bucket has a newer version than `topology`.
    async fn is_outdated(&self, topology: &Topology) -> Result<bool, Error> {
        self.reader.pool.is_outdated(topology).await.or_else(|error| {
            let cause = format!("cannot check for a newer cluster table: {error}");
            self.omit_recent_samples(cause).map(|()| false)
        })
    }

    /// Records that unshipped samples are unavailable, or fails if the session does not tolerate that.
    fn omit_recent_samples(&self, cause: String) -> Result<(), Error> {
        self.omit(RECENT_SAMPLES, Error::new(ErrorKind::Unavailable, cause))
            .map_err(|e| Error::new(e.kind, format!("failed to read {RECENT_SAMPLES}: {e}")))
    }

    /// Polls the ingesters until the leaders of all required groups are known or a newer topology
    /// exists. Each ingester is polled independently, so one that hangs does not delay the others.
    async fn poll_replicas(&self, topology: &Topology, poll: &mut LeaderPoll) {
        let partitions = poll.partitions.clone().unwrap_or_default();
        let request = &v1::ReplicasRequest { partitions, ..Default::default() };
        let call = |(address, attempt): (Address, u32)| async move {
            if attempt > 0 {
                sleep(POLL_INTERVAL).await;
            }
            let call = async { self.client(&address).ok()?.replicas(request.clone()).await.ok() };
            let response = timeout(REPLICAS_CALL_TIMEOUT, call).await.ok().flatten();
            Some(((address.clone(), response), (address, attempt + 1)))
        };
        let ingesters = poll.ingesters(topology).into_iter();
        let mut responses =
            stream::select_all(ingesters.map(|a| stream::unfold((a, 0), call).boxed()));
        while poll.version <= topology.version()
            && poll.missing(topology, &self.topology).is_some()
            && let Some((address, response)) = responses.next().await
        {
            response.into_iter().for_each(|r| poll.add(&address, r.into_inner(), topology));
            poll.version = poll.version.max(self.reader.topology().version());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(name: &str) -> Address {
        Address::Remote(format!("{name}:1"))
    }

    /// Returns a topology with one group on three ingesters, and the group's ID.
    fn three_replica_group() -> (Topology, u64) {
        let all = ["a", "b", "c"].map(address);
        let topology = Topology::fixed(all.map(|address| (address, vec![0])), []);
        let group = topology.group(0).expect("partition 0 has a group");
        let number = group.members[0].replica;
        (topology, number)
    }

    fn replicas_response(version: u64, replicas: &[(u64, u64, bool)]) -> v1::ReplicasResponse {
        let status = |(replica, group, up_to_date): &(u64, u64, bool)| v1::ReplicaStatus {
            replica: *replica,
            group: *group,
            up_to_date: *up_to_date,
        };
        v1::ReplicasResponse { version, replicas: replicas.iter().map(status).collect() }
    }

    #[test]
    fn read_requires_the_leader() {
        let (topology, group) = three_replica_group();
        let mut poll = LeaderPoll::default();
        assert!(poll.missing(&topology, &topology).is_some());
        poll.add(&address("b"), replicas_response(1, &[(group + 1, group, false)]), &topology);
        poll.add(&address("c"), replicas_response(1, &[(group + 2, group, false)]), &topology);
        assert_eq!(
            poll.missing(&topology, &topology).as_deref(),
            Some("partition 0 is unavailable (no response from a:1)")
        );
        poll.add(&address("c"), replicas_response(1, &[(group + 2, group, true)]), &topology);
        assert_eq!(poll.missing(&topology, &topology), None);
        assert_eq!(poll.into_leaders(), [(address("c"), vec![group + 2])]);
    }

    #[test]
    fn group_unknown_to_a_majority_has_no_data() {
        let (topology, group) = three_replica_group();
        let mut poll = LeaderPoll::default();
        poll.add(&address("a"), replicas_response(1, &[]), &topology);
        assert!(poll.missing(&topology, &topology).is_some());
        poll.add(&address("b"), replicas_response(1, &[]), &topology);
        assert_eq!(poll.missing(&topology, &topology), None);
        poll.add(&address("c"), replicas_response(1, &[(group + 2, group, false)]), &topology);
        assert!(poll.missing(&topology, &topology).is_some(), "the group is electing a leader");
    }

    #[test]
    fn replica_group_is_taken_from_the_readers_topology() {
        let (topology, group) = three_replica_group();
        let mut poll = LeaderPoll::default();
        poll.add(&address("a"), replicas_response(1, &[]), &topology);
        poll.add(&address("b"), replicas_response(1, &[(group + 1, 0, false)]), &topology);
        assert_eq!(
            poll.missing(&topology, &topology).as_deref(),
            Some("partition 0 is unavailable (no response from c:1)")
        );
    }

    /// After a partition moves, its former leader may not know about the move yet. Responses from a
    /// majority reveal the newer topology.
    #[test]
    fn majority_response_reveals_a_partition_move() {
        let (topology, group) = three_replica_group();
        let mut poll = LeaderPoll::default();
        poll.add(&address("a"), replicas_response(1, &[(group, group, true)]), &topology);
        let missing = |poll: &LeaderPoll| poll.missing(&topology, &topology).unwrap();
        assert_eq!(missing(&poll), "partition 0 is unavailable (no response from b:1, c:1)");
        poll.add(&address("b"), replicas_response(2, &[(group + 1, group, false)]), &topology);
        poll.add(&address("c"), replicas_response(2, &[(group + 2, group, false)]), &topology);
        assert_eq!(missing(&poll), "this process does not have cluster table version 2 yet");
    }
}
