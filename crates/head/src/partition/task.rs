//! The task that applies one partition's log in order.
//!
//! Only this task adds samples to the state or releases them. A seal then drops the released data
//! and moves the other data into files ([`crate::partition::sealing`]).

use std::sync::Arc;

use parking_lot::{Mutex, RwLock, RwLockUpgradableReadGuard};
use tokio::sync::{mpsc, watch};
use varve_wal::{Entry, EntryKind, LogError, LogEvent};

use crate::partition::Inner;
use crate::partition::pending_proposals::PendingProposals;
use crate::partition::sealing::SealFailure;
use crate::state::apply::{PreloadedChunks, chunk_location};
use crate::state::decoded_batches::DecodedBatches;
use crate::state::footprint::HeadLeases;
use crate::state::{ApplyResult, Command, State};
use crate::{AppendOutcome, HeadError, Metrics, Result};

/// State shared between the apply task and the partition's callers.
pub(crate) struct Shared {
    pub(crate) partition: u32,
    pub(crate) state: RwLock<State>,
    /// Index of the last applied entry.
    pub(crate) applied: watch::Sender<u64>,
    pub(crate) waiters: PendingProposals,
    pub(crate) offered: DecodedBatches,
    /// The first failure, if any.
    pub(crate) failure: watch::Sender<Option<String>>,
    /// The error of the last seal, if it failed.
    pub(crate) seal_failure: Mutex<Option<SealFailure>>,
    pub(crate) leases: HeadLeases,
    /// See [`crate::HeadConfig::cluster_format`].
    pub(crate) cluster_format: fn() -> u32,
    pub(crate) metrics: Metrics,
}

impl Shared {
    /// Returns the error for a partition that has stopped applying its log.
    pub(crate) fn stopped(&self) -> HeadError {
        let reason = self.failure.borrow().clone();
        let reason = reason.unwrap_or_else(|| "the partition was closed".to_owned());
        HeadError::Stopped { partition: self.partition, reason }
    }

    /// Updates the leases after a seal or the aging of series has freed memory.
    pub(crate) fn recount_memory(&self) {
        let mut state = self.state.write();
        state.format = (self.cluster_format)();
        state.recount_memory();
        self.leases.follow(&state);
    }

    fn fail(&self, error: &dyn std::fmt::Display) {
        tracing::error!(partition = self.partition, %error, "failed to apply log; stopping partition");
        self.stop(error);
    }

    /// Marks the partition as stopped. Only the first error is kept.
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

/// Applies live entries until the subscription ends. Earlier entries were already applied by
/// [`crate::partition::replay`].
pub(crate) async fn run(inner: Arc<Inner>, mut events: mpsc::Receiver<LogEvent>) {
    let shared = &*inner.shared;
    let _closing = CloseGuard(shared);
    let error = loop {
        match events.recv().await {
            Some(LogEvent::Entry(entry)) if entry.kind == EntryKind::Seal => {
                // Wait for the previous seal to be written.
                let sealer = inner.sealer().await;
                if let Err(error) = apply(shared, &entry) {
                    break error;
                }
                inner.begin_seal(sealer, inner.job());
            }
            Some(LogEvent::Entry(entry)) => {
                if entry.kind.has_samples() {
                    inner.follow_clock_jump();
                }
                match apply(shared, &entry) {
                    Ok(applied) => shared.waiters.complete(entry.index, applied),
                    Err(error) => break error,
                }
            }
            // Replay has already consumed this event.
            Some(LogEvent::CaughtUp) => {}
            Some(LogEvent::Failed(error)) => break error.into(),
            None => break shared.stopped(),
        }
    };
    match &error {
        // The WAL has already logged why it closed.
        HeadError::Log(LogError::Closed { .. }) => shared.stop(&error),
        _ => shared.fail(&error),
    }
}

/// Guard that fails all waiting proposers when the task ends for any reason.
struct CloseGuard<'a>(&'a Shared);

impl Drop for CloseGuard<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.fail(&"panic while applying a log entry");
        }
        self.0.waiters.close();
    }
}

fn apply(shared: &Shared, entry: &Entry) -> Result<ApplyResult> {
    let command = match shared.offered.take(&entry.payload) {
        Some(batches) if entry.kind.has_samples() => Command::Batches(batches),
        _ => Command::decode(entry)?,
    };
    apply_command(shared, (entry.term, entry.index), command)
}

/// Applies the entry at `term` and `index`, which must be the next entry.
pub(crate) fn apply_command(
    shared: &Shared,
    (term, index): (u64, u64),
    command: Command,
) -> Result<ApplyResult> {
    // An upgradable read lock allows other readers but blocks a seal's update, so chunks cannot
    // move while they are loaded.
    let state = shared.state.upgradable_read();
    let expected = state.applied.saturating_add(1);
    if index != expected {
        let detail = format!("entry is out of order, expected index {expected}");
        return Err(HeadError::Entry { index, detail });
    }
    let mut loaded = PreloadedChunks::new();
    if let Command::Batches(batches) = &command {
        for (chunk, labels) in batches.iter().flat_map(|decoded| state.sealed_for(&decoded.batch)) {
            if let Some(location) = chunk_location(&chunk) {
                loaded.insert(location, chunk.decode(|| labels)?);
            }
        }
    }
    let mut state = RwLockUpgradableReadGuard::upgrade(state);
    state.follow_format((shared.cluster_format)());
    let applied = state.apply((term, index), command, &loaded)?;
    shared.leases.follow(&state);
    drop(state);
    shared.applied.send_replace(index);
    if let ApplyResult::Batches(outcomes) = &applied {
        outcomes.iter().for_each(|outcome| count(&shared.metrics, outcome));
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
