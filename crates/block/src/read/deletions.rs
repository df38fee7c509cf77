//! Applies deletion requests at read time, so that a block reader never returns deleted data that
//! is still in the block's files.

use std::collections::HashSet;
use std::sync::Arc;

use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use varve_model::rollup::RollupNeeds;
use varve_model::{Column, Deletion, Exemplar, Labels, TimeRange, TimeRanges};

use super::BlockReader;
use crate::merge::merge_chunks;
use crate::{
    BatchBuilder, BatchColumns, BlockEntry, ChunkBatch, EncodedChunk, EncodedRollup, EncodedSeries,
    Result,
};

/// The deletions that apply to one block.
#[derive(Default)]
pub(super) struct Deletions(Vec<Deletion>);

impl Deletions {
    fn for_block<'a>(entry: &BlockEntry, all: impl IntoIterator<Item = &'a Deletion>) -> Self {
        Self(
            all.into_iter()
                .filter(|deletion| entry.may_be_affected_by(deletion))
                .cloned()
                .collect(),
        )
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the deleted time ranges of a series.
    fn times(&self, labels: &Labels) -> TimeRanges {
        self.0.iter().filter(|d| d.matches(labels)).map(|d| d.range).collect()
    }

    /// Removes the deleted samples from a raw series.
    pub(super) fn apply(&self, series: &mut EncodedSeries) -> Result<()> {
        let deleted = self.times(&series.labels);
        if deleted.is_empty() {
            return Ok(());
        }
        let mut remaining = Vec::with_capacity(series.chunks.len());
        for chunk in std::mem::take(&mut series.chunks) {
            let span = TimeRange::between(chunk.min_time, chunk.max_time);
            let rest = TimeRanges::from(span).without(&deleted);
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
    pub(super) fn apply_to_batch(&self, batch: ChunkBatch) -> Result<ChunkBatch> {
        if self.is_empty() {
            return Ok(batch);
        }
        let BatchColumns { labels, label_sets, .. } = batch.columns();
        let (mut builder, mut copied) = (BatchBuilder::default(), vec![None; labels.pairs().len()]);
        for (mut series, set) in batch.to_series().into_iter().zip(label_sets.iter().flatten()) {
            self.apply(&mut series)?;
            if !series.chunks.is_empty() {
                series.chunks.iter().for_each(|chunk| builder.push_chunk(chunk.view()));
                let set = builder.labels().copy_set(labels, *set, &mut copied);
                builder.end_series(0, Some(set));
            }
        }
        Ok(builder.finish())
    }

    /// Marks the deleted time ranges in a rollup, so that decoding drops the affected windows.
    pub(super) fn apply_to_rollup(&self, rollup: &mut EncodedRollup) {
        rollup.deleted = self.times(&rollup.labels);
    }

    /// Removes the deleted exemplars of a series.
    pub(super) fn apply_to_exemplars(&self, labels: &Labels, exemplars: &mut Vec<Exemplar>) {
        if !self.is_empty() && !exemplars.is_empty() {
            let deleted = self.times(labels);
            exemplars.retain(|exemplar| !deleted.contains(exemplar.timestamp));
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
        let deletions = Arc::new(Deletions::for_block(self.entry(), deletions));
        Self { deletions, ..self.clone() }
    }

    /// Returns whether any deletion may affect the block.
    pub fn has_deletions(&self) -> bool {
        !self.deletions.is_empty()
    }

    /// Returns `candidates` without the series whose samples in the reader's days are all deleted.
    /// Samples are read only if the deletions for a series cover some, but not all, of that time.
    pub(super) async fn drop_deleted_series(&self, candidates: Vec<Labels>) -> Result<Vec<Labels>> {
        let days = TimeRanges::from(self.days.unwrap_or(TimeRange::ALL));
        let span = days.intersection(&self.entry().span().into());
        let (mut deleted, mut partly_deleted) = (HashSet::new(), Vec::new());
        for labels in candidates.iter().filter(|_| self.has_deletions()) {
            let remaining = span.without(&self.deletions.times(labels));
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
