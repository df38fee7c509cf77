//! Replication among rulers. Each ruler fetches the changes of all others once a second.
//!
//! The responses also show whether another ruler may have taken over this ruler's work.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use varve_cluster::{Address, MAX_MESSAGE, Pool};
use varve_model::{Error, ErrorKind};
use varve_runtime::random_bytes;
use varve_wire::status;
use varve_wire::v1::ruler_client::RulerClient;
use varve_wire::v1::{StateObject, StateRequest, StateResponse};

use crate::StateStore;

/// Interval between requests to another ruler.
const REPLICATION_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for which another ruler's report that it has no majority is valid.
const REPORT_VALIDITY: Duration = Duration::from_secs(4);
/// Size at which a response is closed.
const RESPONSE_BYTES: usize = 4 << 20;

/// The client through which a ruler fetches the changes of another ruler.
#[async_trait]
pub trait Peers: Send + Sync {
    /// Calls [`StateStore::changes`] on the ruler at `address`.
    ///
    /// # Errors
    /// Fails if the ruler is unreachable.
    async fn changes(&self, address: &Address, after: StateRequest)
    -> Result<StateResponse, Error>;
}

#[async_trait]
impl Peers for Pool {
    async fn changes(
        &self,
        address: &Address,
        after: StateRequest,
    ) -> Result<StateResponse, Error> {
        let channel = self.channel(address);
        let channel = channel.map_err(|e| Error::new(ErrorKind::Unavailable, e.to_string()))?;
        let mut client = RulerClient::new(channel).max_decoding_message_size(MAX_MESSAGE);
        Ok(client.state(after).await.map_err(|e| status::error("ruler", &e))?.into_inner())
    }
}

pub(crate) struct Replication {
    /// The identity of this process's sequence numbers.
    epoch: u64,
    /// The other rulers, by node ID.
    peers: Mutex<BTreeMap<u64, Peer>>,
}

#[derive(Clone, Copy, Default)]
struct Peer {
    position: StateRequest,
    /// The time of the last request, if its response reported that the ruler has no majority.
    without_majority_at: Option<Instant>,
}

impl Replication {
    pub(crate) fn new() -> Self {
        Self { epoch: u64::from_le_bytes(random_bytes()), peers: Mutex::default() }
    }
}

impl StateStore {
    /// Returns the objects that have changed after a position. Handles the `State` RPC.
    pub fn changes(&self, after: StateRequest) -> StateResponse {
        let epoch = self.replication.epoch;
        let sequence = if after.epoch == epoch { after.sequence } else { 0 };
        let has_majority = self.rulers().is_some_and(|rulers| rulers.is_current);
        let mut response = StateResponse { epoch, sequence, has_majority, ..Default::default() };
        let (changes, mut bytes) = (self.objects.lock().changes(sequence), 0);
        for (name, object) in changes {
            if bytes >= RESPONSE_BYTES {
                response.has_more = true;
                break;
            }
            bytes += object.body.len();
            response.sequence = object.sequence;
            response.objects.push(StateObject { name, body: object.body });
        }
        response
    }

    /// Returns whether the work that this ruler started in `term` cannot have a newer owner. Only
    /// then may the ruler resend alerts or save state.
    ///
    /// This holds while the node is in contact with the majority. It also holds while no other ruler
    /// is, for example while the only ingester restarts.
    pub fn is_sole_owner(&self, term: u64) -> bool {
        let Some(rulers) = self.rulers().filter(|rulers| rulers.term == term) else { return false };
        let peers = self.replication.peers.lock();
        let lacks_majority = |node: &u64| {
            let reported_at = peers.get(node).and_then(|peer| peer.without_majority_at);
            reported_at.is_some_and(|at| at.elapsed() < REPORT_VALIDITY)
        };
        let mut others = rulers.members.nodes.keys().filter(|n| **n != rulers.members.local_node);
        rulers.is_current || others.all(lacks_majority)
    }

    pub(crate) async fn replicate_loop(&self) {
        loop {
            tokio::time::sleep(REPLICATION_INTERVAL).await;
            self.replicate().await;
        }
    }

    /// Fetches the changes of all other rulers.
    pub(crate) async fn replicate(&self) {
        let Some(mut members) = self.rulers().map(|rulers| rulers.members) else { return };
        members.nodes.remove(&members.local_node);
        self.replication.peers.lock().retain(|node, _| members.nodes.contains_key(node));
        let fetches = members.nodes.iter().map(|(node, address)| async move {
            if let Err(error) = self.replicate_from(*node, address).await {
                tracing::debug!(%address, error, "failed to fetch the state of a ruler");
            }
        });
        join_all(fetches).await;
    }

    async fn replicate_from(&self, node: u64, address: &Address) -> Result<(), String> {
        loop {
            let peer = self.replication.peers.lock().get(&node).copied().unwrap_or_default();
            let (sent_at, request) =
                (Instant::now(), self.deps.peers.changes(address, peer.position));
            let response = timeout(REQUEST_TIMEOUT, request).await.map_err(|e| e.to_string())?;
            let StateResponse { epoch, sequence, objects, has_more, has_majority } =
                response.map_err(|e| e.message)?;
            for StateObject { name, body } in objects {
                self.merge_replica(&name, body);
            }
            let position = StateRequest { epoch, sequence };
            let without_majority_at = (!has_majority).then_some(sent_at);
            self.replication.peers.lock().insert(node, Peer { position, without_majority_at });
            if !has_more {
                return Ok(());
            }
        }
    }
}
