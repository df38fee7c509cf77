//! The interface for appending to partitions, and its gRPC implementation. Tests use an in-memory
//! implementation.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::{Code, Request, Status};
use varve_cluster::{Address, Channel, Group, MAX_MESSAGE, Pool, Topology};
use varve_model::TenantId;
use varve_runtime::trace::Span;
use varve_wire::v1::ingest_client::IngestClient;
use varve_wire::v1::ingest_server::Ingest;
use varve_wire::v1::{AppendRequest, AppendResponse, AppendResult, HandOverFrame};

use crate::shared_call::SharedAppend;

/// Time to wait for the leader's response before an append is also sent to the other replicas. The
/// delay is capped at a quarter of the call timeout (`deadline`).
const HEDGE_DELAY: Duration = Duration::from_secs(1);
/// Maximum size of the batches in one shared call, in bytes. Further batches get calls of their
/// own, because the ingester starts no append before it has received the whole call.
const MAX_SHARED_BYTES: usize = 1 << 20;

/// The pending result of one append.
pub type AppendFuture<'a> = BoxFuture<'a, Result<AppendResponse, Status>>;

/// An ingester in the same process.
pub type LocalIngester = dyn Ingest<AppendManyStream = Responses<AppendResult>, HandOverStream = Responses<HandOverFrame>>;

/// The responses of a streaming call.
type Responses<T> = BoxStream<'static, Result<T, Status>>;

/// The partitions of the cluster.
#[async_trait]
pub trait Partitions: Send + Sync {
    /// Returns the number of partitions, which is at least 1. Partitions are numbered from 0.
    fn count(&self) -> u32;

    /// Returns the number of partitions that the cluster table assigns to a tenant. The tenant's
    /// `partitions` limit takes precedence.
    fn spread(&self, tenant: &TenantId) -> u32;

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

    /// Sends several batches with as few calls as possible. Returns one future per batch, which
    /// behaves like [`Partitions::append`] and is independent of the other futures.
    fn append_all(&self, requests: Vec<AppendRequest>) -> Vec<AppendFuture<'_>>;

    /// Returns once appends to a partition cannot succeed, because this process does not reach a
    /// majority of its replicas. By default, all partitions are always reachable.
    async fn wait_until_unreachable(&self, _partition: u32) {
        std::future::pending::<()>().await;
    }
}

/// A gRPC client that sends each append to the ingester that leads the partition.
pub struct GrpcPartitions {
    topology: watch::Receiver<Arc<Topology>>,
    pool: Arc<Pool>,
    deadline: Duration,
    /// The ingester in this process, if any.
    own: Option<Arc<LocalIngester>>,
    /// The replica ID of each partition's last known leader.
    ///
    /// The map stores IDs rather than addresses, so that an entry stops matching when the partition
    /// moves to a new replica group. Appends then go to the new group's first member, which is its
    /// initial leader.
    leaders: Mutex<HashMap<u32, u64>>,
}

/// The first attempt of an append, if it is part of a shared call.
struct SharedAttempt {
    /// The topology in which `leader` was chosen.
    topology: Arc<Topology>,
    leader: Address,
    append: SharedAppend,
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
    /// calls instead of gRPC requests. See docs/design/queries.md.
    #[must_use]
    pub fn with_in_process(self, own: Option<Arc<LocalIngester>>) -> Self {
        Self { own, ..self }
    }

    /// Returns the address of the partition's most likely leader.
    fn leader<'a>(&self, group: &'a Group) -> &'a Address {
        let cached = self.leaders.lock().get(&group.partition).copied();
        let cached = group.members.iter().find(|member| Some(member.replica) == cached);
        &cached.unwrap_or(&group.members[0]).address
    }

    /// Records `address` as the partition's most likely leader.
    fn prefer(&self, group: &Group, address: &Address) {
        self.leaders
            .lock()
            .extend(group.member_at(address).map(|replica| (group.partition, replica)));
    }

    /// Sends an append to one ingester.
    fn append_to(
        &self,
        address: &Address,
        append: &AppendRequest,
    ) -> impl Future<Output = Result<AppendResponse, Status>> {
        call_span(address, 1).instrument_result(self.send_append(address, append))
    }

    async fn send_append(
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
        request.set_timeout(self.deadline);
        // Boxing keeps the future of an in-process append small.
        Ok(Box::pin(self.client(address)?.append(request)).await?.into_inner())
    }

    fn client(&self, address: &Address) -> Result<IngestClient<Channel>, Status> {
        let channel = self.pool.channel(address);
        let channel = channel
            .map_err(|e| Status::unavailable(format!("failed to connect to {address}: {e}")))?;
        Ok(IngestClient::new(channel)
            .max_encoding_message_size(MAX_MESSAGE)
            .max_decoding_message_size(MAX_MESSAGE))
    }

    /// Starts one call to each other process that leads the partitions of several `requests`.
    /// Returns the attempt of each request that is part of such a call.
    fn start_shared_calls(&self, requests: &[AppendRequest]) -> Vec<Option<SharedAttempt>> {
        let topology = Arc::clone(&self.topology.borrow());
        let mut by_leader: BTreeMap<&Address, (usize, Vec<usize>)> = BTreeMap::new();
        for (position, request) in requests.iter().enumerate() {
            let Some(group) = topology.group(request.partition) else { continue };
            let (bytes, positions) = by_leader.entry(self.leader(group)).or_default();
            if *bytes + request.batch.len() <= MAX_SHARED_BYTES {
                *bytes += request.batch.len();
                positions.push(position);
            }
        }
        let mut attempts: Vec<_> = requests.iter().map(|_| None).collect();
        for (leader, (_, positions)) in by_leader {
            if positions.len() < 2 || (self.own.is_some() && self.pool.is_own(leader)) {
                continue;
            }
            // If there is no client, each append fails separately and tries the other replicas.
            let Ok(client) = self.client(leader) else { continue };
            let version = topology.version();
            let appends =
                positions.iter().map(|at| AppendRequest { version, ..requests[*at].clone() });
            let span = call_span(leader, positions.len());
            let appends = SharedAppend::start(client, appends.collect(), self.deadline, span);
            for (position, append) in positions.into_iter().zip(appends) {
                let (topology, leader) = (Arc::clone(&topology), leader.clone());
                attempts[position] = Some(SharedAttempt { topology, leader, append });
            }
        }
        attempts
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
            // If the leader does not respond to probes either, an election is probably in progress.
            sleep(if self.pool.is_suspect(leader) { hedge_delay / 4 } else { hedge_delay }).await;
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

    /// Sends one batch to the partition's leader. If an ingester is unreachable or is not the
    /// leader, the other group members are tried immediately, each at most once per topology
    /// version. `shared` is the first attempt, if it has already started.
    async fn append_to_leader(
        &self,
        partition: u32,
        mut request: AppendRequest,
        mut shared: Option<SharedAttempt>,
    ) -> Result<AppendResponse, Status> {
        let mut tried = Vec::new();
        loop {
            let (topology, leader, started) = match shared.take() {
                Some(first) => (first.topology, Some(first.leader), Some(first.append)),
                None => (Arc::clone(&self.topology.borrow()), None, None),
            };
            let version = topology.version();
            if request.version != version {
                request.version = version;
                tried.clear();
            }
            let message =
                "no ingester hosts the partition yet; start a process with the ingester role";
            let group = topology.group(partition).ok_or_else(|| Status::unavailable(message))?;
            let leader = leader.unwrap_or_else(|| self.leader(group).clone());
            let attempt = async {
                match started {
                    Some(append) => append.result().await,
                    None => self.append_to(&leader, &request).await,
                }
            };
            let response = tokio::select! {
                response = attempt => response.map(|response| (leader.clone(), response)),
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

/// Starts the span of a call that sends the given number of batches to an ingester.
fn call_span(ingester: &Address, batches: usize) -> Span {
    let span = Span::start_call("send batches");
    span.set_text("server.address", ingester);
    span.set_number("varve.batches", batches);
    span
}

#[async_trait]
impl Partitions for GrpcPartitions {
    fn count(&self) -> u32 {
        self.topology.borrow().partitions()
    }

    fn spread(&self, tenant: &TenantId) -> u32 {
        self.topology.borrow().spread(tenant.as_str())
    }

    async fn append(
        &self,
        partition: u32,
        request: AppendRequest,
    ) -> Result<AppendResponse, Status> {
        self.append_to_leader(partition, request, None).await
    }

    /// Sends one call to each ingester. Only the first attempts share a call, so that the retries
    /// of one partition never wait for another partition.
    fn append_all(&self, requests: Vec<AppendRequest>) -> Vec<AppendFuture<'_>> {
        let attempts = self.start_shared_calls(&requests);
        let appends = requests.into_iter().zip(attempts);
        appends.map(|(r, attempt)| self.append_to_leader(r.partition, r, attempt).boxed()).collect()
    }

    async fn wait_until_unreachable(&self, partition: u32) {
        let group = || Vec::from_iter(self.topology.borrow().group(partition).cloned());
        self.pool.wait_until_unreachable(group).await;
    }
}
