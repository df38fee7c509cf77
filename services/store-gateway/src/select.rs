//! Streams series with raw samples or rollups, in parts of bounded size.

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt};
use tonic::Status;
use varve_block::BlockReader;
use varve_model::rollup::RollupNeeds;
use varve_model::{Matcher, TimeRange, TimeRanges};
use varve_store_rpc::in_process::{PartBuilder, SelectPart};
use varve_store_rpc::stream::Frames;
use varve_wire::{convert, v1};

use crate::Gateway;
use crate::admission::max_select_bytes;
use crate::metrics::Metrics;
use crate::parallel::{Sender, StopReason, put, read_concurrently};
use crate::scope::{from_block, read_matchers};

/// Request parameters shared by the tasks of all blocks.
struct SelectParams {
    matchers: Vec<Matcher>,
    needs: RollupNeeds,
    hashes: Arc<[u64]>,
    metrics: Metrics,
}

impl Gateway {
    pub(crate) async fn run_select(
        &self,
        request: v1::SelectRequest,
    ) -> Result<Frames<SelectPart>, Status> {
        let matchers = read_matchers(request.scope.as_ref(), &request.matchers).await?;
        let needs = convert::read_needs(request.scope.as_ref().and_then(|scope| scope.needs));
        let scope = self.open(request.scope, &[&matchers]).await?;
        let blocks = scope.timed(max_select_bytes(&matchers));
        let (hashes, metrics) = (request.hashes.into(), self.metrics.clone());
        let params = Arc::new(SelectParams { matchers, needs, hashes, metrics });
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
    let mut parts = PartBuilder::new(0);
    if reader.entry().resolution == 0 {
        let mut batches = reader.select_by_hashes(matchers, times, hashes).map_err(from_block);
        while let Some(batch) = batches.next().await {
            let batch = batch.map_err(StopReason::Failed)?;
            params.metrics.series.inc_by(batch.len() as u64);
            for series in batch {
                // `put` fails if the consumer was dropped, which ends this task.
                if let Some(part) = parts.push(series) {
                    put(&send, part).await?;
                }
            }
        }
    } else {
        // Rollup rows span days or weeks. The querier trims them to the requested ranges.
        let times = times.as_slice();
        let Some((first, last)) = times.first().zip(times.last()) else { return Ok(()) };
        let range = TimeRange::new(first.start, last.end);
        let mut batches = reader.select_rollups(matchers, range, params.needs).map_err(from_block);
        while let Some(batch) = batches.next().await {
            let batch = batch.map_err(StopReason::Failed)?;
            params.metrics.series.inc_by(batch.len() as u64);
            for series in batch {
                if let Some(part) = parts.push_rollup(series) {
                    put(&send, part).await?;
                }
            }
        }
    }
    // Skip empty parts. Most blocks have no match for a narrow selector, and each part wakes the
    // consumer.
    match parts.finish().filter(|part| !part.is_empty()) {
        Some(part) => put(&send, part).await,
        None => Ok(()),
    }
}
