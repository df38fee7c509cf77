//! Enforces that derived rollups of the same resolution never overlap. A reader could not determine
//! which of two overlapping rollups is more complete.

use super::Change;
use super::apply::Draft;
use super::error::{CatalogError, Result};

impl Draft {
    /// Rejects an added rollup that covers the same series and time as an existing rollup, unless
    /// the change replaces that rollup. Such an overlap occurs if another compactor committed
    /// first.
    pub(super) async fn check_rollup_overlap(&self, change: &Change) -> Result<()> {
        for new in change.add.iter().filter(|entry| entry.is_derived_rollup()) {
            let listed = self.base().blocks(new.range).await?;
            let overlapping = listed.iter().find(|other| {
                other.is_derived_rollup()
                    && other.resolution == new.resolution
                    && other.matches_hashes(new.min_hash, new.max_hash)
                    && !change.remove.iter().any(|removed| removed.id == other.id)
            });
            if let Some(other) = overlapping {
                return Err(CatalogError::Overlap { id: new.id, other: other.id });
            }
        }
        Ok(())
    }
}
