//! Sends ship and release requests to the leaders of all replica groups.
//!
//! Every ingester receives the request, and applies it to the groups that it leads. The failure of
//! an ingester is tolerated if the other responses prove that it leads no affected group. A request
//! is repeated if an affected group had no leader, or changed its leader during the request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use varve_cluster::{Address, Channel, Group, Pool, Topology};
use varve_model::{Error, ErrorKind};
use varve_wire::v1;
use varve_wire::v1::ingest_client::IngestClient;

/// How long a request waits for a group to elect a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between two attempts during an election.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The new blocks of one ingester, and the groups that it has led during the call.
type Outcome = (Vec<String>, Option<v1::ReplicasResponse>);
/// The replicas of each ingester that has completed a call.
type Responses = BTreeMap<Address, v1::ReplicasResponse>;

/// A client for all ingesters of the cluster.
pub(super) struct Ingesters {
    pub(super) topology: watch::Receiver<Arc<Topology>>,
    pub(super) pool: Arc<Pool>,
}

/// The extent to which a call has reached a replica group, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Coverage {
    /// Too few of the group's ingesters have responded.
    NoMajority,
    /// A majority has responded, but not the leader.
    NoLeader,
    /// The leader has responded, or the group has no data.
    Complete,
}

impl Ingesters {
    /// Ships the data of all partitions and returns the IDs of the new blocks. If `only` is set,
    /// ships only the partitions that contain those samples.
    pub(super) async fn ship(&self, only: Option<v1::Samples>) -> Result<Vec<String>, Error> {
        let request = v1::ShipRequest { only };
        let call = |mut client: IngestClient<Channel>| {
            let request = request.clone();
            async move {
                let response = client.ship(request).await?.into_inner();
                Ok((response.blocks, response.leadership))
            }
        };
        self.call_leaders(request.only.as_ref(), call).await
    }

    /// Releases shipped data from the memory of the partitions that contain `samples`.
    pub(super) async fn release(&self, samples: v1::Samples) -> Result<(), Error> {
        let request = v1::ReleaseRequest { samples: Some(samples) };
        let call = |mut client: IngestClient<Channel>| {
            let request = request.clone();
            async move { Ok((Vec::new(), client.release(request).await?.into_inner().leadership)) }
        };
        self.call_leaders(request.samples.as_ref(), call).await.map(drop)
    }

    /// Calls the ingesters until the leaders of all groups that may hold `samples` have responded.
    /// Returns the new blocks.
    ///
    /// # Errors
    /// Returns the error of an ingester that may lead one of these groups. Also fails if such a
    /// group has no stable leader.
    async fn call_leaders<F>(
        &self,
        samples: Option<&v1::Samples>,
        call: impl Fn(IngestClient<Channel>) -> F,
    ) -> Result<Vec<String>, Error>
    where
        F: Future<Output = Result<Outcome, tonic::Status>>,
    {
        let tenant = samples.and_then(|samples| Some(samples.scope.as_ref()?.tenant.as_str()));
        let (mut blocks, mut failures, mut deadline) = (Vec::new(), BTreeMap::new(), None);
        loop {
            let mut addresses = self.topology().ingesters().clone();
            addresses.retain(|address| !failures.contains_key(address));
            let mut calls = Vec::new();
            for address in &addresses {
                let response = self.pool.channel(address).map(|to| call(IngestClient::new(to)));
                calls.push(async move {
                    let response = response.map_err(|error| error.to_string())?;
                    response.await.map_err(|status| status.message().to_owned())
                });
            }
            let (results, mut responses) = (join_all(calls).await, Responses::new());
            for (address, result) in addresses.into_iter().zip(results) {
                match result {
                    Ok((new, leadership)) => {
                        blocks.extend(new);
                        responses.extend(leadership.map(|leadership| (address, leadership)));
                    }
                    Err(cause) => {
                        failures.insert(address, cause);
                    }
                }
            }
            let failed = failures.keys().cloned().collect();
            let topology = self.topology();
            let (coverage, message) =
                if let Some((coverage, address)) = gap(&topology, tenant, &failed, &responses) {
                    (coverage, format!("ingester {address}: {}", failures[&address]))
                } else if let Some(partition) = skipped_partition(&topology, tenant, &responses) {
                    let message =
                        format!("partition {partition} has no leader; see `varve cluster status`");
                    (Coverage::NoLeader, message)
                } else {
                    return Ok(blocks);
                };
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + ELECTION_TIMEOUT);
            if coverage == Coverage::NoMajority || Instant::now() >= deadline {
                return Err(Error::new(ErrorKind::Unavailable, message));
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.topology.borrow())
    }
}

/// Returns a failed ingester that may lead a group with samples of `tenant`, and the coverage of that
/// group. `None` as the tenant selects all groups.
fn gap(
    topology: &Topology,
    tenant: Option<&str>,
    failed: &BTreeSet<Address>,
    responses: &Responses,
) -> Option<(Coverage, Address)> {
    let first = failed.first()?;
    if responses.is_empty() {
        return Some((Coverage::NoMajority, first.clone()));
    }
    // The newer table may have groups that `topology` lacks.
    if responses.values().any(|response| response.version > topology.version()) {
        return Some((Coverage::NoLeader, first.clone()));
    }
    let affected = groups_of(topology, tenant).into_iter().filter_map(|group| {
        let member = group.members.iter().find(|member| failed.contains(&member.address))?;
        Some((coverage(group, responses), member.address.clone()))
    });
    affected.min().filter(|(coverage, _)| *coverage != Coverage::Complete)
}

/// Returns a partition that may have unshipped samples of `tenant`, and that all of its ingesters have
/// skipped without an error. An ingester of release 0.1.0 does not report its groups, so they are
/// assumed to be covered.
fn skipped_partition(
    topology: &Topology,
    tenant: Option<&str>,
    responses: &Responses,
) -> Option<u32> {
    let is_skipped = |group: &&Arc<Group>| {
        !group.has_shipped
            && group.members.iter().all(|member| responses.contains_key(&member.address))
            && coverage(group, responses) == Coverage::NoLeader
    };
    groups_of(topology, tenant).into_iter().find(is_skipped).map(|group| group.partition)
}

/// Returns the groups that may hold samples of `tenant`, or all groups if it is `None`.
fn groups_of<'a>(topology: &'a Topology, tenant: Option<&str>) -> Vec<&'a Arc<Group>> {
    let partitions = tenant.and_then(|tenant| topology.partitions_to_read(tenant));
    topology
        .groups()
        .filter(|group| partitions.as_ref().is_none_or(|all| all.contains(&group.partition)))
        .collect()
}

fn coverage(group: &Group, responses: &Responses) -> Coverage {
    let (mut responded, mut has_replica) = (0, false);
    for member in &group.members {
        let Some(response) = responses.get(&member.address) else { continue };
        let status = response.replicas.iter().find(|status| status.replica == member.replica);
        if status.is_some_and(|status| status.up_to_date) {
            return Coverage::Complete;
        }
        responded += 1;
        has_replica |= status.is_some();
    }
    if responded * 2 <= group.members.len() {
        Coverage::NoMajority
    } else if has_replica {
        Coverage::NoLeader
    } else {
        // A majority has no replica, so the group has no acknowledged write.
        Coverage::Complete
    }
}
