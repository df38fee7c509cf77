//! Streams series with raw samples or rollups, in parts of bounded size.

use std::sync::Arc;

use futures::TryStreamExt;
use tonic::Status;
use varve_block::{BlockError, BlockReader, SourceId};
use varve_model::rollup::RollupNeeds;
use varve_model::{Matcher, TimeRange, TimeRanges};
use varve_store_rpc::in_process::SelectPart;
use varve_store_rpc::known::KnownSeries;
use varve_store_rpc::stream::Frames;
use varve_wire::status::status;
use varve_wire::{convert, v1};

use crate::Gateway;
use crate::admission::max_select_bytes;
use crate::metrics::Metrics;
use crate::parallel::{Sender, StopReason, put, read_concurrently};
use crate::scope::read_matchers;

/// Target size of a part with rollups, in bytes. A part can exceed the target by one series.
const ROLLUP_PART_BYTES: usize = 1 << 20;

/// Request parameters shared by the tasks of all blocks.
struct SelectParams {
    matchers: Vec<Matcher>,
    needs: RollupNeeds,
    hashes: Arc<[u64]>,
    known: KnownSeries,
    metrics: Metrics,
}

impl Gateway {
    pub(crate) async fn run_select(
        &self,
        mut request: v1::SelectRequest,
    ) -> Result<Frames<SelectPart>, Status> {
        let known = KnownSeries::take(&mut request);
        let matchers = read_matchers(request.scope.as_ref(), &request.matchers).await?;
        let needs = convert::read_needs(request.scope.as_ref().and_then(|scope| scope.needs));
        let scope = self.open(request.scope, &[&matchers]).await?;
        let blocks = scope.timed(max_select_bytes(&matchers));
        let (hashes, metrics) = (request.hashes.into(), self.metrics.clone());
        let params = Arc::new(SelectParams { matchers, needs, hashes, known, metrics });
        let work =
            move |(reader, times), send| select_block(reader, times, send, Arc::clone(&params));
        Ok(read_concurrently(blocks, work))
    }
}

/// Sends the matching series of one block.
async fn select_block(
    reader: BlockReader,
    times: TimeRanges,
    send: Sender<SelectPart>,
    params: Arc<SelectParams>,
) -> Result<(), StopReason> {
    let (matchers, hashes) = (params.matchers.clone(), Arc::clone(&params.hashes));
    let id = reader.entry().id;
    let failed = |e: BlockError| StopReason::Failed(status(e.kind(), format!("block {id}: {e}")));
    if reader.entry().resolution == 0 {
        let known = params.known.of(SourceId::of_block(reader.entry().id));
        let mut batches = reader.select_batches(matchers, times, hashes, known);
        while let Some(batch) = batches.try_next().await.map_err(failed)? {
            params.metrics.series.inc_by(batch.len() as u64);
            // `put` fails if the consumer was dropped, which ends this task.
            put(&send, SelectPart { batch, ..SelectPart::default() }).await?;
        }
        return Ok(());
    }
    // Rollup rows span days or weeks. The querier trims them to the requested ranges.
    let times = times.as_slice();
    let Some((first, last)) = times.first().zip(times.last()) else { return Ok(()) };
    let mut batches =
        reader.select_rollups(matchers, TimeRange::new(first.start, last.end), params.needs);
    let (mut part, mut bytes) = (SelectPart::default(), 0);
    while let Some(batch) = batches.try_next().await.map_err(failed)? {
        params.metrics.series.inc_by(batch.len() as u64);
        for series in batch {
            bytes += series.memory();
            part.rollups.push(series);
            if bytes >= ROLLUP_PART_BYTES {
                bytes = 0;
                put(&send, std::mem::take(&mut part)).await?;
            }
        }
    }
    // Most blocks have no match for a narrow selector, and each part wakes the consumer.
    if part.rollups.is_empty() { Ok(()) } else { put(&send, part).await }
}
