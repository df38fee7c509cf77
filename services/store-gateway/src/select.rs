//! Streaming series with samples, or with rollups, in parts of bounded size.

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt};
use tonic::Status;
use varve_block::BlockReader;
use varve_model::rollup::Needs;
use varve_model::{Matcher, TimeRange, TimeRanges};
use varve_store_rpc::in_process::{PartBuilder, SelectPart};
use varve_store_rpc::stream::Frames;
use varve_wire::{convert, v1};

use crate::Gateway;
use crate::metrics::Metrics;
use crate::parallel::{Sender, Stop, put, side_by_side};
use crate::scope::{from_block, read_matchers};

/// What all blocks of a request share.
struct Asked {
    matchers: Vec<Matcher>,
    needs: Needs,
    hashes: Arc<[u64]>,
    metrics: Metrics,
}

impl Gateway {
    pub(crate) fn run_select(
        &self,
        request: v1::SelectRequest,
    ) -> Result<Frames<SelectPart>, Status> {
        let matchers = read_matchers(&request.matchers)?;
        let needs = convert::read_needs(request.scope.as_ref().and_then(|scope| scope.needs));
        let scope = self.open(request.scope, &matchers)?;
        let (hashes, metrics) = (request.hashes.into(), self.metrics.clone());
        let asked = Arc::new(Asked { matchers, needs, hashes, metrics });
        let work = move |(reader, times), send| one(reader, times, send, Arc::clone(&asked));
        Ok(side_by_side(scope.timed(), self.blocks_in_flight, work))
    }
}

/// Sends the series of one block.
async fn one(
    reader: BlockReader,
    times: TimeRanges,
    send: Sender<SelectPart>,
    asked: Arc<Asked>,
) -> Result<(), Stop> {
    let (matchers, hashes) = (asked.matchers.clone(), Arc::clone(&asked.hashes));
    let mut parts = PartBuilder::new(0);
    if reader.entry().resolution == 0 {
        let mut batches = reader.select_some(matchers, times, hashes).map_err(from_block);
        while let Some(batch) = batches.next().await {
            let batch = batch.map_err(Stop::Failed)?;
            asked.metrics.series.inc_by(batch.len() as u64);
            for series in batch {
                // A reader that went away ends the work.
                if let Some(part) = parts.push(series) {
                    put(&send, part).await?;
                }
            }
        }
    } else {
        // Their rows are days and weeks, which the reader of the answer cuts.
        let times = times.as_slice();
        let Some((first, last)) = times.first().zip(times.last()) else { return Ok(()) };
        let range = TimeRange::new(first.start, last.end);
        let mut batches = reader.select_rollups(matchers, range, asked.needs).map_err(from_block);
        while let Some(batch) = batches.next().await {
            let batch = batch.map_err(Stop::Failed)?;
            asked.metrics.series.inc_by(batch.len() as u64);
            for series in batch {
                if let Some(part) = parts.push_rollup(series) {
                    put(&send, part).await?;
                }
            }
        }
    }
    // Of most blocks nothing is wanted when few series are asked for: each part wakes
    // its reader.
    match parts.finish().filter(|part| !part.is_empty()) {
        Some(part) => put(&send, part).await,
        None => Ok(()),
    }
}
