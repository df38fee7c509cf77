//! Enforces that derived rollups of the same resolution never overlap. A reader could not determine
//! which of two overlapping rollups is more complete.

use varve_block::BlockEntry;

use super::Change;
use super::apply::Draft;
use super::error::{CatalogError, Result};

impl Draft {
    /// Rejects an added rollup that covers the same series and time as an existing rollup, unless
    /// the change replaces that rollup. Such an overlap occurs if another compactor committed
    /// first, or if an earlier change of the same batch adds the other rollup.
    pub(super) async fn check_rollup_overlap(&self, change: &Change) -> Result<()> {
        for new in change.add.iter().filter(|entry| entry.is_derived_rollup()) {
            let listed = self.base().blocks(new.range).await?;
            let overlapping = listed.iter().chain(self.added_blocks()).find(|other| {
                rollups_overlap(new, other)
                    && !change.remove.iter().any(|removed| removed.id == other.id)
            });
            if let Some(other) = overlapping {
                return Err(CatalogError::Overlap { id: new.id, other: other.id });
            }
        }
        Ok(())
    }
}

/// Returns whether two blocks are derived rollups of one resolution with common series and times.
pub(super) fn rollups_overlap(one: &BlockEntry, other: &BlockEntry) -> bool {
    one.is_derived_rollup()
        && other.is_derived_rollup()
        && one.resolution == other.resolution
        && one.range.overlaps(&other.range)
        && one.matches_hashes(other.min_hash, other.max_hash)
}
