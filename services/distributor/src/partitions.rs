//! The interface for appending to partitions, and its gRPC implementation. Tests use an in-memory
//! implementation.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::{Code, Request, Status};
use varve_cluster::{Address, Group, MAX_MESSAGE, Pool, Spread, Topology};
use varve_model::TenantId;
use varve_wire::v1::ingest_client::IngestClient;
use varve_wire::v1::ingest_server::Ingest;
use varve_wire::v1::{AppendRequest, AppendResponse};

/// Time to wait for the leader's response before an append is also sent to the other replicas. The
/// delay is capped at a quarter of the call timeout (`deadline`).
const HEDGE_DELAY: Duration = Duration::from_secs(1);

/// The partitions of the cluster.
#[async_trait]
pub trait Partitions: Send + Sync {
    /// Returns the number of partitions, which is at least 1. Partitions are numbered from 0.
    fn count(&self) -> u32;

    /// Returns the number of partitions that the cluster table assigns to a tenant. The tenant's
    /// `partitions` limit takes precedence.
    fn spread(&self, tenant: &TenantId) -> Spread;

    /// Sends one batch to a partition.
    ///
    /// If the response lists no unknown references, all samples that were not refused are durable.
    /// Resending a batch is safe.
    ///
    /// # Errors
    /// Returns the statuses documented in `proto/varve/v1/ingest.proto`, and `Unavailable` while
    /// the partition is moving.
    async fn append(
        &self,
        partition: u32,
        request: AppendRequest,
    ) -> Result<AppendResponse, Status>;
}

/// A gRPC client that sends each append to the ingester that leads the partition.
pub struct GrpcPartitions {
    topology: watch::Receiver<Arc<Topology>>,
    pool: Arc<Pool>,
    deadline: Duration,
    /// The ingester in this process, if any.
    own: Option<Arc<dyn Ingest>>,
    /// The replica ID of each partition's last known leader.
    ///
    /// The map stores IDs rather than addresses, so that an entry stops matching when the partition
    /// moves to a new replica group. Appends then go to the new group's first member, which is its
    /// initial leader.
    leaders: Mutex<HashMap<u32, u64>>,
}

impl GrpcPartitions {
    /// Creates a client that routes appends according to the latest value of `topology`. Both
    /// client and server abort calls that take longer than `deadline`.
    pub fn new(
        topology: watch::Receiver<Arc<Topology>>,
        pool: Arc<Pool>,
        deadline: Duration,
    ) -> Self {
        Self { topology, pool, deadline, own: None, leaders: Mutex::default() }
    }

    /// Sets the ingester that runs in this process. Appends to that ingester are direct function
    /// calls instead of gRPC requests. See docs/decisions/0012-in-process-selects.md.
    #[must_use]
    pub fn with_in_process(self, own: Option<Arc<dyn Ingest>>) -> Self {
        Self { own, ..self }
    }

    /// Returns the address of the partition's most likely leader.
    fn leader(&self, group: &Group) -> Address {
        let cached = self.leaders.lock().get(&group.partition).copied();
        let cached = group.members.iter().find(|member| Some(member.replica) == cached);
        cached.unwrap_or(&group.members[0]).address.clone()
    }

    /// Records `address` as the partition's most likely leader.
    fn prefer(&self, group: &Group, address: &Address) {
        self.leaders
            .lock()
            .extend(group.member_at(address).map(|replica| (group.partition, replica)));
    }

    /// Sends an append to one ingester.
    async fn append_to(
        &self,
        address: &Address,
        append: &AppendRequest,
    ) -> Result<AppendResponse, Status> {
        let mut request = Request::new(append.clone());
        // A batch that exceeds the message size limit could not be replicated, so it must not take
        // the in-process path.
        if let Some(own) = &self.own
            && self.pool.is_own(address)
            && append.batch.len() < MAX_MESSAGE
        {
            return Ok(own.append(request).await?.into_inner());
        }
        let channel = self.pool.channel(address);
        let channel = channel
            .map_err(|e| Status::unavailable(format!("failed to connect to {address}: {e}")))?;
        request.set_timeout(self.deadline);
        let client = IngestClient::new(channel)
            .max_encoding_message_size(MAX_MESSAGE)
            .max_decoding_message_size(MAX_MESSAGE);
        Ok({ client }.append(request).await?.into_inner())
    }

    /// Periodically sends the append to the other members of the replica group, in case one of them
    /// has become the leader. This runs while the presumed leader has not responded. Returns the
    /// first successful response.
    async fn append_to_followers(
        &self,
        (leader, group): (&Address, &Group),
        request: &AppendRequest,
    ) -> (Address, AppendResponse) {
        let hedge_delay = HEDGE_DELAY.min(self.deadline / 4);
        loop {
            sleep(hedge_delay).await;
            for member in group.members.iter().filter(|member| member.address != *leader) {
                let response = timeout(hedge_delay, self.append_to(&member.address, request)).await;
                if let Ok(Ok(response)) = response
                    && response.not_leader.is_none()
                {
                    return (member.address.clone(), response);
                }
            }
        }
    }
}

#[async_trait]
impl Partitions for GrpcPartitions {
    fn count(&self) -> u32 {
        self.topology.borrow().partitions()
    }

    fn spread(&self, tenant: &TenantId) -> Spread {
        self.topology.borrow().spread(tenant.as_str())
    }

    /// Sends one batch to the partition's leader. If an ingester is unreachable or is not the
    /// leader, the other group members are tried immediately, each at most once per topology
    /// version.
    async fn append(
        &self,
        partition: u32,
        mut request: AppendRequest,
    ) -> Result<AppendResponse, Status> {
        let mut tried = Vec::new();
        loop {
            let topology = Arc::clone(&self.topology.borrow());
            let version = topology.version();
            if request.version != version {
                request.version = version;
                tried.clear();
            }
            let message =
                "no ingester hosts the partition yet; start a process with the ingester role";
            let group = topology.group(partition).ok_or_else(|| Status::unavailable(message))?;
            let leader = self.leader(group);
            let response = tokio::select! {
                response = self.append_to(&leader, &request) => response.map(|response| (leader.clone(), response)),
                response = self.append_to_followers((&leader, group), &request), if group.members.len() > 1 => {
                    Ok(response)
                }
            };
            let (leader_hint, refusal) = match response {
                Ok((leader, AppendResponse { not_leader: Some(refused), .. })) => {
                    let message = format!(
                        "ingester {leader} is not the leader of the partition (it has cluster \
                         table version {}, this process has version {version})",
                        refused.version
                    );
                    self.pool.catch_up(&self.topology, refused.version).await;
                    (refused.leader.parse().ok(), Status::unavailable(message))
                }
                Ok((leader, response)) => {
                    self.prefer(group, &leader);
                    return Ok(response);
                }
                Err(status) if status.code() == Code::Unavailable => (None, status),
                Err(status) => return Err(status),
            };
            tried.push(leader);
            let members = group.members.iter().map(|member| &member.address);
            let leader_hint =
                leader_hint.filter(|leader_hint| group.member_at(leader_hint).is_some());
            let next = leader_hint.iter().chain(members).find(|address| !tried.contains(address));
            match next {
                Some(next) => self.prefer(group, next),
                None if self.topology.borrow().version() == version => return Err(refusal),
                None => {}
            }
        }
    }
}
