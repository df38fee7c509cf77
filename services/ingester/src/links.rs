//! The outgoing side of the Raft transport. Each peer has two gRPC streams that all groups share:
//! one for requests and responses, and one for beacons.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryFutureExt};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use varve_cluster::{Address, Channel, MAX_MESSAGE, Pool, Topology};
use varve_raft::Transport;
use varve_wire::v1::consensus_client::ConsensusClient;
use varve_wire::v1::raft_message::Content;
use varve_wire::v1::{RaftBeacon, RaftBeacons, RaftMessage, RaftMessages, SeriesMemoryReport};

/// Maximum number of items in one batch.
const MAX_BATCH_ITEMS: usize = 256;
/// Size at which a batch is sent, in bytes.
const MAX_BATCH_BYTES: usize = 4 << 20;
/// A stream is closed after this long without a message.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay before a broken stream is reopened.
const RECONNECT_DELAY: Duration = Duration::from_millis(50);

type Client = ConsensusClient<Channel>;
type Call = BoxFuture<'static, Result<(), Status>>;

/// The items of one kind of stream.
trait Item: Send + Sized + 'static {
    /// Maximum number of items queued for one peer. Further items are dropped.
    const QUEUE_LEN: usize;

    /// Returns the approximate encoded size in bytes.
    fn bytes(&self) -> usize;

    /// Opens a stream that sends `batches`.
    fn open(client: Client, batches: ReceiverStream<Vec<Self>>) -> Call;
}

impl Item for RaftMessage {
    // The leader of each group also limits its bytes in flight.
    const QUEUE_LEN: usize = 16_384;

    fn bytes(&self) -> usize {
        match &self.content {
            Some(Content::EntriesRequest(r)) => r.entries.iter().map(|e| e.payload.len()).sum(),
            _ => 0,
        }
    }

    fn open(mut client: Client, batches: ReceiverStream<Vec<Self>>) -> Call {
        let frames = batches.map(|messages| RaftMessages { messages });
        async move { client.deliver(frames).map_ok(drop).await }.boxed()
    }
}

impl Item for RaftBeacons {
    const QUEUE_LEN: usize = 256;

    fn bytes(&self) -> usize {
        size_of_val(self.beacons.as_slice())
    }

    fn open(mut client: Client, batches: ReceiverStream<Vec<Self>>) -> Call {
        let merge = |mut all: Self, next: Self| {
            all.beacons.extend(next.beacons);
            Self { series_memory: next.series_memory.or(all.series_memory), ..all }
        };
        let frames = batches.map(move |batch| batch.into_iter().fold(Self::default(), merge));
        async move { client.announce(frames).map_ok(drop).await }.boxed()
    }
}

/// The queues of one kind of stream, by peer.
struct Streams<T>(Mutex<HashMap<Address, mpsc::Sender<T>>>);

impl<T: Item> Streams<T> {
    /// Queues an item, opening the peer's stream if necessary. Drops the item if the queue is full.
    fn send(&self, pool: &Pool, to: &Address, item: T) {
        let mut queues = self.0.lock();
        if let Some(queue) = queues.get(to).filter(|queue| !queue.is_closed()) {
            let _ = queue.try_send(item);
            return;
        }
        queues.retain(|_, queue| !queue.is_closed());
        let Ok(channel) = pool.channel(to) else { return };
        let client = Client::new(channel).max_encoding_message_size(MAX_MESSAGE);
        let (queue, items) = mpsc::channel(T::QUEUE_LEN);
        let _ = queue.try_send(item);
        queues.insert(to.clone(), queue);
        varve_runtime::spawn(run_stream(client, items));
    }
}

/// The ingester's outgoing Raft streams.
pub(crate) struct Links {
    topology: watch::Receiver<Arc<Topology>>,
    pool: Arc<Pool>,
    messages: Streams<RaftMessage>,
    beacons: Streams<RaftBeacons>,
    /// The nodes that have been sent beacons and are still ingesters.
    peers: Mutex<BTreeSet<Address>>,
    /// The latest report of the series memory, and the peers that have been sent it.
    report: Mutex<(Option<SeriesMemoryReport>, BTreeSet<Address>)>,
}

impl Links {
    pub(crate) fn new(topology: watch::Receiver<Arc<Topology>>, pool: Arc<Pool>) -> Self {
        Self {
            topology,
            pool,
            messages: Streams(Mutex::default()),
            beacons: Streams(Mutex::default()),
            peers: Mutex::default(),
            report: Mutex::default(),
        }
    }

    /// Sends `report` to each peer with the next beacons.
    pub(crate) fn report(&self, report: SeriesMemoryReport) {
        *self.report.lock() = (Some(report), BTreeSet::new());
    }

    /// Returns the topology, or `None` if this node's replicas may not communicate yet.
    fn topology(&self) -> Option<Arc<Topology>> {
        self.pool.is_confirmed().then(|| Arc::clone(&self.topology.borrow()))
    }
}

impl Transport for Links {
    fn send(&self, message: RaftMessage) {
        let Some(topology) = self.topology() else { return };
        if let Some(to) = address_of(&topology, message.to) {
            self.messages.send(&self.pool, to, message);
        }
    }

    fn announce(&self, beacons: Vec<RaftBeacon>) {
        let Some(topology) = self.topology() else { return };
        let mut by_peer: BTreeMap<&Address, Vec<RaftBeacon>> = BTreeMap::new();
        for beacon in beacons {
            if let Some(to) = address_of(&topology, beacon.to) {
                by_peer.entry(to).or_default().push(beacon);
            }
        }
        let mut peers = self.peers.lock();
        peers.retain(|peer| topology.ingesters().contains(peer));
        peers.extend(by_peer.keys().map(|peer| (*peer).clone()));
        let (report, informed) = &mut *self.report.lock();
        for peer in peers.iter() {
            let series_memory = report.as_ref().filter(|_| informed.insert(peer.clone())).cloned();
            let beacons = by_peer.remove(peer).unwrap_or_default();
            self.beacons.send(&self.pool, peer, RaftBeacons { beacons, series_memory });
        }
    }
}

/// Returns the address of a replica, unless the replica was removed.
fn address_of(topology: &Topology, replica: u64) -> Option<&Address> {
    let member = topology.group_of(replica)?.members.iter().find(|m| m.replica == replica)?;
    (!member.is_removed()).then_some(&member.address)
}

/// Sends items to one peer, reconnecting as needed, until the stream is idle.
async fn run_stream<T: Item>(client: Client, mut items: mpsc::Receiver<T>) {
    loop {
        let (batches, stream) = mpsc::channel(1);
        tokio::select! {
            ended = T::open(client.clone(), ReceiverStream::new(stream)) => {
                if let Err(error) = ended {
                    tracing::debug!(%error, "Raft stream to another ingester failed");
                }
            }
            () = send_batches(&mut items, batches) => return,
        }
        sleep(RECONNECT_DELAY).await;
    }
}

/// Sends the queued items in batches. Returns after the idle timeout.
async fn send_batches<T: Item>(items: &mut mpsc::Receiver<T>, batches: mpsc::Sender<Vec<T>>) {
    while let Ok(Some(first)) = timeout(IDLE_TIMEOUT, items.recv()).await {
        // Yield so that other groups can add their items to the batch.
        tokio::task::yield_now().await;
        let (mut bytes, mut batch) = (first.bytes(), vec![first]);
        while batch.len() < MAX_BATCH_ITEMS
            && bytes < MAX_BATCH_BYTES
            && let Ok(next) = items.try_recv()
        {
            bytes += next.bytes();
            batch.push(next);
        }
        if batches.send(batch).await.is_err() {
            // The call has ended, and the caller's `select!` handles its result.
            std::future::pending::<()>().await;
        }
    }
}
