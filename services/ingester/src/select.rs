//! Streams recent series with their samples.
//!
//! A select takes one snapshot of every partition and sends it in parts of bounded size. One thread
//! produces the parts, or two threads if the result is large. Each thread writes to a bounded
//! channel, which limits how far it runs ahead of the reader. If the reader's own thread is allowed
//! to block, that thread does the work of the first producer.

use std::iter::{from_fn, once};
use std::sync::Arc;

use futures::executor::block_on;
use futures::stream::{self, StreamExt};
use parking_lot::Mutex;
use prometheus::IntCounter;
use tonic::Status;
use varve_head::HeadRead;
use varve_runtime::cpu::CpuShare;
use varve_runtime::{may_block, spawn_blocking};
use varve_store_rpc::in_process::{PartBuilder, PartStream, SelectPart};
use varve_store_rpc::stream::BlockingSender;
use varve_wire::v1;

use crate::Ingester;
use crate::error::{IngesterError, Result};
use crate::scope::ReadPermit;

/// Number of series that a thread takes at a time. Large enough to outweigh the cost of waking a
/// thread.
const SERIES_PER_GROUP: usize = 128;

impl Ingester {
    /// Selects series. If `is_remote` is set, the reader is in another process, and chunks are
    /// converted to the encoding used in blocks.
    pub(crate) async fn run_select(
        &self,
        request: v1::SelectRequest,
        is_remote: bool,
    ) -> Result<PartStream> {
        let mut scope = self.read_scope(request.scope.as_ref())?;
        scope.max_series = request.max_series;
        let matchers =
            varve_store_rpc::matchers::compile(request.scope.as_ref(), &request.matchers).await?;
        let mut permit = self.permit(&scope, "select request").await?;
        let series_sent = self.metrics.series_sent.clone();
        let (second, of_second) = BlockingSender::new();
        let begin = move || -> Box<dyn Iterator<Item = Result<SelectPart, Status>> + Send> {
            let reads = match scope.cpu.run(|| scope.select(&matchers, &mut permit)) {
                Ok(reads) => reads,
                Err(error) => {
                    second.send_all(None);
                    return Box::new(once(Err(error.into())));
                }
            };
            let released_at = reads.iter().map(|read| read.released_at).max().unwrap_or(0);
            let groups = reads.into_iter().flat_map(|read| read.split(SERIES_PER_GROUP));
            let groups: Vec<_> = groups.map(|one| one.newest_only(request.newest_only)).collect();
            let (is_large, groups) = (groups.len() > 1, Mutex::new(groups.into_iter()));
            let state = Arc::new(SelectState {
                cpu: scope.cpu.clone(),
                released_at,
                groups,
                is_remote,
                series_sent,
                _permit: permit,
            });
            if is_large {
                let state = Arc::clone(&state);
                drop(spawn_blocking(move || second.send_all(state.parts())));
            } else {
                second.send_all(None);
            }
            Box::new(state.parts())
        };
        if may_block() {
            return Ok(stream::select(of_second, stream::iter(begin())).boxed());
        }
        let (first, of_first) = BlockingSender::new();
        drop(spawn_blocking(move || first.send_all(begin())));
        Ok(stream::select(of_second, of_first).boxed())
    }
}

/// State shared by the threads that produce one response.
struct SelectState {
    cpu: CpuShare,
    released_at: u64,
    /// Groups of series that no thread has taken yet.
    groups: Mutex<std::vec::IntoIter<HeadRead>>,
    is_remote: bool,
    series_sent: IntCounter,
    /// Held until the last part is produced or the reader is dropped.
    _permit: ReadPermit,
}

impl SelectState {
    /// Returns the parts that one thread produces, at least one. An error ends the iterator.
    fn parts(self: Arc<Self>) -> impl Iterator<Item = Result<SelectPart, Status>> + Send {
        let mut builder = Some(PartBuilder::new(self.released_at));
        let mut group: Option<HeadRead> = None;
        let cpu = self.cpu.clone();
        let mut next_part = move || {
            let mut parts = builder.take()?;
            while let Some(series) = group.as_mut().and_then(Iterator::next).or_else(|| {
                group = self.groups.lock().next();
                self.series_sent.inc_by(group.as_ref()?.len() as u64);
                group.as_mut()?.next()
            }) {
                let series = match series {
                    Ok(series) if self.is_remote => series.into_stored(),
                    Ok(series) => series,
                    Err(error) => return Some(Err(IngesterError::from(error).into())),
                };
                if let Some(part) = parts.push(series) {
                    builder = Some(parts);
                    return Some(Ok(part));
                }
            }
            parts.finish().map(Ok)
        };
        from_fn(move || {
            // A query on its own thread waits for its turns itself.
            if !may_block() {
                block_on(cpu.turn());
            }
            cpu.run(&mut next_part)
        })
    }
}
