//! Converts the downsampled blocks of a job to one imported rollup (docs/design/rollups.md).
//!
//! The job omits only the windows that earlier imports of the same source have stored. Queries use an
//! imported window only where its series has no other data.

use std::path::Path;

use tokio::runtime::Handle;
use varve_block::{BlockSpec, BlockWriter, FinishedBlock};
use varve_bucket::Snapshot;
use varve_model::rollup::{Rollup, RollupNeeds};
use varve_model::{Column, Series, TimeRange, TimeRanges};
use varve_tsdb::block::BlockError;
use varve_tsdb::downsampled::{Density, DownsampledChunk, fill};
use varve_tsdb::{Chunk, ChunkError};

use super::deleted::PastDeletions;
use super::progress::JobProgress;
use super::read::JobData;
use super::{Counts, Import, Job};
use crate::error::Result;
use crate::sorter::Fragment;
use crate::stored_block::{RollupCursor, stored_times};

impl Import {
    /// Writes the new, undeleted windows of a job to `dir`. Returns no block for a dry run, or if
    /// there are no such windows. Blocks the calling thread.
    pub(super) fn write_rollup(
        &self,
        (job, read): (&Job, JobData),
        (spec, dir): (BlockSpec, &Path),
        (base, deletions): (&Snapshot, &PastDeletions),
        progress: &mut JobProgress<'_>,
    ) -> Result<(Option<FinishedBlock>, Counts)> {
        let (mut writer, mut counts) = (BlockWriter::create(dir, spec)?, Counts::default());
        let (runtime, mut sorted) = (Handle::current(), read.fragments.sorted()?);
        let mut earlier = runtime.block_on(self.earlier_rollups(job, base))?;
        while let Some(mut fragments) = sorted.series(0)? {
            progress.add_chunks(fragments.iter().map(|fragment| fragment.chunks.len()).sum());
            // Sort by name, so that every job prefers the same replica.
            fragments.sort_by_key(|fragment| &read.replicas[fragment.replica as usize]);
            let labels = &fragments[0].labels;
            let Rollup { floats, histograms, mut windows } = convert(job, &fragments)
                .map_err(|source| BlockError::Chunk { labels: labels.clone(), source })?;
            let stored = runtime.block_on(stored_times(&mut earlier, labels))?;
            let (mut missing, deleted) = (windows.ranges.clone(), deletions.times(labels));
            missing.retain(|window| !stored.overlaps(*window));
            counts.duplicates += (windows.len() - missing.len()) as u64;
            // The source of a window excludes the window's end.
            let is_deleted =
                |window: &TimeRange| deleted.overlaps(TimeRange::new(window.start, window.end - 1));
            let kept = missing.iter().copied().filter(|window| !is_deleted(window));
            let kept: TimeRanges = kept.collect();
            windows.keep(&kept);
            counts.windows += windows.len() as u64;
            counts.deleted += (missing.len() - windows.len()) as u64;
            if !job.is_dry_run {
                let (floats, histograms) = (floats.within(&kept), histograms.within(&kept));
                writer.push_rollup(labels, Rollup { floats, histograms, windows }, Vec::new())?;
            }
        }
        let is_written = counts.windows > 0 && !job.is_dry_run;
        Ok((is_written.then(|| writer.finish()).transpose()?, counts))
    }

    /// Opens the rollups that earlier imports have written from the source of `job`.
    async fn earlier_rollups(&self, job: &Job, base: &Snapshot) -> Result<Vec<RollupCursor>> {
        let mut blocks = base.blocks(job.range).await?;
        blocks.retain(|block| {
            block.provenance.source_hash() == Some(job.source_hash)
                && block.quarantine_reason.is_none()
        });
        let open =
            |block| self.open(base, block).rollups(Vec::new(), job.range, RollupNeeds::default());
        Ok(blocks.iter().map(open).collect())
    }
}

/// Returns the windows of one series in the job's time range. `fragments` is sorted by replica.
fn convert(job: &Job, fragments: &[Fragment<Chunk>]) -> Result<Rollup, ChunkError> {
    let parse = |replica: &[Fragment<Chunk>]| {
        let chunks = replica.iter().flat_map(|fragment| &fragment.chunks);
        chunks.map(|chunk| DownsampledChunk::parse(chunk, job.resolution)).collect()
    };
    let replicas = fragments.chunk_by(|a, b| a.replica == b.replica).map(parse);
    let replicas: Vec<Vec<DownsampledChunk>> = replicas.collect::<Result<_, _>>()?;
    let (mut series, replicas) = (Series::default(), replicas.iter().map(Vec::as_slice));
    let mut windows = fill(&mut series, replicas, job.range, Density::Sparse)?;
    // Thanos does not count changes, so only the changes between kept samples are known.
    windows.changes = vec![0; windows.len()];
    Ok(Rollup { floats: series.floats, histograms: series.histograms, windows })
}
