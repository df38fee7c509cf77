//! What recent series take, by the values of a label.

use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use varve_store_rpc::stream::Outlet;
use varve_store_rpc::usage::frames;
use varve_wire::{convert, v1};

use crate::Ingester;
use crate::error::Result;

/// Series that are told of at a time.
const PIECE: usize = 4096;

impl Ingester {
    pub(crate) async fn run_usage(
        &self,
        request: v1::UsageRequest,
    ) -> Result<ReceiverStream<Result<v1::UsageFrame, Status>>> {
        let scope = self.read_scope(request.scope.as_ref())?;
        let matchers = convert::read_matchers(&request.matchers)?;
        // It takes the same snapshot as a select.
        let permit = self.permit("a usage request").await?;
        let (outlet, receive) = Outlet::new();
        drop(varve_runtime::spawn_blocking(move || {
            let _permit = permit;
            let reads = scope.select(&matchers);
            let released_at = reads.iter().map(|read| read.released_at).max().unwrap_or(0);
            // There is one that says so where nothing was found.
            let first = frames(&request.by, released_at, []);
            let pieces = reads.into_iter().flat_map(|read| read.split(PIECE));
            let found = pieces.flat_map(|piece| frames(&request.by, released_at, piece.usage()));
            outlet.pour(first.into_iter().chain(found).map(Ok));
        }));
        Ok(receive)
    }
}
