//! Reads the series of one day from ingesters, raw blocks and rollups.
//!
//! Raw chunks pass through the external sort, because a day can have thousands of overlapping
//! sources. A day has few rollup blocks, so these are merged while they are read.

use futures::TryStreamExt;
use varve_block::merge::Merger;
use varve_block::{BlockEntry, EncodedSeries, block_order};
use varve_bucket::Snapshot;
use varve_model::rollup::{ImportedRollup, Resolution, RollupNeeds};
use varve_model::{Series, TimeRange};
use varve_wire::{convert, v1};

use super::ParquetExport;
use super::rows::SeriesData;
use crate::error::Result;
use crate::ingesters::Ingester;
use crate::sorter::{Fragment, Sorted, Sorter};
use crate::stored_block::{RollupCursor, StoredBlock};

impl ParquetExport {
    /// Returns the ingesters to read, each with the IDs of its replicas.
    pub(super) async fn leaders(&self) -> Result<Vec<(Ingester, Vec<u64>)>> {
        match &self.ingesters {
            Some(ingesters) => ingesters.leaders(&self.catalog, &self.options.tenant).await,
            None => Ok(Vec::new()),
        }
    }

    /// Adds the unshipped chunks that overlap `range` to `sorter`. Returns their sample count.
    pub(super) async fn read_unshipped(
        &self,
        range: TimeRange,
        sorter: &mut Sorter,
    ) -> Result<u64> {
        let (tenant, mut samples) = (&self.options.tenant, 0);
        let snapshot = self.catalog.refresh(tenant).await?;
        let catalog_version = self.catalog.settled_version(&snapshot);
        for (ingester, replicas) in self.leaders().await? {
            let scope = v1::Scope { catalog_version, replicas, ..convert::scope(tenant, range) };
            let mut add = |series: EncodedSeries| {
                samples += series.chunks.iter().map(|chunk| u64::from(chunk.count)).sum::<u64>();
                sorter.push(fragment(series))
            };
            for matchers in &self.options.selectors {
                ingester.select(scope.clone(), matchers, &mut add).await?;
            }
        }
        Ok(samples)
    }

    /// Keeps the raw blocks, the imported rollups, and the rollups that replace the raw samples up to
    /// `raw_horizon`. If expired samples exist only at another resolution, that resolution is
    /// returned as the error.
    pub(super) fn choose_blocks(
        &self,
        mut blocks: Vec<BlockEntry>,
        range: TimeRange,
        raw_horizon: i64,
    ) -> Result<Vec<BlockEntry>, Resolution> {
        let expired = expired_part(range, raw_horizon);
        let is_needed = |b: &BlockEntry| !expired.is_empty() && b.overlaps(&expired);
        blocks.retain(|b| !b.is_derived_rollup() || is_needed(b));
        let source = match self.options.resolution {
            // The oldest raw day starts with an expired sample at midnight. That sample is the last
            // of its window, so the rollup has kept it.
            Resolution::Raw if range.start.saturating_add(1) == raw_horizon => Resolution::Hour,
            resolution => resolution,
        };
        let (chosen, others): (Vec<_>, Vec<_>) =
            blocks.into_iter().partition(|b| !b.is_derived_rollup() || b.resolution == source.ms());
        let has_equivalent = |other: &BlockEntry| {
            let mut rollups = chosen.iter().filter(|block| block.is_derived_rollup());
            rollups.any(|block| block.matches_hashes(other.min_hash, other.max_hash))
        };
        match others.iter().filter(|b| !has_equivalent(b)).map(|b| b.resolution).max() {
            Some(ms) => Err(Resolution::from_ms(ms).unwrap_or(Resolution::Hour)),
            None => Ok(chosen),
        }
    }

    /// Combines the undeleted samples of `blocks` with the chunks that are already in `sorter`.
    pub(super) async fn read_blocks(
        &self,
        snapshot: &Snapshot,
        blocks: Vec<BlockEntry>,
        range: TimeRange,
        mut sorter: Sorter,
    ) -> Result<DaySeries> {
        let (expired, mut rollups) = (expired_part(range, snapshot.raw_horizon()), Vec::new());
        // A raw range includes its first millisecond, but not the window that ends then.
        let shift = i64::from(self.options.resolution == Resolution::Raw);
        let of_imports = TimeRange::new(range.start.saturating_add(shift), range.end);
        let needs =
            RollupNeeds { samples: true, min: true, max: true, sum: true, ..Default::default() };
        for block in blocks {
            let files = self.files.files(snapshot.tenant(), &block);
            let stored = StoredBlock::new(snapshot, &block, files);
            // A series that several selectors match is read repeatedly, and deduplicated later.
            for matchers in &self.options.selectors {
                if block.resolution == 0 {
                    let mut batches =
                        stored.stream(|reader| reader.select(matchers.clone(), range));
                    while let Some(batch) = batches.try_next().await? {
                        batch.into_iter().try_for_each(|series| sorter.push(fragment(series)))?;
                    }
                } else {
                    let range = if block.is_imported_rollup() { of_imports } else { expired };
                    rollups.push(stored.rollups(matchers.clone(), range, needs));
                }
            }
        }
        Ok(DaySeries { raw: sorter.sorted()?, rollups, range, merger: Merger::default() })
    }
}

fn expired_part(range: TimeRange, raw_horizon: i64) -> TimeRange {
    TimeRange::new(range.start, raw_horizon.clamp(range.start, range.end))
}

fn fragment(EncodedSeries { labels, chunks }: EncodedSeries) -> Fragment {
    Fragment { part: 0, labels, replica: 0, chunks }
}

/// The series of one day, in block order.
pub(super) struct DaySeries {
    raw: Sorted,
    rollups: Vec<RollupCursor>,
    range: TimeRange,
    merger: Merger,
}

impl DaySeries {
    /// Returns the deduplicated raw samples and the rollups of the next series.
    pub(super) async fn next(&mut self) -> Result<Option<SeriesData>> {
        let mut candidates = Vec::from_iter(self.raw.next_labels());
        for cursor in &mut self.rollups {
            candidates.extend(cursor.next_labels().await?);
        }
        let first = candidates.into_iter().min_by(|a, b| block_order(a, b));
        let Some(labels) = first.cloned() else { return Ok(None) };

        let fragments = self.raw.seek(&labels)?;
        let chunks = fragments.iter().flat_map(|fragment| &fragment.chunks);
        let (floats, histograms) = self.merger.merge(chunks, self.range)?;
        let (mut derived, mut imported) = (Vec::new(), Vec::new());
        for cursor in &mut self.rollups {
            if let Some(rollup) = cursor.seek(&labels).await? {
                let imported_at = rollup.imported_at;
                let rollup = rollup.decode_with(&mut self.merger, cursor.range)?;
                match imported_at {
                    Some(imported_at) => imported.push(ImportedRollup { imported_at, rollup }),
                    None => derived.push(rollup),
                }
            }
        }
        Ok(Some(SeriesData::new(Series { labels, floats, histograms }, derived, imported)))
    }
}
