//! Reads the samples that Varve already stores for the series of a job, from the ingesters and the
//! bucket.

use std::path::Path;
use std::sync::Arc;

use futures::TryStreamExt;
use varve_block::{BlockEntry, EncodedSeries, block_order};
use varve_bucket::Snapshot;
use varve_bucket::catalog::Uploads;
use varve_model::TimeRange;

use super::read::SeriesSet;
use super::{Import, Job};
use crate::error::Result;
use crate::sorter::{Fragment, Sorted, Sorter};
use crate::stored_block::StoredBlock;

impl Import {
    /// Returns the stored samples of `series` in `range`, in block order and with the part 0.
    /// `uploads` holds the blocks that the job has not committed yet. Disk writes block the
    /// calling thread.
    pub(super) async fn stored(
        &self,
        (job, series): (&Job, &SeriesSet),
        range: TimeRange,
        uploads: &Uploads<BlockEntry>,
        dir: &Path,
    ) -> Result<Sorted> {
        let mut sorter = Sorter::new(dir, block_order);
        let add = |EncodedSeries { labels, chunks }: EncodedSeries| {
            sorter.push(Fragment { part: 0, labels, replica: 0, chunks })
        };
        self.read_stored((job, series), range, Some(uploads), add).await?;
        sorter.sorted()
    }

    /// Passes the stored chunks of `series` in `range` to `visit`. A series can come several times.
    pub(super) async fn read_stored(
        &self,
        (job, series): (&Job, &SeriesSet),
        range: TimeRange,
        uploads: Option<&Uploads<BlockEntry>>,
        mut visit: impl FnMut(EncodedSeries) -> Result<()>,
    ) -> Result<()> {
        let mut add = |one: EncodedSeries| match series.hashes.binary_search(&one.labels.hash64()) {
            Ok(_) => visit(one),
            Err(_) => Ok(()),
        };
        // Read the ingesters first. A sample that they release in the meantime is in the catalog.
        self.ingesters.read((&job.tenant, range), &series.names, &mut add).await?;
        let snapshot = self.catalog.refresh(&job.tenant).await?;
        let mut blocks = snapshot.blocks(range).await?;
        if let Some(uploads) = uploads {
            blocks.extend(uploads.current().await?);
        }
        // The blocks of one server never repeat a scrape, however close their samples are. Blocks
        // from the same source therefore matter only if the source has replicas.
        blocks.retain(|block| {
            is_readable_raw(block) && (series.has_replicas || !self.is_own(job, block))
        });
        for block in blocks {
            let (block, hashes) = (self.open(&snapshot, &block), Arc::clone(&series.hashes));
            let mut batches =
                block.stream(|reader| reader.select_by_hashes(Vec::new(), range.into(), hashes));
            while let Some(batch) = batches.try_next().await? {
                batch.into_iter().try_for_each(&mut add)?;
            }
        }
        Ok(())
    }

    /// Returns whether `block` was written by this import, or by an earlier run on the same source.
    fn is_own(&self, job: &Job, block: &BlockEntry) -> bool {
        let is_planned =
            block.partition == job.cut.partition && job.planned_cuts.contains(&block.cut);
        is_planned || block.provenance.is_only_from(&[self.id])
    }

    /// Returns a reader for a block of `snapshot`.
    pub(super) fn open(&self, snapshot: &Snapshot, block: &BlockEntry) -> StoredBlock {
        StoredBlock::new(snapshot, block, self.catalog.bucket().files(snapshot.tenant(), block))
    }
}

/// Returns whether a block has raw samples that queries read.
pub(crate) fn is_readable_raw(block: &BlockEntry) -> bool {
    block.resolution == 0 && block.quarantine_reason.is_none()
}
