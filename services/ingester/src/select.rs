//! Streams recent series with their samples.
//!
//! A select reads the partitions slice by slice, and sends parts of bounded size. One thread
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
use varve_head::{HeadRead, Selection};
use varve_runtime::cpu::CpuShare;
use varve_runtime::{Interrupt, may_block, spawn_blocking};
use varve_store_rpc::in_process::{PartStream, SelectPart};
use varve_store_rpc::known::KnownSeries;
use varve_store_rpc::stream::BlockingSender;
use varve_wire::v1;

use crate::Ingester;
use crate::error::{IngesterError, Result};
use crate::scope::{ReadPermit, interrupt_on_drop};

/// Number of series from which a second thread saves more time than waking it costs.
const MIN_PARALLEL_SERIES: usize = 1024;

impl Ingester {
    pub(crate) async fn run_select(&self, mut request: v1::SelectRequest) -> Result<PartStream> {
        let known = KnownSeries::take(&mut request);
        let mut scope = self.read_scope(request.scope.as_ref())?;
        scope.max_series = request.max_series;
        let matchers =
            varve_store_rpc::matchers::compile(request.scope.as_ref(), &request.matchers).await?;
        let mut permit = self.permit(&scope, "select request").await?;
        let series_sent = self.metrics.series_sent.clone();
        let (second, of_second) = BlockingSender::new();
        let begin = move |interrupt: Interrupt| -> Box<dyn Iterator<Item = Result<SelectPart, Status>> + Send> {
            let select = || scope.select(&matchers, &known, &mut permit, &interrupt);
            let selections = match scope.cpu.run(select) {
                Ok(selections) => selections,
                Err(error) => {
                    second.finish();
                    return Box::new(once(Err(error.into())));
                }
            };
            let is_large =
                selections.iter().map(Selection::len).sum::<usize>() >= MIN_PARALLEL_SERIES;
            let (range, version, newest_only) =
                (scope.range, scope.catalog_version, request.newest_only);
            let snapshots =
                move |one: Selection| one.newest_only(newest_only).snapshots(range, version);
            let state = Arc::new(SelectState {
                cpu: scope.cpu.clone(),
                reads: Mutex::new(Box::new(selections.into_iter().flat_map(snapshots))),
                series_sent,
                _permit: permit,
            });
            if is_large {
                let state = Arc::clone(&state);
                drop(spawn_blocking(move || second.send_all(state.parts())));
            } else {
                second.finish();
            }
            Box::new(state.parts())
        };
        if may_block() {
            return Ok(stream::select(of_second, stream::iter(begin(Interrupt::current()))).boxed());
        }
        let ((first, of_first), interrupt) = (BlockingSender::new(), Interrupt::default());
        let parts = interrupt_on_drop(stream::select(of_second, of_first), &interrupt);
        drop(spawn_blocking(move || first.send_all(begin(interrupt))));
        Ok(parts)
    }
}

/// State shared by the threads that produce one response.
struct SelectState {
    cpu: CpuShare,
    /// The slices that no thread has taken yet.
    reads: Mutex<Box<dyn Iterator<Item = HeadRead> + Send>>,
    series_sent: IntCounter,
    /// Held until the last part is produced or the reader is dropped.
    _permit: ReadPermit,
}

impl SelectState {
    /// Returns the parts that one thread produces, at least one.
    fn parts(self: Arc<Self>) -> impl Iterator<Item = Result<SelectPart, Status>> + Send {
        let (mut read, mut released_at, mut sent): (Option<HeadRead>, _, _) = (None, 0, None);
        let cpu = self.cpu.clone();
        let mut next_part = move || {
            let batch = loop {
                match read.as_mut().and_then(HeadRead::next_batch) {
                    Some(Ok(batch)) => break batch,
                    Some(Err(error)) => return Some(Err(IngesterError::from(error).into())),
                    None => read = self.reads.lock().next(),
                }
                match &read {
                    Some(read) => released_at = read.released_at.max(released_at),
                    None if sent == Some(released_at) => return None,
                    // Slices without series have raised `released_at`, or no part was sent yet.
                    None => break Default::default(),
                }
            };
            sent = Some(released_at);
            self.series_sent.inc_by(batch.len() as u64);
            Some(Ok(SelectPart { released_at, batch, rollups: Vec::new() }))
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
