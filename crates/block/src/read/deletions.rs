//! Applies deletion requests at read time, so that a block reader never returns deleted data that
//! is still in the block's files.

use std::collections::HashSet;
use std::sync::Arc;

use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use varve_model::rollup::RollupNeeds;
use varve_model::{Column, Deletion, DeletionIndex, Labels, Matcher, TimeRange, TimeRanges};
use varve_runtime::TimeSlice;

use super::BlockReader;
use crate::merge::merge_chunks;
use crate::{
    BatchBuilder, BatchColumns, BlockEntry, ChunkBatch, EncodedChunk, EncodedRollup, EncodedSeries,
    Result,
};

/// The deletions that apply to one block.
#[derive(Default)]
pub(super) struct Deletions {
    /// The deletions of the request, which all of its blocks share.
    index: Arc<DeletionIndex>,
    /// Whether each deletion may affect the block. Empty if none does.
    applies: Vec<bool>,
}

impl Deletions {
    fn for_block(entry: &BlockEntry, index: &Arc<DeletionIndex>) -> Self {
        let all = index.deletions().iter();
        let applies: Vec<bool> = all.map(|deletion| entry.may_be_affected_by(deletion)).collect();
        let applies = if applies.contains(&true) { applies } else { Vec::new() };
        Self { index: Arc::clone(index), applies }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.applies.is_empty()
    }

    /// Returns the deleted time ranges of a series.
    pub(super) async fn times(&self, labels: &Labels, slice: &mut TimeSlice) -> TimeRanges {
        if self.is_empty() {
            return TimeRanges::EMPTY;
        }
        let mut ranges = Vec::new();
        for (at, matchers) in self.index.candidates(labels) {
            if self.applies[at]
                && slice.run(Matcher::all_in_steps(matchers, |name| labels.get(name))).await
            {
                ranges.push(self.index.deletions()[at].range);
            }
        }
        ranges.into_iter().collect()
    }

    /// Removes the samples at the `deleted` times from a raw series.
    pub(super) fn remove(series: &mut EncodedSeries, deleted: &TimeRanges) -> Result<()> {
        if deleted.is_empty() {
            return Ok(());
        }
        let mut remaining = Vec::with_capacity(series.chunks.len());
        for chunk in std::mem::take(&mut series.chunks) {
            let span = TimeRange::between(chunk.min_time, chunk.max_time);
            let rest = TimeRanges::from(span).without(deleted);
            if rest.as_slice() == [span] {
                remaining.push(chunk);
            } else if !rest.is_empty() {
                let (floats, histograms) = merge_chunks([&chunk], TimeRange::ALL)?;
                remaining.extend(EncodedChunk::from_floats(&floats.within(&rest)));
                remaining.extend(EncodedChunk::from_histograms(&histograms.within(&rest)));
            }
        }
        series.chunks = remaining;
        Ok(())
    }

    /// Removes the deleted samples from a batch with all labels, and drops the series that become empty.
    pub(super) async fn apply_to_batch(&self, batch: ChunkBatch) -> Result<ChunkBatch> {
        if self.is_empty() {
            return Ok(batch);
        }
        let BatchColumns { labels, label_sets, .. } = batch.columns();
        let (mut builder, mut copied) = (BatchBuilder::default(), vec![None; labels.pairs().len()]);
        let (sets, mut slice) = (label_sets.iter().flatten().copied(), TimeSlice::default());
        let all: Vec<(EncodedSeries, u32)> = batch.to_series().into_iter().zip(sets).collect();
        for (mut series, set) in all {
            let deleted = self.times(&series.labels, &mut slice).await;
            Self::remove(&mut series, &deleted)?;
            if !series.chunks.is_empty() {
                series.chunks.iter().for_each(|chunk| builder.push_chunk(chunk.view()));
                let set = builder.labels().copy_set(labels, set, &mut copied);
                builder.end_series(0, Some(set));
            }
        }
        Ok(builder.finish())
    }

    /// Marks the deleted time ranges in rollups, so that decoding drops the affected windows.
    pub(super) async fn apply_to_rollups(&self, rollups: &mut [EncodedRollup]) {
        if !self.is_empty() {
            let mut slice = TimeSlice::default();
            for rollup in rollups {
                rollup.deleted = self.times(&rollup.labels, &mut slice).await;
            }
        }
    }
}

impl BlockReader {
    /// Returns a reader for the same block that omits deleted data.
    ///
    /// A deletion applies only if the block predates it. In a rollup block, a window is dropped
    /// if a deleted time range overlaps the period from its first to its last sample.
    #[must_use]
    pub fn with_deletions<'a>(&self, deletions: impl IntoIterator<Item = &'a Deletion>) -> Self {
        let own =
            deletions.into_iter().filter(|deletion| self.entry().may_be_affected_by(deletion));
        self.with_deletion_index(&Arc::new(DeletionIndex::new(own.cloned().collect())))
    }

    /// Like [`Self::with_deletions`], for deletions that the readers of several blocks share.
    #[must_use]
    pub fn with_deletion_index(&self, index: &Arc<DeletionIndex>) -> Self {
        let deletions = Arc::new(Deletions::for_block(self.entry(), index));
        Self { deletions, ..self.clone() }
    }

    /// Returns whether any deletion may affect the block.
    pub fn has_deletions(&self) -> bool {
        !self.deletions.is_empty()
    }

    /// Returns `candidates` without the series whose samples in the reader's days are all deleted.
    /// Samples are read only if the deletions for a series cover some, but not all, of that time.
    pub(super) async fn drop_deleted_series(&self, candidates: Vec<Labels>) -> Result<Vec<Labels>> {
        if !self.has_deletions() {
            return Ok(candidates);
        }
        let days = TimeRanges::from(self.days.unwrap_or(TimeRange::ALL));
        let span = days.intersection(&self.entry().span().into());
        let (mut deleted, mut partly_deleted) = (HashSet::new(), Vec::new());
        let mut slice = TimeSlice::default();
        for labels in &candidates {
            let remaining = span.without(&self.deletions.times(labels, &mut slice).await);
            if remaining != span {
                deleted.insert(labels.clone());
                partly_deleted.extend((!remaining.is_empty()).then(|| labels.hash64()));
            }
        }
        if !partly_deleted.is_empty() {
            partly_deleted.sort_unstable();
            let mut remaining = self.nested().with_samples(partly_deleted.into(), days);
            while let Some(series) = remaining.try_next().await? {
                series.iter().for_each(|labels| _ = deleted.remove(labels));
            }
        }
        if deleted.is_empty() {
            return Ok(candidates);
        }
        Ok(candidates.into_iter().filter(|labels| !deleted.contains(labels)).collect())
    }

    /// Streams the label sets of the series that have one of the given hashes and still have
    /// raw samples in `days` or rollup windows after deletions.
    fn with_samples(
        &self,
        hashes: Arc<[u64]>,
        days: TimeRanges,
    ) -> BoxStream<'static, Result<Vec<Labels>>> {
        if self.entry().resolution == 0 {
            let series = self.select_by_hashes(Vec::new(), days, hashes);
            let labels = |s: Vec<EncodedSeries>| s.into_iter().map(|s| s.labels).collect();
            return series.map_ok(labels).boxed();
        }
        let series = self.select_rollups(
            Vec::new(),
            TimeRange::ALL,
            RollupNeeds { samples: true, ..RollupNeeds::default() },
        );
        let decoded = series.and_then(move |series| {
            let wanted = |s: &EncodedRollup| hashes.binary_search(&s.labels.hash64()).is_ok();
            let labels = |s: EncodedRollup| {
                let has_any = s.decode(TimeRange::ALL).map(|remaining| !remaining.is_empty());
                has_any.map(|has_any| has_any.then_some(s.labels)).transpose()
            };
            let remaining = series.into_iter().filter(wanted).filter_map(labels);
            std::future::ready(remaining.collect())
        });
        decoded.boxed()
    }
}
