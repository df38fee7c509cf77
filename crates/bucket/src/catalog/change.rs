//! Catalog changes and the outcome of committing them.

use serde::{Deserialize, Serialize};
use ulid::Ulid;
use varve_block::BlockEntry;
use varve_model::window_end;

use super::{ListedDeletion, Restore};

/// Identifies a *cut*: the samples of one partition and time window that an ingester ships to the
/// bucket together.
///
/// The catalog remembers the key of every committed cut of a tenant. If a new partition leader
/// commits the same cut again, the commit therefore has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CutKey {
    /// The ingest partition.
    pub partition: u32,
    /// End of the window that was cut, in milliseconds since the epoch.
    pub window_end: i64,
    /// Sequence number of the cut within the window.
    pub cut: u64,
}

impl CutKey {
    /// The partition number of the jobs of an import. No ingester uses it.
    pub const IMPORT_PARTITION: u32 = u32::MAX;

    /// Returns the cut that a block was shipped for, or `None` if the block was compacted.
    pub(crate) fn of(entry: &BlockEntry) -> Option<Self> {
        let window_end = window_end(entry.range.end);
        let cut = Self { partition: entry.partition, window_end, cut: entry.cut };
        (entry.level == 0 && entry.index > 0).then_some(cut)
    }
}

/// The reason for a catalog change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// An ingester adds newly uploaded blocks. The key identifies the shipment, so that it is
    /// committed only once.
    Ship(CutKey),
    /// Blocks are replaced by the result of compacting them.
    Merge,
    /// Rollups are added or replaced.
    Rollup,
    /// Blocks have exceeded the tenant's retention period.
    Retention,
    /// Blocks that retention has removed are listed again.
    Restore,
    /// Samples are deleted.
    Erase,
    /// Blocks are quarantined, or released from quarantine.
    #[serde(rename = "set_aside")]
    Quarantine,
    /// Blocks are imported from another system, or an import is undone.
    Import,
    /// The catalog is rebuilt from its blocks.
    Rebuild,
    /// Garbage collection creates a version without changes, so that a stalled commit based on an
    /// older version cannot succeed.
    Fence,
}

/// The key of a block in the catalog. The end of the block's time range determines the window that
/// holds the block's entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct BlockKey {
    /// The block ID.
    pub id: Ulid,
    /// End of the block's range, in milliseconds since the epoch.
    pub range_end: i64,
}

impl From<&BlockEntry> for BlockKey {
    fn from(entry: &BlockEntry) -> Self {
        Self { id: entry.id, range_end: entry.range.end }
    }
}

/// Blocks that were checked and contain no deleted samples.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CleanBlocks {
    /// The checked blocks.
    pub blocks: Vec<BlockKey>,
    /// The catalog version up to which deletions were checked, inclusive.
    pub version: u64,
}

/// An atomic change to a tenant's catalog.
#[derive(Clone, Debug)]
pub struct Change {
    /// Blocks to add. All their files, including `block.json`, must already be in the bucket.
    pub add: Vec<BlockEntry>,
    /// Blocks to remove. If the change also adds blocks, the commit fails unless every block to
    /// remove is still in the catalog. If the change adds no blocks, blocks that were already
    /// removed are skipped.
    pub remove: Vec<BlockKey>,
    /// Blocks that the change depends on but does not remove. The commit fails unless they are
    /// still in the catalog.
    pub required: Vec<BlockKey>,
    /// A block to quarantine, with its `quarantine_reason` and `missing_rollups`. The block stays
    /// listed, marked as unreadable. A block that was already removed is skipped. If the entry has
    /// `is_loss_acknowledged`, the change sets only that field, and only during a quarantine.
    pub quarantine: Option<BlockEntry>,
    /// A block to release from quarantine, and whether its samples count as newly added.
    pub release: Option<(BlockKey, bool)>,
    /// The new *raw horizon*, in milliseconds since the epoch. Raw samples up to this time have
    /// expired, so queries use only rollups (downsampled blocks) for that period.
    pub raw_horizon: Option<i64>,
    /// A deletion to add. Its version is set to the version that this change creates.
    pub delete: Option<ListedDeletion>,
    /// Blocks to mark as unaffected by deletions. Blocks that were already removed are skipped. The
    /// commit also drops each deletion up to `CleanBlocks::version` that no longer affects any
    /// block.
    pub clean: Option<CleanBlocks>,
    /// Set if the added blocks were listed before. See `Catalog::restore`.
    pub restore: Option<Restore>,
    /// The only version to which the change may be applied. The commit fails with
    /// `CatalogError::Changed` if the catalog has another version.
    pub base: Option<u64>,
    /// The reason for the change.
    pub cause: Cause,
}

impl Change {
    /// Creates a change that adds the blocks that an ingester uploaded for `cut`. Committing the
    /// same cut again has no effect.
    pub fn ship(cut: CutKey, add: Vec<BlockEntry>) -> Self {
        Self { add, ..Self::none(Cause::Ship(cut)) }
    }

    /// Creates a change that replaces the blocks in `remove` with the blocks in `add`.
    pub fn replace<'a>(
        cause: Cause,
        add: Vec<BlockEntry>,
        remove: impl IntoIterator<Item = &'a BlockEntry>,
    ) -> Self {
        Self { add, ..Self::remove(cause, remove) }
    }

    /// Creates a change that marks a block as unreadable. Callers should use `Catalog::quarantine`,
    /// which also records the quarantine in the block's directory so that it survives a catalog
    /// rebuild.
    pub(crate) fn quarantine(block: BlockEntry) -> Self {
        Self { quarantine: Some(block), ..Self::none(Cause::Quarantine) }
    }

    /// Creates a change that ends the quarantine of a block. See `Catalog::release`.
    pub(crate) fn release(block: &BlockEntry, is_new: bool) -> Self {
        Self { release: Some((block.into(), is_new)), ..Self::none(Cause::Quarantine) }
    }

    /// Creates a change that removes blocks.
    pub fn remove(cause: Cause, remove: impl IntoIterator<Item: Into<BlockKey>>) -> Self {
        Self { remove: remove.into_iter().map(Into::into).collect(), ..Self::none(cause) }
    }

    /// Creates a change that removes raw blocks whose retention period has ended. The caller must
    /// ensure that rollups (downsampled copies) of these blocks exist.
    ///
    /// The change also records that raw samples have expired up to `horizon`, in milliseconds since
    /// the epoch. Queries then use only rollups for times up to `horizon`.
    pub fn expire_raw<'a>(horizon: i64, remove: impl IntoIterator<Item = &'a BlockEntry>) -> Self {
        Self { raw_horizon: Some(horizon), ..Self::remove(Cause::Retention, remove) }
    }

    /// Creates a change that records a request to delete samples. See `Catalog::delete`.
    pub fn delete(deletion: ListedDeletion) -> Self {
        Self { delete: Some(deletion), ..Self::none(Cause::Erase) }
    }

    /// Creates a change that records that `blocks` were checked and contain no deleted samples. The
    /// check must have included every deletion up to and including catalog version `version`.
    pub fn clean<'a>(version: u64, blocks: impl IntoIterator<Item = &'a BlockEntry>) -> Self {
        let blocks = blocks.into_iter().map(Into::into).collect();
        Self { clean: Some(CleanBlocks { blocks, version }), ..Self::none(Cause::Erase) }
    }

    /// Adds a precondition to the change: the commit fails unless all of `blocks` are still in the
    /// catalog.
    ///
    /// Use this method if the change depends on blocks that it does not remove. For example, a new
    /// rollup depends on the raw blocks that it was built from, and removing expired raw blocks
    /// depends on their rollups.
    #[must_use]
    pub fn requiring<'a>(self, blocks: impl IntoIterator<Item = &'a BlockEntry>) -> Self {
        Self { required: blocks.into_iter().map(Into::into).collect(), ..self }
    }

    /// Adds a precondition to the change: the commit fails unless `version` is still the newest
    /// version. Use this method if any other change could invalidate this one.
    #[must_use]
    pub fn based_on(self, version: u64) -> Self {
        Self { base: Some(version), ..self }
    }

    fn none(cause: Cause) -> Self {
        let (add, remove, required, quarantine) = Default::default();
        let (release, restore, raw_horizon, delete, clean, base) = Default::default();
        Self {
            add,
            remove,
            required,
            quarantine,
            release,
            restore,
            raw_horizon,
            delete,
            clean,
            base,
            cause,
        }
    }
}

/// The outcome of a successful commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitOutcome {
    /// This commit applied the change.
    Applied {
        /// The first version that contains the change.
        version: u64,
    },
    /// The same cut or the same blocks had already been committed.
    AlreadyApplied {
        /// A version that contains the change, though not necessarily the first.
        version: u64,
    },
}

impl CommitOutcome {
    /// Returns a version that contains the change. The change is durable in that version.
    pub fn version(self) -> u64 {
        match self {
            Self::Applied { version } | Self::AlreadyApplied { version } => version,
        }
    }
}
