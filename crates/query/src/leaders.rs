//! Finding who leads each group of replicas: the one that has all that was acknowledged
//! before it was asked.
//!
//! A reader hears a majority of each group that it knows. If a partition has a newer group
//! that has acknowledged anything, one of them names a newer topology (rule T-6), and the
//! reader asks again when it has that. Where a partition has no group, nobody would tell, so
//! the reader asks the bucket (rule T-7).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep, timeout};
use varve_cluster::{Address, Topology};
use varve_model::{Error, ErrorKind};
use varve_wire::v1;

use crate::Session;

/// How long a read waits for groups that are electing a leader.
const PATIENCE: Duration = Duration::from_secs(10);
/// How long an ingester may take to say what it leads.
const ANSWER: Duration = Duration::from_secs(2);
/// The pause before all are asked again.
const PAUSE: Duration = Duration::from_millis(50);

/// The ingesters to ask, each with the replicas that are to answer; none = all of its.
pub(crate) type Leaders = Vec<(Address, Vec<u64>)>;

/// What the ingesters have said.
#[derive(Default)]
struct Answers {
    answered: BTreeSet<Address>,
    /// By group, the replica that leads it.
    leaders: BTreeMap<u64, (Address, u64)>,
    /// Groups that have a replica which does not lead.
    followed: BTreeSet<u64>,
    /// The newest version of the topology that one of them follows.
    version: u64,
}

impl Answers {
    fn add(&mut self, address: &Address, answer: v1::ReplicasResponse, topology: &Topology) {
        self.answered.insert(address.clone());
        self.version = self.version.max(answer.version);
        for v1::ReplicaStatus { replica, group, has_all } in answer.replicas {
            // Its ingester may not know the group yet, or not that it is dissolved.
            let group = topology.group_of(replica).map_or(group, |group| group.number());
            if has_all {
                self.leaders.insert(group, (address.clone(), replica));
            } else {
                self.followed.insert(group);
            }
        }
    }

    /// What cannot be read yet, for people; `None` when the leaders have everything that
    /// is in no block of a version of the catalog which was found after `first` was
    /// known.
    fn missing(&self, topology: &Topology, first: &Topology) -> Option<String> {
        let is_led = |group: &u64| self.leaders.contains_key(group);
        if self.version > topology.version() {
            return Some(format!("version {} of the cluster table", self.version));
        }
        let has_shipped = |replica| first.group_of(replica).is_some_and(|group| group.has_shipped);
        for group in topology.groups() {
            let number = group.number();
            if has_shipped(number) {
                continue;
            }
            let silent = group.members.iter().filter(|m| !self.answered.contains(&m.address));
            let silent: Vec<String> = silent.map(|member| member.address.to_string()).collect();
            // What a majority has not heard of was never acknowledged, or has shipped.
            let is_known = silent.len() * 2 < group.members.len();
            if !is_known || self.followed.contains(&number) && !is_led(&number) {
                let silent = silent.join(", ");
                let who = if silent.is_empty() { "no leader".to_owned() } else { silent };
                return Some(format!("partition {} ({who})", group.partition));
            }
        }
        self.answered.is_empty().then(|| "no ingester answers".to_owned())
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
    /// Who leads what. Asked once a session, unless one of them goes.
    ///
    /// # Errors
    /// When some partition has no leader for long; says which ingesters do not answer.
    pub(crate) async fn leaders(&self) -> Result<Arc<Leaders>, Error> {
        let mut known = self.leaders.lock().await;
        if let Some(known) = &*known {
            return Ok(Arc::clone(known));
        }
        let found = Arc::new(self.find_leaders().await?);
        Ok(Arc::clone(known.insert(found)))
    }

    pub(crate) async fn forget_leaders(&self) {
        *self.leaders.lock().await = None;
    }

    async fn find_leaders(&self) -> Result<Leaders, Error> {
        let (begun, pool) = (Instant::now(), &self.reader.pool);
        let mut topology = self.reader.topology();
        loop {
            let ingesters = topology.ingesters();
            let answers = if self.may_lack_a_group(&topology).await? {
                Answers { version: topology.version() + 1, ..Answers::default() }
            } else if ingesters.iter().all(|address| pool.is_own(address)) {
                return Ok(ingesters.iter().map(|address| (address.clone(), Vec::new())).collect());
            } else {
                self.ask_who_leads(&topology).await
            };
            let Some(missing) = answers.missing(&topology, &self.topology) else {
                return Ok(answers.into_leaders());
            };
            if begun.elapsed() >= PATIENCE {
                let text = format!("recent samples cannot be read: {missing}");
                return Err(Error::new(ErrorKind::Unavailable, text));
            }
            if answers.version <= topology.version() {
                sleep(PAUSE).await;
            }
            topology = pool.catch_up(&self.reader.topology, answers.version).await;
        }
    }

    /// Whether a partition that has no group by `topology` may have one by now.
    async fn may_lack_a_group(&self, topology: &Topology) -> Result<bool, Error> {
        let unknown = |error: Error| {
            let text = format!("recent samples cannot be read: the cluster table: {error}");
            Error::new(ErrorKind::Unavailable, text)
        };
        Ok(topology.has_vacancy()
            && self.reader.pool.is_outdated(topology).await.map_err(unknown)?)
    }

    /// Asks all ingesters, until the leaders of all groups are known, or a newer topology.
    async fn ask_who_leads(&self, topology: &Topology) -> Answers {
        let ask = |address| async move {
            let mut client = self.client(address).ok()?;
            let answer = timeout(ANSWER, client.replicas(v1::ReplicasRequest::default())).await;
            Some((address, answer.ok()?.ok()?.into_inner()))
        };
        let mut asked: FuturesUnordered<_> = topology.ingesters().iter().map(ask).collect();
        let mut answers = Answers::default();
        while answers.version <= topology.version()
            && answers.missing(topology, &self.topology).is_some()
            && let Some(answer) = asked.next().await
        {
            answer.into_iter().for_each(|(address, answer)| answers.add(address, answer, topology));
        }
        answers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(name: &str) -> Address {
        Address::Remote(format!("{name}:1"))
    }

    /// Three ingesters with one group of all, whose lowest number is returned, too.
    fn three() -> (Topology, u64) {
        let all = ["a", "b", "c"].map(address);
        let topology = Topology::fixed(all.map(|address| (address, vec![0])), []);
        let group = topology.group(0).expect("there is one");
        let number = group.members[0].replica;
        (topology, number)
    }

    fn says(version: u64, replicas: &[(u64, u64, bool)]) -> v1::ReplicasResponse {
        let status = |(replica, group, has_all): &(u64, u64, bool)| v1::ReplicaStatus {
            replica: *replica,
            group: *group,
            has_all: *has_all,
        };
        v1::ReplicasResponse { version, replicas: replicas.iter().map(status).collect() }
    }

    #[test]
    fn followers_are_not_enough() {
        let (topology, group) = three();
        let mut answers = Answers::default();
        assert!(answers.missing(&topology, &topology).is_some());
        answers.add(&address("b"), says(1, &[(group + 1, group, false)]), &topology);
        answers.add(&address("c"), says(1, &[(group + 2, group, false)]), &topology);
        assert_eq!(answers.missing(&topology, &topology).as_deref(), Some("partition 0 (a:1)"));
        answers.add(&address("c"), says(1, &[(group + 2, group, true)]), &topology);
        assert_eq!(answers.missing(&topology, &topology), None);
        assert_eq!(answers.into_leaders(), [(address("c"), vec![group + 2])]);
    }

    #[test]
    fn nothing_is_missing_of_a_partition_that_a_majority_does_not_know() {
        let (topology, group) = three();
        let mut answers = Answers::default();
        answers.add(&address("a"), says(1, &[]), &topology);
        assert!(answers.missing(&topology, &topology).is_some());
        answers.add(&address("b"), says(1, &[]), &topology);
        assert_eq!(answers.missing(&topology, &topology), None);
        answers.add(&address("c"), says(1, &[(group + 2, group, false)]), &topology);
        assert!(answers.missing(&topology, &topology).is_some(), "it is electing a leader");
    }

    #[test]
    fn a_replica_counts_for_the_group_that_the_reader_knows() {
        let (topology, group) = three();
        let mut answers = Answers::default();
        answers.add(&address("a"), says(1, &[]), &topology);
        answers.add(&address("b"), says(1, &[(group + 1, 0, false)]), &topology);
        assert_eq!(answers.missing(&topology, &topology).as_deref(), Some("partition 0 (c:1)"));
    }

    /// A partition has moved, and its former leader has not heard of it.
    #[test]
    fn a_majority_is_heard_of_which_one_knows_of_a_move() {
        let (topology, group) = three();
        let mut answers = Answers::default();
        answers.add(&address("a"), says(1, &[(group, group, true)]), &topology);
        let missing = |answers: &Answers| answers.missing(&topology, &topology).unwrap();
        assert_eq!(missing(&answers), "partition 0 (b:1, c:1)");
        answers.add(&address("b"), says(2, &[(group + 1, group, false)]), &topology);
        answers.add(&address("c"), says(2, &[(group + 2, group, false)]), &topology);
        assert_eq!(missing(&answers), "version 2 of the cluster table");
    }
}
