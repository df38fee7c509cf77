//! Reports the storage usage of recent series, grouped by the values of a label.

use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use varve_store_rpc::stream::BlockingSender;
use varve_store_rpc::usage::frames;
use varve_wire::{convert, v1};

use crate::Ingester;
use crate::error::Result;

/// Number of series processed at a time.
const SERIES_PER_GROUP: usize = 4096;

impl Ingester {
    pub(crate) async fn run_usage(
        &self,
        request: v1::UsageRequest,
    ) -> Result<ReceiverStream<Result<v1::UsageFrame, Status>>> {
        let scope = self.read_scope(request.scope.as_ref())?;
        let matchers = convert::read_matchers(&request.matchers)?;
        // A usage request takes a snapshot of the head like a select, so it counts toward the
        // select concurrency limit.
        let mut permit = self.permit(&scope, "usage request").await?;
        let (outlet, receive) = BlockingSender::new();
        drop(varve_runtime::spawn_blocking(move || {
            let reads = match scope.select(&matchers, &mut permit) {
                Ok(reads) => reads,
                Err(error) => return outlet.send_all([Err(error.into())]),
            };
            let released_at = reads.iter().map(|read| read.released_at).max().unwrap_or(0);
            // Always send one frame, so that the reader gets `released_at` even if nothing matches.
            let first = frames(&request.by, released_at, []);
            let groups = reads.into_iter().flat_map(|read| read.split(SERIES_PER_GROUP));
            let rest = groups.flat_map(|group| frames(&request.by, released_at, group.usage()));
            outlet.send_all(first.into_iter().chain(rest).map(Ok));
        }));
        Ok(receive)
    }
}
