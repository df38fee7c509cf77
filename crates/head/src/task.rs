//! The task that applies one partition's log, entry by entry.
//!
//! It alone adds to the state and takes from it; a seal only moves what is there
//! into files ([`crate::sealing`]).

use std::sync::Arc;

use parking_lot::{RwLock, RwLockUpgradableReadGuard};
use tokio::sync::{mpsc, watch};
use varve_wal::{Entry, EntryKind, LogError, LogEvent};

use crate::decoded_batches::{DecodedBatch, DecodedBatches};
use crate::partition::Inner;
use crate::pending_proposals::PendingProposals;
use crate::state::{Applied, Command, State};
use crate::tenant::{self, Loaded};
use crate::{AppendOutcome, HeadError, Metrics, Result};

/// What the task shares with the partition's callers.
pub(crate) struct Shared {
    pub(crate) partition: u32,
    pub(crate) state: RwLock<State>,
    /// Index of the last entry that is applied.
    pub(crate) applied: watch::Sender<u64>,
    pub(crate) waiters: PendingProposals,
    pub(crate) offered: DecodedBatches,
    /// The first failure, once there is one.
    pub(crate) failure: watch::Sender<Option<String>>,
    pub(crate) metrics: Metrics,
}

impl Shared {
    /// The error of a partition that no longer applies its log.
    pub(crate) fn stopped(&self) -> HeadError {
        let reason = self.failure.borrow().clone();
        let reason = reason.unwrap_or_else(|| "it was closed".to_owned());
        HeadError::Stopped { partition: self.partition, reason }
    }

    fn fail(&self, error: &dyn std::fmt::Display) {
        tracing::error!(partition = self.partition, %error, "the log cannot be applied further");
        self.stop(error);
    }

    /// Nothing is applied from here on.
    fn stop(&self, error: &dyn std::fmt::Display) {
        self.failure.send_if_modified(|failure| {
            let first = failure.is_none();
            if first {
                *failure = Some(error.to_string());
            }
            first
        });
    }
}

/// Applies entries until the log ends; those that were there before are applied
/// already ([`crate::replay`]).
pub(crate) async fn run(inner: Arc<Inner>, mut events: mpsc::Receiver<LogEvent>) {
    let shared = &*inner.shared;
    let _closing = Closing(shared);
    let error = loop {
        match events.recv().await {
            Some(LogEvent::Entry(entry)) if entry.kind == EntryKind::Seal => {
                // The files of the one before come first.
                let sealer = inner.sealer().await;
                if let Err(error) = apply(shared, &entry) {
                    break error;
                }
                inner.begin_seal(sealer, inner.job());
            }
            Some(LogEvent::Entry(entry)) => match apply(shared, &entry) {
                Ok(applied) => shared.waiters.complete(entry.index, applied),
                Err(error) => break error,
            },
            // It has told so before.
            Some(LogEvent::CaughtUp) => {}
            Some(LogEvent::Failed(error)) => break error.into(),
            None => break shared.stopped(),
        }
    };
    match &error {
        // The log says itself why it was closed.
        HeadError::Log(LogError::Closed { .. }) => shared.stop(&error),
        _ => shared.fail(&error),
    }
}

/// Lets waiting proposers go, however the task ends.
struct Closing<'a>(&'a Shared);

impl Drop for Closing<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.fail(&"applying an entry panicked");
        }
        self.0.waiters.close();
    }
}

fn apply(shared: &Shared, entry: &Entry) -> Result<Applied> {
    let command = match shared.offered.take(&entry.payload) {
        Some(DecodedBatch { batch, removals }) if entry.kind == EntryKind::Batch => {
            Command::Batch(Box::new(batch), Some(removals))
        }
        _ => Command::decode(entry)?,
    };
    apply_command(shared, (entry.term, entry.index), command)
}

/// Applies the entry at a term and index; it must be the next one.
pub(crate) fn apply_command(
    shared: &Shared,
    (term, index): (u64, u64),
    command: Command,
) -> Result<Applied> {
    // Readers go on meanwhile; a seal does not, so chunks stay where they are.
    let state = shared.state.upgradable_read();
    let expected = state.applied.saturating_add(1);
    if index != expected {
        let detail = format!("entry {expected} was expected");
        return Err(HeadError::Entry { index, detail });
    }
    let mut loaded = Loaded::new();
    if let Command::Batch(batch, _) = &command {
        for (chunk, labels) in state.sealed_for(batch) {
            if let Some(place) = tenant::place(&chunk) {
                loaded.insert(place, chunk.decode(|| labels)?);
            }
        }
    }
    let mut state = RwLockUpgradableReadGuard::upgrade(state);
    let applied = state.apply((term, index), command, &loaded)?;
    drop(state);
    shared.applied.send_replace(index);
    if let Applied::Batch(outcome) = &applied {
        count(&shared.metrics, outcome);
    }
    let at = i64::try_from(index).unwrap_or(i64::MAX);
    shared.metrics.applied.with_label_values(&[&shared.partition.to_string()]).set(at);
    Ok(applied)
}

fn count(metrics: &Metrics, outcome: &AppendOutcome) {
    let AppendOutcome { samples, histograms, exemplars, .. } = *outcome;
    let kinds = [("float", samples), ("histogram", histograms), ("exemplar", exemplars)];
    for (kind, count) in kinds.into_iter().filter(|(_, count)| *count > 0) {
        metrics.appended.with_label_values(&[kind]).inc_by(count);
    }
    for refusal in &outcome.refusals {
        let reason = refusal.reason.as_str();
        metrics.refused.with_label_values(&[reason]).inc_by(u64::from(refusal.count));
    }
}
