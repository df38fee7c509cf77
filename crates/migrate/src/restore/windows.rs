//! Restores the windows of one rollup, for a period in which the restore point has no raw samples.
//!
//! The windows become an imported rollup (docs/design/rollups.md), because rollups that the
//! compactor has built must not overlap.

use varve_block::{BlockEntry, BlockSpec, BlockWriter, Provenance};
use varve_model::rollup::{Resolution, RollupNeeds};
use varve_model::{Error, TimeRange, TimeRanges};
use xxhash_rust::xxh3::xxh3_64;

use super::{Restored, Step, TenantRestore};
use crate::MigrateError;
use crate::error::Result;
use crate::stored_block::{RollupCursor, stored_times};

impl TenantRestore {
    /// Returns the whole windows of the selected period in which the restore point has only the windows of `block`.
    pub(super) fn rollup_period(&self, block: &BlockEntry) -> TimeRange {
        let horizon = self.contents().raw_horizon.unwrap_or(i64::MIN);
        let end =
            if block.is_derived_rollup() { block.range.end.min(horizon) } else { block.range.end };
        let selected = self.selected(TimeRange::new(block.range.start, end));
        if selected.is_empty() { selected } else { selected.whole(block.resolution) }
    }

    /// Commits the selected windows of `block` that the cluster lacks, as one block.
    pub(super) async fn restore_windows(
        &self,
        block: &BlockEntry,
        step: &Step,
        restored: &mut Restored,
    ) -> Result<()> {
        let (range, matchers) = (self.rollup_period(block), &self.selection.matchers);
        let resolution = Resolution::from_ms(block.resolution).unwrap_or_default();
        // A finer window has not been lost if a coarser one has replaced it.
        let mut stored = step.base.blocks(range).await?;
        stored.retain(|other| {
            let is_comparable = other.resolution == block.resolution
                || (other.resolution > block.resolution
                    && other.is_derived_rollup()
                    && block.is_derived_rollup());
            is_comparable
                && other.quarantine_reason.is_none()
                && other.matches_hashes(block.min_hash, block.max_hash)
        });
        let open = |other| {
            self.open_stored(&step.base, other).rollups(
                matchers.clone(),
                range,
                RollupNeeds::default(),
            )
        };
        let mut stored: Vec<RollupCursor> = stored.iter().map(open).collect();

        // The hash must be exact in every JSON parser.
        let source_hash =
            block.provenance.source_hash().unwrap_or_else(|| xxh3_64(&block.id.to_bytes()) >> 11);
        let spec = BlockSpec {
            range: block.range,
            resolution,
            lacks_moments: block.lacks_moments,
            provenance: Provenance::imported_rollup(self.id, source_hash),
            ..self.block_spec(step, block.range)
        };
        let dir = self.destination.scratch.create_dir()?;
        let (mut writer, mut span) = (BlockWriter::create(dir.path(), spec)?, None::<TimeRange>);
        let mut earlier =
            self.open_restored(block, step).rollups(matchers.clone(), range, RollupNeeds::ALL);
        while let Some(labels) = earlier.next_labels().await?.cloned() {
            let Some(encoded) = earlier.seek(&labels).await? else { break };
            let (mut rollup, stored) =
                (encoded.decode(range)?, stored_times(&mut stored, &labels).await?);
            let mut lost = rollup.windows.ranges.clone();
            lost.retain(|window| range.contains(window.end) && !stored.overlaps(*window));
            lost.retain(|window| {
                let limit = self.exceeded_limit(&labels, window.end, false);
                limit.inspect(|limit| restored.refuse(limit, *window)).is_none()
            });
            let Some((first, last)) = lost.first().zip(lost.last()) else { continue };
            span = Some(span.unwrap_or(*first).hull(*first).hull(*last));
            restored.windows += lost.len() as u64;
            if !self.dry_run {
                rollup.keep(&TimeRanges::from_iter(lost));
                writer.push_rollup(&labels, rollup, Vec::new())?;
            }
        }
        let Some(span) = span else { return Ok(()) };
        if !self.destination.supports_rollups {
            let text = "restoring rollups needs cluster format 5; upgrade all nodes and remove cluster.max_format";
            return Err(MigrateError::Tenant(Error::invalid(text)));
        }
        restored.times = restored.times.union(&span.into());
        if self.dry_run { Ok(()) } else { self.commit(writer).await }
    }
}
