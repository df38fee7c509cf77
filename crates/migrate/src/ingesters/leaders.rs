//! Finds the replicas that together have every acknowledged sample of a tenant.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};
use varve_cluster::Topology;
use varve_model::TenantId;
use varve_wire::v1;

use super::{Ingester, Ingesters, PROBE_TIMEOUT, wait};
use crate::MigrateError;
use crate::error::Result;

/// Maximum time to wait for replica groups that are electing a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between attempts to find the leaders.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// An ingester and the ID of one of its replicas.
type Leader<'a> = (&'a Ingester, u64);

impl Ingesters {
    /// Returns one up-to-date replica of each group that may hold samples of `tenant`. Fails if
    /// such a group has no reachable leader.
    pub(crate) async fn leaders(&self, tenant: &TenantId) -> Result<Vec<Leader<'_>>> {
        let Some(topology) = &self.topology else {
            let failure = self.failures.first().cloned().map(MigrateError::Unshipped);
            return failure.map_or(Ok(Vec::new()), Err);
        };
        let deadline = Instant::now() + ELECTION_TIMEOUT;
        loop {
            let result = self.poll_leaders(topology, tenant).await;
            if result.is_ok() || self.reachable.is_empty() || Instant::now() >= deadline {
                return result;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn poll_leaders(
        &self,
        topology: &Topology,
        tenant: &TenantId,
    ) -> Result<Vec<Leader<'_>>> {
        let partitions = topology.partitions_to_read(tenant.as_str()).unwrap_or_default();
        let request =
            v1::ReplicasRequest { version: topology.version(), partitions, ..Default::default() };
        let calls = self.reachable.iter().map(|ingester| {
            let (mut client, request) = (ingester.client.clone(), request.clone());
            wait(&ingester.address, PROBE_TIMEOUT, async move { client.replicas(request).await })
        });
        let (mut responders, mut failures) = (Vec::new(), self.failures.clone());
        let mut leaders: BTreeMap<u64, Option<Leader<'_>>> = BTreeMap::new();
        for (ingester, response) in self.reachable.iter().zip(join_all(calls).await) {
            let response = response.map_err(|error| failures.push(error.to_string()));
            let Ok(response) = response else { continue };
            responders.push(&ingester.address);
            for status in response.into_inner().replicas {
                let leader = leaders.entry(status.group).or_default();
                *leader = leader.or(status.up_to_date.then_some((ingester, status.replica)));
            }
        }
        let is_read =
            |partition| request.partitions.is_empty() || request.partitions.contains(&partition);
        for group in topology.groups().filter(|g| !g.has_shipped && is_read(g.partition)) {
            let responses = group.members.iter().filter(|m| responders.contains(&&m.address));
            // A group is empty if a majority of its members responded and none of them listed it.
            let has_majority = 2 * responses.count() > group.members.len();
            if !leaders.get(&group.number()).map_or(has_majority, Option::is_some) {
                failures
                    .insert(0, format!("partition {} has no reachable leader", group.partition));
                return Err(MigrateError::Unshipped(failures.join("; ")));
            }
        }
        Ok(leaders.into_values().flatten().collect())
    }
}
