//! Replays the log when a partition is opened.
//!
//! A separate task decodes entries ahead of the one being applied, so replay uses two cores.

use tokio::sync::mpsc;
use varve_wal::LogEvent;

use crate::partition::Inner;
use crate::partition::task;
use crate::seal::Job;
use crate::state::Command;
use crate::{HeadError, Result};

/// Maximum number of decoded entries waiting to be applied. Each is at most a few megabytes.
const DECODE_QUEUE_LEN: usize = 16;

/// An entry's term and index, and its decoded command.
type DecodedEntry = Result<((u64, u64), Command)>;

/// Applies all existing log entries after index `from`.
///
/// Returns the log subscription, which then delivers all new entries. If a `Seal` entry was
/// replayed, a crash or a full disk must have interrupted that seal. The function then also returns
/// the job that completes the last such seal.
///
/// # Errors
/// Fails if an entry cannot be read or applied, or if the subscription ends before catching up.
pub(crate) async fn replay(
    inner: &Inner,
    from: u64,
) -> Result<(mpsc::Receiver<LogEvent>, Option<Job>)> {
    let (sender, mut decoded) = mpsc::channel(DECODE_QUEUE_LEN);
    let rest = tokio::spawn(decode(inner.log.subscribe(from.saturating_add(1)), sender));
    let mut interrupted: Option<Job> = None;
    while let Some(next) = decoded.recv().await {
        let (position, command) = next?;
        let seals = matches!(command, Command::Seal(_));
        task::apply_command(&inner.shared, position, command)?;
        if seals {
            // Sweep now, because the next `Seal` entry is replayed without writing this seal.
            interrupted.insert(inner.job()).sweep(&inner.shared.state);
        }
    }
    let events = rest.await.ok().flatten().ok_or_else(|| inner.shared.stopped())?;
    Ok((events, interrupted))
}

/// Decodes entries until replay has caught up, then returns the subscription. Returns `None` if
/// either channel closes first.
async fn decode(
    mut events: mpsc::Receiver<LogEvent>,
    decoded: mpsc::Sender<DecodedEntry>,
) -> Option<mpsc::Receiver<LogEvent>> {
    loop {
        let next = match events.recv().await? {
            LogEvent::Entry(entry) => {
                Command::decode(&entry).map(|command| ((entry.term, entry.index), command))
            }
            LogEvent::Failed(error) => Err(HeadError::from(error)),
            LogEvent::CaughtUp => return Some(events),
        };
        decoded.send(next).await.ok()?;
    }
}
