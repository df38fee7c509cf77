//! Reports the storage usage of series in blocks, grouped by the values of a label.

use futures::TryStreamExt;
use tonic::Status;
use varve_store_rpc::stream::Frames;
use varve_store_rpc::usage::UsageFrames;
use varve_wire::v1;

use crate::Gateway;
use crate::admission::MAX_BLOCK_BYTES;
use crate::lookups::failed;
use crate::parallel::{put, read_concurrently};
use crate::scope::read_matchers;

impl Gateway {
    pub(crate) async fn run_usage(
        &self,
        request: v1::UsageRequest,
    ) -> Result<Frames<v1::UsageFrame>, Status> {
        let matchers = read_matchers(request.scope.as_ref(), &request.matchers).await?;
        let scope = self.open(request.scope, &[&matchers]).await?;
        let by = request.by;
        let read_block = move |(reader, times): (varve_block::BlockReader, _), send| {
            let (matchers, by) = (matchers.clone(), by.clone());
            async move {
                let mut batches = reader.usage(matchers, times).map_err(failed);
                while let Some(batch) = batches.try_next().await? {
                    let mut frames = UsageFrames::default();
                    for (labels, estimate) in batch {
                        frames.add(labels.get(&by), Some(labels.hash64()), estimate);
                    }
                    for frame in frames.take_all() {
                        put(&send, frame).await?;
                    }
                }
                Ok(())
            }
        };
        Ok(read_concurrently(scope.timed(MAX_BLOCK_BYTES), read_block))
    }
}
