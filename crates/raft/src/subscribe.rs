//! Delivers committed entries to a subscriber.

use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::sync::mpsc::error::SendError;
use varve_wal::{EntryKind, LogEvent};

use crate::member::Member;

/// Maximum number of entries per read.
const READ_ENTRIES: u64 = 64;

/// Delivers the entries from index `from` until the subscriber is dropped or the replica stops.
pub(crate) async fn deliver(member: Arc<Member>, from: u64, sender: mpsc::Sender<LogEvent>) {
    tokio::select! {
        biased;
        _ = feed(&member, from, &sender) => {}
        () = sender.closed() => {}
        () = member.stopped.cancelled() => {
            let _ = sender.send(LogEvent::Failed(member.stopped_error())).await;
        }
    }
}

/// Sends entries as they are committed. None of the waits can fail, because `member` keeps their
/// senders alive.
async fn feed(
    member: &Member,
    mut next: u64,
    sender: &mpsc::Sender<LogEvent>,
) -> Result<(), SendError<LogEvent>> {
    let mut committed = member.progress.committed.subscribe();
    let (mut appended, mut durable) = (member.store.watch_end(), member.store.wal().durable());
    let mut catch_up_to = Some(committed.borrow().index);
    loop {
        if catch_up_to.take_if(|index| next > *index).is_some() {
            sender.send(LogEvent::CaughtUp).await?;
        }
        let _ = committed.wait_for(|position| position.index >= next).await;
        // After a failed write, the log ends before the committed position.
        let _ = appended.wait_for(|end| *end >= next).await;
        let last = committed.borrow().index.min(next + READ_ENTRIES);
        let entries = match member.store.read(next..last + 1).await {
            Ok(entries) => entries,
            Err(error) => {
                let _ = member.failure.set(error.clone());
                return sender.send(LogEvent::Failed(error)).await;
            }
        };
        for entry in entries {
            // Other entries are delivered before the local disk has them, so that a slow disk does
            // not delay writes. A seal must wait: after a crash, the log has to reach the last seal.
            if entry.kind == EntryKind::Seal {
                let _ = durable.wait_for(|index| *index >= entry.index).await;
            }
            next = entry.index + 1;
            sender.send(LogEvent::Entry(entry)).await?;
        }
    }
}
