//! Streaming recent series with samples: one snapshot of every partition, then
//! parts of bounded size, coded by a few threads that are never further ahead
//! of the reader than one channel.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use prometheus::IntCounter;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tonic::Status;
use varve_head::HeadRead;
use varve_store::in_process::{PartBuilder, SelectPart};
use varve_store::stream::{Frames, StreamEnd, channel};
use varve_wire::{convert, v1};

use crate::Ingester;
use crate::error::{IngesterError, Result};

/// Threads that code one answer: each may wait for as long as the reader takes.
const THREADS: usize = 2;
/// Series that one of them takes at a time.
const PIECE: usize = 512;

impl Ingester {
    /// Reads series for this process, or `for_others`, which know only what blocks have.
    pub(crate) async fn run_select(
        &self,
        request: v1::SelectRequest,
        for_others: bool,
    ) -> Result<Frames<SelectPart>> {
        let scope = self.read_scope(request.scope.as_ref())?;
        let matchers = convert::read_matchers(&request.matchers)?;
        let permit = self.permit("a select").await?;
        let (send, end, receive) = channel();
        let series_sent = self.metrics.series_sent.clone();
        // Small answers are made by one thread, from the snapshot to the last part.
        drop(varve_runtime::spawn_blocking(move || {
            let reads = scope.select(&matchers);
            let released_at = reads.iter().map(|read| read.released_at).max().unwrap_or(0);
            let pieces = reads.into_iter().flat_map(|read| read.split(PIECE));
            let pieces: Vec<_> =
                pieces.map(|piece| piece.newest_only(request.newest_only)).collect();
            let threads = pieces.len().clamp(1, THREADS);
            let answer = Arc::new(Answer {
                released_at,
                pieces: Mutex::new(pieces.into_iter()),
                at_work: AtomicUsize::new(threads),
                send,
                end: Mutex::new(Some(end)),
                for_others,
                series_sent,
                _permit: permit,
            });
            for _ in 1..threads {
                let answer = Arc::clone(&answer);
                drop(varve_runtime::spawn_blocking(move || answer.work()));
            }
            answer.work();
        }));
        Ok(receive)
    }
}

/// What the threads of an answer share.
struct Answer {
    released_at: u64,
    /// What no thread has taken yet.
    pieces: Mutex<std::vec::IntoIter<HeadRead>>,
    /// Threads that have not sent all that they took.
    at_work: AtomicUsize,
    send: mpsc::Sender<std::result::Result<SelectPart, Status>>,
    /// For the last of them.
    end: Mutex<Option<StreamEnd<SelectPart>>>,
    for_others: bool,
    series_sent: IntCounter,
    /// Until the last part is taken or the reader is gone.
    _permit: OwnedSemaphorePermit,
}

impl Answer {
    /// Does what one thread has to.
    fn work(&self) {
        if self.send()
            && self.at_work.fetch_sub(1, Ordering::AcqRel) == 1
            && let Some(end) = self.end.lock().take()
        {
            end.finish();
        }
    }

    /// Codes and sends pieces until there are none; `false` when it ended early.
    fn send(&self) -> bool {
        let mut parts = PartBuilder::new(self.released_at);
        let next = || self.pieces.lock().next();
        for series in std::iter::from_fn(next).flatten() {
            let series = match series {
                Ok(series) => series,
                Err(error) => {
                    self.put(Err(IngesterError::from(error).into()));
                    return false;
                }
            };
            self.series_sent.inc();
            let series = if self.for_others { series.into_stored() } else { series };
            // A reader that went away ends the work, at the latest here.
            let gone = match parts.push(series) {
                Some(part) => !self.put(Ok(part)),
                None => self.send.is_closed(),
            };
            if gone {
                return false;
            }
        }
        parts.finish().is_none_or(|part| self.put(Ok(part)))
    }

    /// Gives the reader a part or the error that ends the read; `false` when the
    /// reader has gone away. Waits only while there is no room.
    fn put(&self, part: std::result::Result<SelectPart, Status>) -> bool {
        match self.send.try_send(part) {
            Ok(()) => true,
            Err(TrySendError::Full(part)) => self.send.blocking_send(part).is_ok(),
            Err(TrySendError::Closed(_)) => false,
        }
    }
}
