//! Compares the catalog that a restore would install with the catalog that it would replace.

use std::collections::HashSet;

use ulid::Ulid;
use varve_block::BlockEntry;
use varve_bucket::CutKey;
use varve_bucket::catalog::{CatalogContents, ListedDeletion};
use varve_model::{TimeRange, TimeRanges};

/// The effect of a restore on the samples of one tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Difference {
    /// The periods in which the restore brings samples back.
    pub gained: TimeRanges,
    /// The periods in which the bucket has newer samples, which the restore discards.
    pub lost: TimeRanges,
    /// The periods in which the bucket has any samples.
    pub(crate) stored: TimeRanges,
}

impl Difference {
    /// Compares `restored` with the intact blocks of the bucket. The restore undoes `undone`.
    pub(crate) fn new(
        restored: &CatalogContents,
        stored: &CatalogContents,
        undone: &[ListedDeletion],
    ) -> Self {
        let kept: HashSet<&Ulid> = stored.blocks.iter().flat_map(with_sources).collect();
        let period = |block: &BlockEntry| restored.needed_period(block);
        let all: TimeRanges = restored.blocks.iter().map(period).collect();
        let absent: TimeRanges =
            restored.blocks.iter().filter(|block| !kept.contains(&block.id)).map(period).collect();
        let deleted: TimeRanges = undone.iter().map(|listed| listed.deletion.range).collect();
        Self {
            gained: absent.union(&deleted.intersection(&all)),
            lost: newer_periods(restored, stored),
            stored: stored.blocks.iter().map(|block| stored.needed_period(block)).collect(),
        }
    }
}

/// Returns the periods in which `stored` has samples that were added after `restored`.
fn newer_periods(restored: &CatalogContents, stored: &CatalogContents) -> TimeRanges {
    let imports: HashSet<&Ulid> =
        restored.blocks.iter().flat_map(|block| block.provenance.imports()).collect();
    let (imported, shipped): (Vec<&CutKey>, Vec<_>) = stored
        .cuts
        .difference(&restored.cuts)
        .partition(|cut| cut.partition == CutKey::IMPORT_PARTITION);
    let shipped: TimeRanges = shipped.iter().map(|cut| TimeRange::window(cut.window_end)).collect();
    let lineage: HashSet<&Ulid> = restored.blocks.iter().flat_map(with_sources).collect();
    // Compaction and deletions also create blocks, but add neither a cut nor an import. Versions
    // show little, because the bucket may have had another history than the restored catalog.
    let new_periods = |block: &BlockEntry| {
        let period = TimeRanges::from(stored.needed_period(block));
        let is_unrelated =
            !block.is_derived_rollup() && !with_sources(block).any(|id| lineage.contains(id));
        let has_new_jobs = !imported.is_empty() && block.data_version > restored.version;
        let has_import =
            block.provenance.imports().iter().any(|id| has_new_jobs || !imports.contains(id));
        if is_unrelated || has_import { period } else { period.intersection(&shipped) }
    };
    let others = stored.blocks.iter().filter(|block| !lineage.contains(&block.id));
    others.flat_map(|block| new_periods(block).as_slice().to_vec()).collect()
}

/// Returns the IDs of `block` and of all blocks that were compacted into it.
pub(crate) fn with_sources(block: &BlockEntry) -> impl Iterator<Item = &Ulid> {
    block.sources.iter().chain([&block.id])
}
