//! Feeds one subscriber with the entries that are committed.

use tokio::sync::{mpsc, watch};
use varve_wal::{LogError, LogEvent, Replica};

use crate::Status;

/// Bounds of what is read at a time.
const RUN_ENTRIES: u64 = 64;
const RUN_BYTES: usize = 1 << 20;

/// Runs until the subscriber is gone or the log cannot go on.
pub(crate) async fn deliver(
    log: Replica,
    status: watch::Receiver<Status>,
    from: u64,
    sender: mpsc::Sender<LogEvent>,
) {
    // An error means that the subscriber is gone, which is nobody's problem.
    let _ = feed(&log, status, from, &sender).await;
}

async fn feed(
    log: &Replica,
    mut status: watch::Receiver<Status>,
    mut next: u64,
    sender: &mpsc::Sender<LogEvent>,
) -> Result<(), mpsc::error::SendError<LogEvent>> {
    let there = status.borrow().committed;
    let mut caught_up = false;
    loop {
        if !caught_up && next > there {
            sender.send(LogEvent::CaughtUp).await?;
            caught_up = true;
        }
        let committed = status.borrow_and_update().committed;
        if next > committed {
            let ended = tokio::select! {
                changed = status.changed() => changed.is_err(),
                () = sender.closed() => return Ok(()),
            };
            if ended {
                let error = LogError::Closed { reason: "its group has ended".into() };
                return sender.send(LogEvent::Failed(error)).await;
            }
            continue;
        }
        let run = next..committed.min(next + RUN_ENTRIES) + 1;
        match log.read(run, RUN_BYTES).await {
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
