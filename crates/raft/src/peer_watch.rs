//! Detects that another node has failed, while the groups that it shares with this node are idle.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};

/// Number of ticks without a message after which a node is suspected to have failed.
const SUSPECT_TICKS: u32 = 3;

/// Monitors the beacon stream from one other node. When the stream falls silent or this value is
/// dropped, all idle groups wake up and check on their replicas.
pub struct PeerWatch {
    silent_ticks: Arc<AtomicU32>,
}

impl PeerWatch {
    /// Records that a message has arrived on the stream.
    pub fn record_message(&self) {
        self.silent_ticks.store(0, Ordering::Relaxed);
    }
}

/// The watches of all incoming beacon streams.
#[derive(Default)]
pub(crate) struct PeerWatches(Vec<Weak<AtomicU32>>);

impl PeerWatches {
    pub(crate) fn add(&mut self) -> PeerWatch {
        let silent_ticks = Arc::default();
        self.0.push(Arc::downgrade(&silent_ticks));
        PeerWatch { silent_ticks }
    }

    /// Advances the watches by one tick. Returns whether a stream has just ended or fallen silent.
    pub(crate) fn tick(&mut self) -> bool {
        let mut has_failed = false;
        self.0.retain(|watch| {
            let silent_ticks = watch.upgrade().map(|ticks| ticks.fetch_add(1, Ordering::Relaxed));
            has_failed |= silent_ticks.is_none_or(|before| before == SUSPECT_TICKS - 1);
            silent_ticks.is_some()
        });
        has_failed
    }
}
