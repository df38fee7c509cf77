//! Links to other ingesters, by which replicas keep the same log: one call a node, on
//! which the messages of all groups travel, those of one moment together.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming, async_trait};
use varve_cluster::{Address, MAX_MESSAGE, Pool, Standing, Topology};
use varve_raft::Network;
use varve_wire::v1::raft_client::RaftClient;
use varve_wire::v1::raft_message::Content;
use varve_wire::v1::raft_server::Raft;
use varve_wire::v1::{RaftDelivered, RaftMessage, RaftMessages};

use crate::Ingester;

/// Messages that may wait for a node; more are dropped. Only one of a group has
/// entries.
const QUEUE: usize = 4096;
/// Messages that travel together, unless their entries are long.
const TOGETHER: usize = 256;
/// Bytes of entries that travel together.
const BYTES: usize = 4 << 20;
/// After so long without a message a link ends.
const IDLE: Duration = Duration::from_secs(60);
/// The pause before a link that has broken is made anew.
const PAUSE: Duration = Duration::from_millis(50);

/// The links of an ingester.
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
            // What finds no room is sent again in time.
            let _ = queue.try_send(message);
            return;
        }
        queues.retain(|_, queue| !queue.is_closed());
        let Ok(channel) = self.pool.channel(to) else { return };
        let client = RaftClient::new(channel).max_encoding_message_size(MAX_MESSAGE);
        let (queue, messages) = mpsc::channel(QUEUE);
        let _ = queue.try_send(message);
        queues.insert(to.clone(), queue);
        tokio::spawn(carry(client, messages));
    }
}

/// Carries messages to a node until there are none for a while.
async fn carry(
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
                    tracing::debug!(%error, "a link to another ingester");
                }
            }
            () = gather(&mut messages, frames) => return,
        }
        sleep(PAUSE).await;
    }
}

/// Puts together what is there; returns when nothing has come for long.
async fn gather(messages: &mut mpsc::Receiver<RaftMessage>, frames: mpsc::Sender<RaftMessages>) {
    while let Ok(Some(first)) = timeout(IDLE, messages.recv()).await {
        // Groups that speak at the same moment have their turn.
        tokio::task::yield_now().await;
        let (mut bytes, mut together) = (length(&first), vec![first]);
        while together.len() < TOGETHER
            && bytes < BYTES
            && let Ok(next) = messages.try_recv()
        {
            bytes += length(&next);
            together.push(next);
        }
        if frames.send(RaftMessages { messages: together }).await.is_err() {
            // The call has ended, and says so.
            std::future::pending::<()>().await;
        }
    }
}

/// Bytes of a message's entries.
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
        // A sender that lives would keep the call for ever, and with it the process.
        while let Some(frame) = self.left.run_until_cancelled(frames.message()).await
            && let Some(RaftMessages { messages }) = frame?
        {
            messages.into_iter().for_each(|message| self.receive(message));
        }
        Ok(Response::new(RaftDelivered {}))
    }
}

impl Ingester {
    /// The way to other ingesters.
    pub(crate) fn pool(&self) -> &Pool {
        &self.opener.links.pool
    }

    /// Brings a message to its replica, which is opened for it if the topology says that
    /// it is here.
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
        if topology.standing(replica) == Standing::Unknown {
            topology = self.pool().catch_up(&self.topology, topology.version() + 1).await;
        }
        let standing = topology.standing(replica);
        if let Some(group) = topology.group_of(replica)
            && group.member_at(&self.address) == Some(replica)
            && (standing == Standing::Current
                || self.may_join_late(group, &message, topology.version()).await)
            && let Ok(hosted) = self.opened(replica, standing).await
            && let Some(group) = &hosted.group
        {
            group.receive(message);
        }
    }
}
