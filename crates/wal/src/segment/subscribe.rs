//! Delivers existing entries to a subscriber, then new entries as they become durable.
//!
//! The WAL keeps no state for subscribers. Each one reads the next run of entries when it is ready,
//! so a slow subscriber just reads from disk instead of memory.

use std::sync::Arc;

use tokio::sync::mpsc;

use super::read::read;
use super::{PartitionState, Shared};
use crate::{LogError, LogEvent};

/// Maximum number of entries and bytes per read.
const RUN_ENTRIES: u64 = 64;
const RUN_BYTES: usize = 1 << 20;

/// Delivers entries until the subscriber is dropped or the log fails.
pub(super) async fn deliver(
    shared: Arc<Shared>,
    state: Arc<PartitionState>,
    from: u64,
    sender: mpsc::Sender<LogEvent>,
) {
    // An error only means that the subscriber was dropped.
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
    let (initial_last, truncations) = {
        let index = state.index.lock();
        (index.last.index, index.truncations)
    };
    let mut caught_up = false;
    loop {
        if !caught_up && next > initial_last {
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
