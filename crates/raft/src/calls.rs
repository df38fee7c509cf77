//! Matches responses to the calls that are waiting for them.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::mpsc;
use varve_runtime::random_bytes;
use varve_wire::v1::RaftMessage;
use varve_wire::v1::raft_message::Content;

use crate::member::Member;

/// The open calls of one replica.
pub(crate) struct Calls {
    /// The next call ID. It starts at a random value, so that a delayed response to an earlier
    /// process is never mistaken for a response to this one.
    next_id: AtomicU64,
    /// The channels are unbounded, but each request gets at most one response.
    open: Mutex<HashMap<u64, mpsc::UnboundedSender<RaftMessage>>>,
}

impl Calls {
    pub(crate) fn new() -> Self {
        Self { next_id: u64::from_le_bytes(random_bytes()).into(), open: Mutex::default() }
    }

    /// Passes a response to its call, or drops it if the call has ended.
    pub(crate) fn deliver(&self, response: RaftMessage) {
        if let Some(call) = self.open.lock().get(&response.call) {
            let _ = call.send(response);
        }
    }
}

/// A sequence of requests to one other replica. Dropping the call discards later responses.
pub(crate) struct Call {
    member: Arc<Member>,
    id: u64,
    to: u64,
    responses: mpsc::UnboundedReceiver<RaftMessage>,
}

impl Call {
    pub(crate) fn open(member: &Arc<Member>, to: u64) -> Self {
        let id = member.calls.next_id.fetch_add(1, Ordering::Relaxed);
        let (sender, responses) = mpsc::unbounded_channel();
        member.calls.open.lock().insert(id, sender);
        Self { member: Arc::clone(member), id, to, responses }
    }

    /// Sends a request without waiting for its response.
    pub(crate) fn send(&self, sequence: u64, request: Content) {
        self.member.send(self.to, (self.id, sequence), request);
    }

    /// Waits for the next response. Returns it with the sequence number of its request.
    pub(crate) async fn response(&mut self) -> Option<(u64, Content)> {
        let response = self.responses.recv().await?;
        Some((response.sequence, response.content?))
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.member.calls.open.lock().remove(&self.id);
    }
}
