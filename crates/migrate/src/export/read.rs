//! Reading a slice of time out of the blocks of the bucket, into a sorter.

use std::path::Path;
use std::sync::Arc;

use futures::StreamExt;
use varve_block::BlockReader;
use varve_bucket::FileCache;
use varve_model::{Labels, TimeRange};

use super::Export;
use crate::error::Result;
use crate::sorter::{Piece, Sorter};

/// The range of Varve that holds the times from `start` up to before `end`.
pub(super) fn range((start, end): (i64, i64)) -> TimeRange {
    TimeRange::new(start.saturating_sub(1), end.saturating_sub(1))
}

impl Export {
    /// The series of a slice, in pieces. Folder and disk block the thread.
    pub(super) async fn read(
        &self,
        slice: (i64, i64),
        files: &FileCache,
        folder: &Path,
    ) -> Result<Sorter> {
        let (tenant, matchers) = (&self.options.tenant, &self.options.matchers);
        let mut sorter = Sorter::new(folder, Labels::cmp);
        let pin = self.catalog.pin(tenant).await?;
        let snapshot = pin.snapshot()?;
        let deletions = || snapshot.deletions().iter().map(|listed| &listed.deletion);
        let mut blocks = snapshot.blocks(range(slice)).await?;
        blocks.retain(|block| block.resolution == 0 && block.set_aside.is_none());
        for block in blocks {
            let files = Arc::new(files.files(tenant, &block));
            let reader = BlockReader::new(block, files).without(deletions());
            let mut batches = reader.select(matchers.clone(), range(slice));
            while let Some(batch) = batches.next().await {
                for series in batch? {
                    let (labels, chunks) = (series.labels, series.chunks);
                    sorter.push(Piece { part: 0, labels, replica: 0, chunks })?;
                }
            }
        }
        Ok(sorter)
    }
}
