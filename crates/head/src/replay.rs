//! Applying what the log held when the partition was opened.
//!
//! Nobody waits for the single entries, so the next ones are decoded in a task
//! of their own while one is applied: a core more is at work.

use tokio::sync::mpsc;
use varve_wal::LogEvent;

use crate::partition::Inner;
use crate::seal::Job;
use crate::state::Command;
use crate::task;
use crate::{HeadError, Result};

/// Decoded entries that may wait: a few megabytes each at most.
const AHEAD: usize = 16;

/// An entry's term and index, and what it says.
type Decoded = Result<((u64, u64), Command)>;

/// Applies the entries behind `from` up to the log's word that there are no
/// more. Returns the events behind them, and what the last `Seal` entry among
/// them has to write, which a crash or a full disk has interrupted.
///
/// # Errors
/// When an entry cannot be read or applied, or the log ends before that word.
pub(crate) async fn replay(
    inner: &Inner,
    from: u64,
) -> Result<(mpsc::Receiver<LogEvent>, Option<Job>)> {
    let (sender, mut decoded) = mpsc::channel(AHEAD);
    let rest = tokio::spawn(decode(inner.log.subscribe(from.saturating_add(1)), sender));
    let mut interrupted = None;
    while let Some(next) = decoded.recv().await {
        let (position, command) = next?;
        let seals = matches!(command, Command::Seal(_));
        task::apply_command(&inner.shared, position, command)?;
        if seals {
            interrupted = Some(inner.job());
        }
    }
    let events = rest.await.ok().flatten().ok_or_else(|| inner.shared.stopped())?;
    Ok((events, interrupted))
}

/// Decodes until all that was there has been; nothing if the log ends before,
/// or whoever applies is gone.
async fn decode(
    mut events: mpsc::Receiver<LogEvent>,
    decoded: mpsc::Sender<Decoded>,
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
