//! Sends ship and release requests to the leaders of all replica groups.
//!
//! Every ingester receives the request, and applies it to the groups that it leads. The failure of
//! an ingester is tolerated if the other responses prove that it leads no affected group. A request
//! is repeated if an affected group had no leader, or changed its leader during the request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use varve_cluster::{Channel, Pool, Topology};
use varve_ingester::RequestCoverage;
use varve_model::{Error, ErrorKind};
use varve_wire::v1;
use varve_wire::v1::ingest_client::IngestClient;

/// How long a request waits for a group to elect a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between two attempts during an election.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The new blocks of one ingester, and the groups that it has led during the call.
type Outcome = (Vec<String>, Option<v1::ReplicasResponse>);

/// A client for all ingesters of the cluster.
pub(crate) struct Ingesters {
    pub(crate) topology: watch::Receiver<Arc<Topology>>,
    pub(crate) pool: Arc<Pool>,
}

impl Ingesters {
    /// Ships the data of all partitions and returns the IDs of the new blocks. If `only` is set,
    /// ships only the partitions that contain those samples.
    pub(crate) async fn ship(&self, only: Option<v1::Samples>) -> Result<Vec<String>, Error> {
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
        let mut coverage = RequestCoverage::new(tenant);
        // A hanging ingester would delay the request, so it is called only if the others do not suffice.
        let mut skipped = self.topology().ingesters().clone();
        skipped.retain(|address| self.pool.is_suspect(address));
        loop {
            let mut addresses = self.topology().ingesters().clone();
            addresses
                .retain(|address| !failures.contains_key(address) && !skipped.contains(address));
            let (started, mut calls) = (Instant::now(), Vec::new());
            for address in &addresses {
                let response = self.pool.channel(address).map(|to| call(IngestClient::new(to)));
                calls.push(async move {
                    let response = response.map_err(|error| error.to_string())?;
                    response.await.map_err(|status| status.message().to_owned())
                });
            }
            let (results, mut responses) = (join_all(calls).await, BTreeMap::new());
            for (address, result) in addresses.into_iter().zip(results) {
                match result {
                    Ok((new, leadership)) => {
                        blocks.extend(new);
                        responses.insert(address, leadership.unwrap_or_default());
                    }
                    Err(cause) => {
                        failures.insert(address, cause);
                    }
                }
            }
            let mut missing = failures.clone();
            missing
                .extend(skipped.iter().map(|address| (address.clone(), "not called".to_owned())));
            let Some(uncovered) = coverage.record(&self.topology(), &missing, &responses) else {
                return Ok(blocks);
            };
            if !std::mem::take(&mut skipped).is_empty() {
                continue;
            }
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + ELECTION_TIMEOUT);
            // An attempt that began during the election can take much longer, because it ships blocks.
            if !uncovered.may_elect_leader || started >= deadline {
                return Err(Error::new(ErrorKind::Unavailable, uncovered.message));
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.topology.borrow())
    }
}
