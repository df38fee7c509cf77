//! Following a leader: its entries, in the place of what differs.

use tokio::time::Instant;
use varve_wal::{EntryKind, LogError, PartitionLog, Position};
use varve_wire::v1::raft_message::Content;
use varve_wire::v1::{EntriesRequest, EntriesResponse, RaftEntry};

use crate::raft::{Raft, written};

impl Raft {
    /// Takes a leader's entries. Whoever could not write them says nothing, and gets
    /// them again.
    pub(crate) async fn follow(
        &mut self,
        leader: u64,
        request: EntriesRequest,
    ) -> Result<(), LogError> {
        self.step_down(leader);
        let EntriesRequest { previous_term, previous_index, entries, committed, round } = request;
        let previous = Position { term: previous_term, index: previous_index };
        let response = match self.last_in_common(previous) {
            Some(index) => EntriesResponse { refused: true, index, round },
            None => {
                let index = previous.index + entries.len() as u64;
                if !self.store(previous, entries).await? {
                    return Ok(());
                }
                self.committed = self.committed.max(committed.min(index));
                EntriesResponse { refused: false, index, round }
            }
        };
        // The disk may have taken its time.
        (self.heard, self.attempts) = (Instant::now(), 0);
        self.base.send(leader, self.term, Content::EntriesResponse(response));
        Ok(())
    }

    /// When this log lacks an entry of the leader's: the last one that it may have.
    fn last_in_common(&self, entry: Position) -> Option<u64> {
        let end = self.base.log.end().index;
        if entry.index > end {
            return Some(end);
        }
        // What is purged was committed.
        let own = self.base.log.position(entry.index).filter(|own| *own != entry)?;
        // All that came from the same leader may differ.
        let is_of_term = |index: &u64| {
            *index > self.committed
                && self.base.log.position(*index).is_some_and(|at| at.term == own.term)
        };
        let differing = (0..entry.index).rev().take_while(is_of_term).count();
        Some(entry.index - 1 - differing as u64)
    }

    /// Appends what is new of the entries behind one that is there; takes back what
    /// differs. Says whether all of them are on the disk.
    async fn store(&self, previous: Position, entries: Vec<RaftEntry>) -> Result<bool, LogError> {
        let log = &self.base.log;
        let mut new = Vec::new();
        for (index, RaftEntry { term, kind, payload }) in (previous.index + 1..).zip(entries) {
            let position = Position { term, index };
            if new.is_empty() && index <= log.end().index {
                if log.position(index).is_none_or(|own| own == position) {
                    continue;
                }
                if !written(log.truncate(index - 1).await)? {
                    return Ok(false);
                }
            }
            let Some(kind) = u8::try_from(kind).ok().and_then(EntryKind::from_u8) else {
                tracing::error!(log = log.id(), kind, "an entry of a newer build");
                return Ok(false);
            };
            new.push((position, kind, payload));
        }
        if new.is_empty() {
            return Ok(true);
        }
        match log.append_at(new).await {
            Ok(durable) => written(durable.await),
            Err(error) => written(Err::<(), _>(error)),
        }
    }
}
