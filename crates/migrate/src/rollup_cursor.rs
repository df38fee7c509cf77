//! Reads a rollup block one series at a time, to merge the block with other sorted series.

use std::collections::VecDeque;

use futures::stream::{BoxStream, Fuse};
use futures::{StreamExt, TryStreamExt};
use varve_block::{BlockReader, EncodedRollup, block_order};
use varve_model::rollup::RollupNeeds;
use varve_model::{Labels, Matcher, TimeRange};

use crate::error::Result;

/// The unread series of a rollup block, in block order.
pub(crate) struct RollupCursor {
    batches: Fuse<BoxStream<'static, varve_block::Result<Vec<EncodedRollup>>>>,
    batch: VecDeque<EncodedRollup>,
    /// The time range in which the block is read.
    pub(crate) range: TimeRange,
}

impl RollupCursor {
    /// Creates a cursor over the series that satisfy all matchers and have windows in `range`.
    pub(crate) fn new(
        reader: &BlockReader,
        matchers: Vec<Matcher>,
        range: TimeRange,
        needs: RollupNeeds,
    ) -> Self {
        let batches = reader.select_rollups(matchers, range, needs).fuse();
        Self { batches, batch: VecDeque::new(), range }
    }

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
