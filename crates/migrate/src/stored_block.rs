//! Reads the blocks of Varve's own bucket.

use std::collections::VecDeque;
use std::sync::Arc;

use futures::stream::{BoxStream, Fuse};
use futures::{StreamExt, TryStreamExt};
use varve_block::{BlockEntry, BlockFiles, BlockReader, EncodedRollup, block_order};
use varve_bucket::Snapshot;
use varve_bucket::catalog::ListedDeletion;
use varve_model::rollup::RollupNeeds;
use varve_model::{Labels, Matcher, TenantId, TimeRange, TimeRanges};

use crate::MigrateError;
use crate::error::Result;

/// A reader that skips deleted samples, and names its block in errors.
pub(crate) struct StoredBlock {
    tenant: TenantId,
    reader: BlockReader,
}

impl StoredBlock {
    /// Creates a reader for a block of `snapshot`, without doing any I/O.
    pub(crate) fn new(
        snapshot: &Snapshot,
        block: &BlockEntry,
        files: impl BlockFiles + 'static,
    ) -> Self {
        Self::with_deletions(snapshot.tenant(), block, files, snapshot.deletions())
    }

    /// Creates a reader for any block of `tenant`, without doing any I/O.
    pub(crate) fn with_deletions(
        tenant: &TenantId,
        block: &BlockEntry,
        files: impl BlockFiles + 'static,
        deletions: &[ListedDeletion],
    ) -> Self {
        let deletions = deletions.iter().map(|listed| &listed.deletion);
        let reader = BlockReader::new(block.clone(), Arc::new(files)).with_deletions(deletions);
        Self { tenant: tenant.clone(), reader }
    }

    /// Returns the underlying reader, whose errors do not name the block.
    pub(crate) fn reader(&self) -> &BlockReader {
        &self.reader
    }

    /// Returns the stream that `read` opens.
    pub(crate) fn stream<T: 'static>(
        &self,
        read: impl FnOnce(&BlockReader) -> BoxStream<'static, varve_block::Result<T>>,
    ) -> BoxStream<'static, Result<T>> {
        let (tenant, block) = (self.tenant.clone(), self.reader.entry().id);
        let name = move |source| MigrateError::StoredBlock {
            tenant: tenant.clone(),
            block,
            source: Box::new(source),
        };
        read(&self.reader).map_err(name).boxed()
    }

    /// Returns a cursor over the series that satisfy all matchers and have windows in `range`.
    pub(crate) fn rollups(
        &self,
        matchers: Vec<Matcher>,
        range: TimeRange,
        needs: RollupNeeds,
    ) -> RollupCursor {
        let batches = self.stream(|reader| reader.select_rollups(matchers, range, needs)).fuse();
        RollupCursor { batches, batch: VecDeque::new(), range }
    }
}

/// The unread series of a rollup block, in block order.
pub(crate) struct RollupCursor {
    batches: Fuse<BoxStream<'static, Result<Vec<EncodedRollup>>>>,
    batch: VecDeque<EncodedRollup>,
    /// The time range in which the block is read.
    pub(crate) range: TimeRange,
}

impl RollupCursor {
    /// Returns the labels of the next series without consuming the series.
    pub(crate) async fn next_labels(&mut self) -> Result<Option<&Labels>> {
        while self.batch.is_empty()
            && let Some(batch) = self.batches.try_next().await?
        {
            self.batch = batch.into();
        }
        Ok(self.batch.front().map(|rollup| &rollup.labels))
    }

    /// Skips the series before `labels`, and returns the rollup of that series if the block has one.
    pub(crate) async fn seek(&mut self, labels: &Labels) -> Result<Option<EncodedRollup>> {
        while self.next_labels().await?.is_some_and(|next| block_order(next, labels).is_lt()) {
            self.batch.pop_front();
        }
        Ok(self.batch.pop_front_if(|rollup| rollup.labels == *labels))
    }
}

/// Returns the times for which `rollups` have windows of one series. Series must be requested in
/// block order.
pub(crate) async fn stored_times(
    rollups: &mut [RollupCursor],
    labels: &Labels,
) -> Result<TimeRanges> {
    let mut windows = Vec::new();
    for cursor in rollups {
        if let Some(rollup) = cursor.seek(labels).await? {
            windows.extend(rollup.decode(cursor.range)?.windows.ranges);
        }
    }
    Ok(windows.into_iter().collect())
}
