//! Feeds one subscriber: what is there, then what becomes durable.
//!
//! A subscriber owns nothing in the log: it reads the next run of entries when
//! it is ready for them, so one that is slow only reads from disk instead of
//! memory.

use std::sync::Arc;

use tokio::sync::mpsc;

use super::read::read;
use super::{PartitionState, Shared};
use crate::{LogError, LogEvent};

/// Bounds of what is read at a time.
const RUN_ENTRIES: u64 = 64;
const RUN_BYTES: usize = 1 << 20;

/// Runs until the subscriber is gone or the log cannot go on.
pub(super) async fn deliver(
    shared: Arc<Shared>,
    state: Arc<PartitionState>,
    from: u64,
    sender: mpsc::Sender<LogEvent>,
) {
    // An error means that the subscriber is gone, which is nobody's problem.
    let _ = feed(&shared, &state, from, &sender).await;
}

async fn feed(
    shared: &Shared,
    state: &PartitionState,
    mut next: u64,
    sender: &mpsc::Sender<LogEvent>,
) -> Result<(), mpsc::error::SendError<LogEvent>> {
    let mut durable = state.durable.subscribe();
    let mut closed = shared.closed.subscribe();
    let (there, truncations) = {
        let index = state.index.lock();
        (index.last.index, index.truncations)
    };
    let mut caught_up = false;
    loop {
        if !caught_up && next > there {
            sender.send(LogEvent::CaughtUp).await?;
            caught_up = true;
        }
        let run = next..next.saturating_add(RUN_ENTRIES);
        let mut entries = read(shared, state, run, RUN_BYTES).await;
        if state.index.lock().truncations != truncations {
            entries = Err(LogError::Truncated { partition: state.id });
        }
        match entries {
            Ok(entries) if entries.is_empty() => {
                let error = closed.borrow_and_update().as_ref().map(|closed| closed.error.clone());
                if let Some(error) = error {
                    return sender.send(LogEvent::Failed(error)).await;
                }
                tokio::select! {
                    _ = durable.changed() => {}
                    _ = closed.changed() => {}
                    () = sender.closed() => return Ok(()),
                }
            }
            Ok(entries) => {
                for entry in entries {
                    next = entry.index + 1;
                    sender.send(LogEvent::Entry(entry)).await?;
                }
            }
            Err(error) => return sender.send(LogEvent::Failed(error)).await,
        }
    }
}
