//! The parameters of a block writer.

use ulid::Ulid;
use varve_model::rollup::Resolution;
use varve_model::{TenantId, TimeRange};

use crate::Provenance;

/// The properties of a block that are known before any series is written. The fields have the same
/// meaning as in [`crate::BlockMeta`].
#[derive(Clone, Debug)]
pub struct BlockSpec {
    /// The block ID.
    pub id: Ulid,
    /// The tenant that owns the block.
    pub tenant: TenantId,
    /// The time range (start, end]. Samples outside it are rejected.
    pub range: TimeRange,
    /// Lowest series hash that the block may hold.
    pub min_hash: u64,
    /// Highest series hash that the block may hold (inclusive).
    pub max_hash: u64,
    /// The compaction level: 0 for blocks shipped by an ingester, otherwise one more than the
    /// highest level among the sources.
    pub level: u32,
    /// The resolution: raw, or the window length of a rollup.
    pub resolution: Resolution,
    /// Whether to omit the second moments from a one-hour rollup, because a source lacks them.
    pub lacks_moments: bool,
    /// The catalog version that the block is built from. For a block of new samples, this is the
    /// latest version.
    ///
    /// Each deletion up to this version has already been applied, or is older than the samples.
    pub source_version: u64,
    /// The catalog version up to which deletions have been applied. The value is 0 unless this
    /// version is later than `source_version`.
    pub clean_version: u64,
    /// The IDs of all blocks that are compacted into this one, directly or indirectly.
    pub sources: Vec<Ulid>,
    /// The Raft term of the log entry that selected this block's samples for shipping (the *cut*).
    /// It is 0 for compacted blocks.
    pub term: u64,
    /// The Raft log index of the entry that selected this block's samples for shipping (the *cut*).
    /// It is 0 for compacted blocks.
    pub index: u64,
    /// The ingest partition that produces the block.
    pub partition: u32,
    /// The ID of the *cut*, the set of samples that an ingester ships as this block. The ID is
    /// unique within the partition. Compacted blocks have 0, and imported blocks have a hash of
    /// their source block IDs.
    pub cut: u64,
    /// The current time in milliseconds since the epoch.
    pub created_ms: i64,
    /// The imports whose samples the block contains.
    pub provenance: Provenance,
}

impl BlockSpec {
    /// Creates the spec of a raw level-0 block that covers all series hashes. It has no sources,
    /// and its other fields are 0.
    pub fn new(id: Ulid, tenant: TenantId, range: TimeRange) -> Self {
        let (min_hash, max_hash) = (0, u64::MAX);
        let (level, resolution, sources) = (0, Resolution::Raw, Vec::new());
        let (source_version, clean_version, term, index, partition, cut, created_ms) =
            (0, 0, 0, 0, 0, 0, 0);
        Self {
            id,
            tenant,
            range,
            min_hash,
            max_hash,
            level,
            resolution,
            lacks_moments: false,
            source_version,
            clean_version,
            sources,
            term,
            index,
            partition,
            cut,
            created_ms,
            provenance: Provenance::default(),
        }
    }

    /// Returns whether the block is a week block. See [`crate::BlockEntry::is_raw_week`].
    pub(super) fn is_raw_week(&self) -> bool {
        self.resolution == Resolution::Raw && self.range.is_week()
    }
}

/// Page and row group sizes. The defaults suit blocks of any size. Tests use small values to
/// exercise the boundaries.
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    /// The maximum number of rows in a row group.
    ///
    /// Larger row groups save space, because each group repeats the label dictionaries. In a block
    /// with 1 million series, each series takes 123 bytes with 5,000 rows per group, 9 bytes with
    /// 100,000 rows and 4 bytes with 1 million rows.
    pub row_group_rows: usize,
    /// The maximum number of rows in a page.
    pub page_rows: usize,
    /// The page size limit in bytes.
    pub page_bytes: usize,
    /// The size limit of a label column's dictionary in bytes. Once the limit is reached, the
    /// remaining values in the row group use plain encoding.
    pub dictionary_bytes: usize,
    /// The minimum number of series that a block needs in order to get a `labels.parquet` file. For
    /// smaller blocks, listing label names and values from `series.parquet` is just as fast.
    pub min_series_for_labels_file: u64,
}

impl Default for Layout {
    fn default() -> Self {
        Self {
            row_group_rows: 1 << 18,
            page_rows: 8 << 10,
            page_bytes: 128 << 10,
            dictionary_bytes: 64 << 20,
            min_series_for_labels_file: 1 << 10,
        }
    }
}
