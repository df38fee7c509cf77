//! Streaming recent series with samples: one snapshot of every partition, then parts of
//! bounded size. One thread makes them, or two where there are many, and neither is further
//! ahead of the reader than one channel. A reader that may block is the first of them itself.

use std::iter::from_fn;
use std::sync::Arc;

use futures::stream::{self, StreamExt};
use parking_lot::Mutex;
use prometheus::IntCounter;
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;
use varve_head::HeadRead;
use varve_runtime::{may_block, spawn_blocking};
use varve_store_rpc::in_process::{PartBuilder, PartStream, SelectPart};
use varve_store_rpc::stream::Outlet;
use varve_wire::{convert, v1};

use crate::Ingester;
use crate::error::{IngesterError, Result};

/// Series that a thread takes at a time. They are more work than it is to wake a thread.
const PIECE: usize = 128;

impl Ingester {
    /// Reads series for this process, or `for_others`, which know only what blocks have.
    pub(crate) async fn run_select(
        &self,
        request: v1::SelectRequest,
        for_others: bool,
    ) -> Result<PartStream> {
        let scope = self.read_scope(request.scope.as_ref())?;
        let matchers = convert::read_matchers(&request.matchers)?;
        let _permit = self.permit("a select").await?;
        let series_sent = self.metrics.series_sent.clone();
        let (second, of_second) = Outlet::new();
        let begin = move || {
            let reads = scope.select(&matchers);
            let released_at = reads.iter().map(|read| read.released_at).max().unwrap_or(0);
            let pieces = reads.into_iter().flat_map(|read| read.split(PIECE));
            let pieces: Vec<_> = pieces.map(|one| one.newest_only(request.newest_only)).collect();
            let (is_large, pieces) = (pieces.len() > 1, Mutex::new(pieces.into_iter()));
            let answer = Arc::new(Answer { released_at, pieces, for_others, series_sent, _permit });
            if is_large {
                let answer = Arc::clone(&answer);
                drop(spawn_blocking(move || second.pour(answer.parts())));
            } else {
                second.pour(None);
            }
            answer.parts()
        };
        if may_block() {
            return Ok(stream::select(of_second, stream::iter(begin())).boxed());
        }
        let (first, of_first) = Outlet::new();
        drop(spawn_blocking(move || first.pour(begin())));
        Ok(stream::select(of_second, of_first).boxed())
    }
}

/// What the threads of an answer share.
struct Answer {
    released_at: u64,
    /// What no thread has taken yet.
    pieces: Mutex<std::vec::IntoIter<HeadRead>>,
    for_others: bool,
    series_sent: IntCounter,
    /// Until the last part is made or the reader is gone.
    _permit: OwnedSemaphorePermit,
}

impl Answer {
    /// The parts that one thread makes, at least one. An error is the last.
    fn parts(self: Arc<Self>) -> impl Iterator<Item = Result<SelectPart, Status>> + Send {
        let mut builder = Some(PartBuilder::new(self.released_at));
        let mut piece: Option<HeadRead> = None;
        from_fn(move || {
            let mut parts = builder.take()?;
            while let Some(series) = piece.as_mut().and_then(Iterator::next).or_else(|| {
                piece = self.pieces.lock().next();
                self.series_sent.inc_by(piece.as_ref()?.len() as u64);
                piece.as_mut()?.next()
            }) {
                let series = match series {
                    Ok(series) if self.for_others => series.into_stored(),
                    Ok(series) => series,
                    Err(error) => return Some(Err(IngesterError::from(error).into())),
                };
                if let Some(part) = parts.push(series) {
                    builder = Some(parts);
                    return Some(Ok(part));
                }
            }
            parts.finish().map(Ok)
        })
    }
}
