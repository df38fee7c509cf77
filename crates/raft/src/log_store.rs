//! openraft's log storage, backed by one replica's part of the WAL.
//!
//! openraft requires entries to be readable as soon as they are appended, but the WAL returns only
//! durable entries. The store therefore keeps a *tail* of the entries that are queued in the WAL.
//! The WAL's queue limit bounds the size of the tail.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use parking_lot::Mutex;
use tokio::sync::watch;
use varve_wal::{LogError, PartitionLog, Position, Replica};

use crate::traced_entries::TracedEntries;
use crate::types::{self, Entry, LogId, Payload, Types, Vote};

/// Maximum payload bytes of one read, unless its first entry is larger.
const READ_BYTES: usize = 1 << 20;

/// The log of one replica. Clones share the same state.
#[derive(Clone)]
pub(crate) struct LogStore(Arc<Shared>);

struct Shared {
    wal: Replica,
    /// The appended entries that are not known to be durable yet.
    tail: Mutex<VecDeque<varve_wal::Entry>>,
    /// Number of appends that the WAL has not completed yet.
    pending_appends: watch::Sender<usize>,
    /// Index of the last appended entry.
    end: watch::Sender<u64>,
    /// The WAL error that caused all others since the last reset. Any error stops the openraft instance.
    error: Mutex<Option<LogError>>,
    traced: TracedEntries,
}

impl LogStore {
    pub(crate) fn new(wal: Replica) -> Self {
        let end = watch::Sender::new(wal.end().index);
        let (tail, pending_appends, error, traced) = Default::default();
        Self(Arc::new(Shared { wal, tail, pending_appends, end, error, traced }))
    }

    /// Returns the durable part of the log.
    pub(crate) fn wal(&self) -> &Replica {
        &self.0.wal
    }

    /// Returns the traces of the recently appended entries.
    pub(crate) fn traced(&self) -> &TracedEntries {
        &self.0.traced
    }

    /// Returns the index of the last appended entry, which may not be durable yet.
    pub(crate) fn end(&self) -> u64 {
        *self.0.end.borrow()
    }

    /// Returns a receiver that tracks [`LogStore::end`].
    pub(crate) fn watch_end(&self) -> watch::Receiver<u64> {
        self.0.end.subscribe()
    }

    /// Reads a prefix of the entries with WAL indexes in `range`, including entries that are not
    /// durable yet. The result is empty only if the log ends before the range.
    ///
    /// # Errors
    /// Returns the errors of [`Replica::read`].
    pub(crate) async fn read(&self, range: Range<u64>) -> Result<Vec<varve_wal::Entry>, LogError> {
        let wal_end = {
            let tail = self.0.tail.lock();
            match tail.front() {
                Some(first) if first.index <= range.start => {
                    let skip = usize::try_from(range.start - first.index).unwrap_or(usize::MAX);
                    let mut bytes = 0;
                    let entries = tail.iter().skip(skip).take_while(|entry| {
                        bytes += entry.payload.len();
                        entry.index < range.end
                            && (bytes <= READ_BYTES || entry.index == range.start)
                    });
                    return Ok(entries.cloned().collect());
                }
                Some(first) => first.index.min(range.end),
                None => range.end,
            }
        };
        self.0.wal.read(range.start..wal_end, READ_BYTES).await
    }

    /// Prepares the store for a new openraft instance. Waits for pending appends, drops the entries
    /// that could not be written, and returns the error that stopped the previous instance.
    pub(crate) async fn reset(&self) -> Option<LogError> {
        self.wait_for_appends().await;
        self.0.tail.lock().clear();
        self.0.end.send_replace(self.0.wal.end().index);
        self.0.error.lock().take()
    }

    async fn wait_for_appends(&self) {
        // Waiting cannot fail, because `self` owns the sender.
        let _ = self.0.pending_appends.subscribe().wait_for(|count| *count == 0).await;
    }

    /// Waits until all appended entries are durable. openraft requires that no later write takes
    /// effect if an earlier one has failed.
    async fn flush(&self) -> io::Result<()> {
        self.wait_for_appends().await;
        self.0.error.lock().clone().map_or(Ok(()), |error| Err(io::Error::other(error)))
    }

    /// Records a WAL error and converts it for openraft.
    fn failed(&self, error: LogError) -> io::Error {
        let mut first = self.0.error.lock();
        // The appends after a failed one are misplaced, and they may complete before it does.
        if matches!(*first, None | Some(LogError::Misplaced { .. })) {
            *first = Some(error.clone());
        }
        io::Error::other(error)
    }

    /// Returns the position of the unpurged entry at `index`.
    fn position(&self, index: u64) -> Option<Position> {
        let tail = self.0.tail.lock();
        match tail.front().and_then(|first| index.checked_sub(first.index)) {
            Some(offset) => Some(tail.get(usize::try_from(offset).ok()?)?.position()),
            None => self.0.wal.position(index),
        }
    }
}

impl RaftLogReader<Types> for LogStore {
    /// Returns entries without their payloads. openraft calls this method to look for membership
    /// changes and to apply entries. Neither needs payloads, which could require disk reads.
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<Entry>>
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        let first = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let first_unpurged = self.0.wal.purged().index;
        let indexes = (first.max(first_unpurged)..).take_while(|index| range.contains(index));
        let positions = indexes.map_while(|index| self.position(types::wal_index(index)));
        Ok(positions.filter_map(|position| types::entry(position, Payload::Omitted)).collect())
    }

    /// Returns entries with their payloads. openraft calls this method to replicate entries.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let entries = match self.read(types::wal_index(start)..types::wal_index(end)).await {
            // Only a task of a stopped instance can request purged entries.
            Err(LogError::Purged { .. }) => Vec::new(),
            result => result.map_err(|error| self.failed(error))?,
        };
        let convert = |entry: varve_wal::Entry| {
            types::entry(entry.position(), Payload::Loaded(entry.kind, entry.payload))
        };
        Ok(entries.into_iter().filter_map(convert).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.0.wal.vote().map(|vote| types::vote(vote.term, vote.node, vote.committed)))
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let last = self.0.tail.lock().back().map(varve_wal::Entry::position);
        Ok(LogState {
            last_purged_log_id: types::log_id(self.0.wal.purged()),
            last_log_id: types::log_id(last.unwrap_or_else(|| self.0.wal.end())),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.flush().await?;
        let Vote { leader_id, committed } = *vote;
        let vote = varve_wal::Vote { term: leader_id.term, node: leader_id.voted_for, committed };
        self.0.wal.save_vote(vote).await.map_err(|error| self.failed(error))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let entries: Option<Vec<_>> = entries
            .into_iter()
            .inspect(|entry| self.0.traced.record(entry))
            .map(types::entry_parts)
            .collect();
        let entries = entries.ok_or_else(|| io::Error::other("entry has no storable payload"))?;
        let last = entries.last().map_or(self.end(), |(position, ..)| position.index);
        let queued = self.0.wal.append_at(entries.clone()).await;
        let durable = queued.map_err(|error| self.failed(error))?;

        let partition = self.0.wal.id();
        self.0.tail.lock().extend(entries.into_iter().map(|(position, kind, payload)| {
            let Position { term, index } = position;
            varve_wal::Entry { partition, term, index, kind, payload }
        }));
        self.0.end.send_replace(last);
        self.0.pending_appends.send_modify(|count| *count += 1);
        let store = self.clone();
        varve_runtime::spawn(async move {
            let result = durable.await.map_err(|error| store.failed(error));
            if result.is_ok() {
                let mut tail = store.0.tail.lock();
                while tail.pop_front_if(|entry| entry.index <= last).is_some() {}
            }
            store.0.pending_appends.send_modify(|count| *count -= 1);
            callback.io_completed(result);
        });
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.flush().await?;
        let truncated = self.0.wal.truncate(types::position(last).index).await;
        truncated.map_err(|error| self.failed(error))?;
        self.0.end.send_replace(self.0.wal.end().index);
        Ok(())
    }

    async fn purge(&mut self, last: LogId) -> io::Result<()> {
        let last = types::position(Some(last));
        let purged = if last.index > self.end() {
            self.0.wal.skip_to(last).await
        } else {
            self.0.wal.purge(last.index).await
        };
        purged.map_err(|error| self.failed(error))
    }
}
