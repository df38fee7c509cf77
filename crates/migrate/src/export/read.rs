//! Reads one time slice from the blocks in the bucket into a sorter.

use std::path::Path;

use futures::StreamExt;
use varve_bucket::FileCache;
use varve_model::{Labels, TimeRange};

use super::Export;
use crate::error::Result;
use crate::sorter::{Fragment, Sorter};
use crate::stored_block::StoredBlock;

/// Converts `[start, end)` to a left-open [`TimeRange`].
pub(super) fn range((start, end): (i64, i64)) -> TimeRange {
    TimeRange::new(start.saturating_sub(1), end.saturating_sub(1))
}

impl Export {
    /// Reads the series of a slice. The sorter's disk writes block the calling thread.
    pub(super) async fn read(
        &self,
        slice: (i64, i64),
        files: &FileCache,
        dir: &Path,
    ) -> Result<Sorter> {
        let (tenant, selectors) = (&self.options.tenant, &self.options.selectors);
        let mut sorter = Sorter::new(dir, Labels::cmp);
        let pin = self.catalog.pin(tenant).await?;
        let snapshot = pin.snapshot()?;
        let mut blocks = snapshot.blocks(range(slice)).await?;
        blocks.retain(|block| block.resolution == 0 && block.quarantine_reason.is_none());
        for block in blocks {
            let block = StoredBlock::new(snapshot, &block, files.files(tenant, &block));
            // A series that several selectors match is read repeatedly, and deduplicated later.
            for matchers in selectors {
                let mut batches =
                    block.stream(|reader| reader.select(matchers.clone(), range(slice)));
                while let Some(batch) = batches.next().await {
                    for series in batch? {
                        let (labels, chunks) = (series.labels, series.chunks);
                        sorter.push(Fragment { part: 0, labels, replica: 0, chunks })?;
                    }
                }
            }
        }
        Ok(sorter)
    }
}
