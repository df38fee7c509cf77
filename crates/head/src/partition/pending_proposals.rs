//! Delivers the result of applying an entry to the task that proposed it.
//!
//! The log returns an entry's index to the proposer at about the same time as the entry is applied.
//! The result may therefore be ready either before or after the proposer starts to wait for it.

use std::collections::HashMap;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use varve_wal::{EntryKind, LogError, PartitionLog};

use crate::state::ApplyResult;

/// The outstanding proposals of one partition.
#[derive(Debug, Default)]
pub(crate) struct PendingProposals(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// Number of proposals whose index is not known yet.
    proposing: usize,
    waiting: HashMap<u64, oneshot::Sender<ApplyResult>>,
    /// Results of entries that were applied before their proposer learned the index.
    early_results: HashMap<u64, ApplyResult>,
    closed: bool,
}

impl PendingProposals {
    /// Appends an entry to `log` and waits until it is durable. Returns a receiver for the result
    /// of applying the entry. The future must run to completion.
    pub(crate) async fn append(
        &self,
        log: &dyn PartitionLog,
        kind: EntryKind,
        payload: Bytes,
    ) -> Result<oneshot::Receiver<ApplyResult>, LogError> {
        self.begin();
        let position = log.append(kind, payload).await.inspect_err(|_| self.abandon())?;
        Ok(self.register(position.index))
    }

    /// Records the start of a proposal. The caller must then call `register` or `abandon`.
    fn begin(&self) {
        self.0.lock().proposing += 1;
    }

    /// Records that a proposal became the entry at `index` and returns a receiver for its result.
    fn register(&self, index: u64) -> oneshot::Receiver<ApplyResult> {
        let (sender, receiver) = oneshot::channel();
        let mut inner = self.0.lock();
        match inner.early_results.remove(&index) {
            // Sending cannot fail, because the receiver is still in scope.
            Some(applied) => drop(sender.send(applied)),
            None if inner.closed => drop(sender),
            None => {
                inner.waiting.insert(index, sender);
            }
        }
        inner.finish();
        receiver
    }

    /// Records that a proposal failed to become an entry.
    fn abandon(&self) {
        self.0.lock().finish();
    }

    /// Returns whether a local proposer has registered for the entry at `index`.
    pub(crate) fn awaits(&self, index: u64) -> bool {
        self.0.lock().waiting.contains_key(&index)
    }

    /// Delivers the result of the entry at `index` to its proposer. Call this once the entry is
    /// applied and any follow-up work, such as writing a seal, is done.
    pub(crate) fn complete(&self, index: u64, applied: ApplyResult) {
        let mut inner = self.0.lock();
        match inner.waiting.remove(&index) {
            // The proposer may have been canceled.
            Some(sender) => drop(sender.send(applied)),
            None if inner.proposing > 0 => {
                inner.early_results.insert(index, applied);
            }
            None => {}
        }
    }

    /// Fails all current and future waiters, because no more entries will be applied.
    pub(crate) fn close(&self) {
        let mut inner = self.0.lock();
        inner.closed = true;
        inner.waiting.clear();
    }
}

impl Inner {
    fn finish(&mut self) {
        self.proposing -= 1;
        // With no local proposal in flight, the remaining results belong to entries that other
        // replicas proposed, and can be dropped.
        if self.proposing == 0 {
            self.early_results.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn result_is_delivered_whether_applied_before_or_after_registering() {
        let waiters = PendingProposals::default();
        waiters.begin();
        waiters.complete(1, ApplyResult::Cut(None));
        assert!(matches!(waiters.register(1).await, Ok(ApplyResult::Cut(None))));
        waiters.begin();
        let receiver = waiters.register(2);
        waiters.complete(2, ApplyResult::Done);
        assert!(matches!(receiver.await, Ok(ApplyResult::Done)));
        waiters.complete(3, ApplyResult::Done);
        assert!(waiters.0.lock().early_results.is_empty());
        waiters.begin();
        waiters.close();
        assert!(waiters.register(4).await.is_err());
    }
}
