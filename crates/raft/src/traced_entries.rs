//! Remembers which write requests' traces a leader's recent entries belong to, so that followers
//! can add their spans to these traces.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use openraft::EntryPayload;
use parking_lot::Mutex;
use varve_wal::Position;

use crate::types::{self, Entry, Payload};

/// Number of traced entries that are remembered. A follower that is further behind records no span.
const MAX_ENTRIES: usize = 64;
/// Maximum number of traces per entry and per replication request.
const MAX_TRACES: usize = 64;

/// The `traceparent` values of the newest traced entries.
#[derive(Default)]
pub(crate) struct TracedEntries(Mutex<VecDeque<(Position, Vec<String>)>>);

impl TracedEntries {
    /// Remembers the traces of an appended entry, if it has any.
    pub(crate) fn record(&self, entry: &Entry) {
        let EntryPayload::Normal(Payload::Traced(_, _, parents)) = &entry.payload else { return };
        let mut entries = self.0.lock();
        if entries.len() == MAX_ENTRIES {
            entries.pop_front();
        }
        let parents = parents.iter().take(MAX_TRACES).cloned().collect();
        entries.push_back((types::position(Some(entry.log_id)), parents));
    }

    /// Returns the traces of the entries of `term` with the given indexes.
    pub(crate) fn traceparents(&self, term: u64, indexes: RangeInclusive<u64>) -> Vec<String> {
        let entries = self.0.lock();
        let sent = entries.iter().filter(|(at, _)| at.term == term && indexes.contains(&at.index));
        sent.flat_map(|(_, parents)| parents).take(MAX_TRACES).cloned().collect()
    }
}
