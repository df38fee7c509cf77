//! Raft transport between ingesters. Each peer has one gRPC stream, which carries the messages of
//! all groups in batches.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming, async_trait};
use varve_cluster::{Address, MAX_MESSAGE, Pool, ReplicaState, Topology};
use varve_raft::Network;
use varve_wire::v1::raft_client::RaftClient;
use varve_wire::v1::raft_message::Content;
use varve_wire::v1::raft_server::Raft;
use varve_wire::v1::{RaftDelivered, RaftMessage, RaftMessages};

use crate::Ingester;

/// Maximum number of messages queued for one peer. Further messages are dropped. Each group has at
/// most one queued message with entries.
const QUEUE_LEN: usize = 4096;
/// Maximum number of messages in one batch.
const MAX_BATCH_MESSAGES: usize = 256;
/// Size of the log entries at which a batch is sent, in bytes.
const MAX_BATCH_BYTES: usize = 4 << 20;
/// A stream is closed after this long without a message.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay before a broken stream is reopened.
const RECONNECT_DELAY: Duration = Duration::from_millis(50);

/// The ingester's outgoing Raft streams.
pub(crate) struct Links {
    topology: watch::Receiver<Arc<Topology>>,
    pool: Arc<Pool>,
    queues: Mutex<HashMap<Address, mpsc::Sender<RaftMessage>>>,
}

impl Links {
    pub(crate) fn new(topology: watch::Receiver<Arc<Topology>>, pool: Arc<Pool>) -> Self {
        Self { topology, pool, queues: Mutex::default() }
    }
}

impl Network for Links {
    fn send(&self, message: RaftMessage) {
        if !self.pool.is_confirmed() {
            return;
        }
        let topology = Arc::clone(&self.topology.borrow());
        let group = topology.group_of(message.to);
        let to = group.and_then(|g| g.members.iter().find(|m| m.replica == message.to));
        let Some(to) = to.map(|member| &member.address) else { return };
        let mut queues = self.queues.lock();
        if let Some(queue) = queues.get(to).filter(|queue| !queue.is_closed()) {
            // If the queue is full, Raft retransmits the message later.
            let _ = queue.try_send(message);
            return;
        }
        queues.retain(|_, queue| !queue.is_closed());
        let Ok(channel) = self.pool.channel(to) else { return };
        let client = RaftClient::new(channel).max_encoding_message_size(MAX_MESSAGE);
        let (queue, messages) = mpsc::channel(QUEUE_LEN);
        let _ = queue.try_send(message);
        queues.insert(to.clone(), queue);
        tokio::spawn(run_link(client, messages));
    }
}

/// Sends messages to one peer, reconnecting as needed, until the stream is idle.
async fn run_link(
    client: RaftClient<varve_cluster::Channel>,
    mut messages: mpsc::Receiver<RaftMessage>,
) {
    loop {
        let (frames, stream) = mpsc::channel(1);
        let mut client = client.clone();
        let call = async move { client.deliver(ReceiverStream::new(stream)).await };
        tokio::select! {
            ended = call => {
                if let Err(error) = ended {
                    tracing::debug!(%error, "Raft stream to another ingester failed");
                }
            }
            () = send_batches(&mut messages, frames) => return,
        }
        sleep(RECONNECT_DELAY).await;
    }
}

/// Sends the queued messages in batches. Returns after the idle timeout.
async fn send_batches(
    messages: &mut mpsc::Receiver<RaftMessage>,
    frames: mpsc::Sender<RaftMessages>,
) {
    while let Ok(Some(first)) = timeout(IDLE_TIMEOUT, messages.recv()).await {
        // Yield so that other groups can add their messages to the batch.
        tokio::task::yield_now().await;
        let (mut bytes, mut batch) = (length(&first), vec![first]);
        while batch.len() < MAX_BATCH_MESSAGES
            && bytes < MAX_BATCH_BYTES
            && let Ok(next) = messages.try_recv()
        {
            bytes += length(&next);
            batch.push(next);
        }
        if frames.send(RaftMessages { messages: batch }).await.is_err() {
            // The call has ended, and the caller's `select!` handles its result.
            std::future::pending::<()>().await;
        }
    }
}

/// Returns the size of a message's log entries in bytes.
fn length(message: &RaftMessage) -> usize {
    match &message.content {
        Some(Content::EntriesRequest(r)) => r.entries.iter().map(|entry| entry.payload.len()).sum(),
        _ => 0,
    }
}

#[async_trait]
impl Raft for Ingester {
    async fn deliver(
        &self,
        request: Request<Streaming<RaftMessages>>,
    ) -> Result<Response<RaftDelivered>, Status> {
        let mut frames = request.into_inner();
        // Without cancellation, a live peer would keep the call open and block the shutdown.
        while let Some(frame) = self.left.run_until_cancelled(frames.message()).await
            && let Some(RaftMessages { messages }) = frame?
        {
            messages.into_iter().for_each(|message| self.receive(message));
        }
        Ok(Response::new(RaftDelivered {}))
    }
}

impl Ingester {
    /// Returns the connection pool for other ingesters.
    pub(crate) fn pool(&self) -> &Pool {
        &self.opener.links.pool
    }

    /// Delivers a message to its replica, opening the replica first if the topology assigns it to
    /// this ingester.
    fn receive(&self, message: RaftMessage) {
        if !self.pool().is_confirmed() {
            return;
        }
        let replica = message.to;
        if let Some(hosted) = self.replicas.read().get(&replica) {
            if let Some(group) = &hosted.group {
                group.receive(message);
            }
            return;
        }
        tokio::spawn(self.clone().open_for(message));
    }

    async fn open_for(self, message: RaftMessage) {
        let replica = message.to;
        let mut topology = Arc::clone(&self.topology.borrow());
        if topology.replica_state(replica) == ReplicaState::Unknown {
            topology = self.pool().catch_up(&self.topology, topology.version() + 1).await;
        }
        let replica_state = topology.replica_state(replica);
        if let Some(group) = topology.group_of(replica)
            && group.member_at(&self.address) == Some(replica)
            && (replica_state == ReplicaState::Current
                || self.may_join_late(group, &message, topology.version()).await)
            && let Ok(hosted) = self.opened(replica, replica_state).await
            && let Some(group) = &hosted.group
        {
            group.receive(message);
        }
    }
}
