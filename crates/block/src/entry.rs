//! The catalog entry of a block. A query uses the entry to skip an irrelevant block without reading
//! it, and to locate the file footers of a relevant block.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use ulid::Ulid;
use varve_model::{Deletion, HashRange, METRIC_NAME, Matcher, TimeRange};

use crate::schema::{EXEMPLARS, METADATA};
use crate::{BlockMeta, Digests, LabelFilter, Provenance};

/// The size and footer location of one file of a block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileEntry {
    /// Size in bytes.
    pub size: u64,
    /// The length of the page indexes and footer in bytes. See [`crate::FileMeta::footer_len`].
    pub footer_len: u64,
    /// The CRC-32C of the last `footer_len` bytes.
    pub footer_crc32c: u32,
}

/// The catalog's record of one block. Fields that also exist in `BlockMeta` have the same meaning.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockEntry {
    /// The block format version.
    pub version: u32,
    /// The block ID, which is also the name of its directory.
    #[serde(with = "crate::json::ulid")]
    pub id: Ulid,
    /// The time range (start, end] that contains all samples.
    #[serde(with = "crate::json::range")]
    pub range: TimeRange,
    /// The timestamp of the first sample, in milliseconds since the epoch.
    pub min_time: i64,
    /// The timestamp of the last sample, in milliseconds since the epoch.
    pub max_time: i64,
    /// Lowest series hash that the block may hold.
    pub min_hash: u64,
    /// Highest series hash that the block may hold (inclusive).
    pub max_hash: u64,
    /// The compaction level, which is 0 for blocks shipped by an ingester.
    pub level: u32,
    /// The rollup window length in milliseconds, or 0 for raw samples.
    pub resolution: i64,
    /// Whether this one-hour rollup omits the second moments. See [`BlockMeta::lacks_moments`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_moments: bool,
    /// The IDs of all blocks that were compacted into this one, directly or indirectly.
    #[serde(with = "crate::json::ulids", default)]
    pub sources: Vec<Ulid>,
    /// The Raft term of the log entry that selected this block's samples for shipping (the *cut*).
    /// It is 0 for compacted blocks.
    pub term: u64,
    /// The Raft log index of the entry that selected this block's samples for shipping (the *cut*).
    /// It is 0 for compacted blocks.
    pub index: u64,
    /// The ingest partition that produced the block.
    pub partition: u32,
    /// The ID of the *cut*, the set of samples that an ingester shipped as this block. The ID is
    /// unique within the partition. Compacted blocks have 0, and imported blocks have a hash of
    /// their source block IDs.
    pub cut: u64,
    /// The creation time in milliseconds since the epoch.
    pub created_ms: i64,
    /// The number of series.
    pub series: u64,
    /// The total number of float and histogram samples.
    pub samples: u64,
    /// The smallest metric name in byte order. It is empty if any series has no name.
    pub min_name: String,
    /// The largest metric name in byte order.
    pub max_name: String,
    /// Digests that identify blocks with the same series or labels. A request to a store-gateway
    /// omits them unless it needs them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digests: Option<Digests>,
    /// The filter of the block's label names and values. `None` for blocks with too many label
    /// names.
    #[serde(
        default,
        deserialize_with = "crate::filter::deserialize",
        skip_serializing_if = "Option::is_none"
    )]
    pub filter: Option<LabelFilter>,
    /// The catalog version in which the newest data in this block was first committed. The catalog
    /// sets this field. 0 means that the data was committed before any rollup was built.
    #[serde(rename = "born")]
    pub data_version: u64,
    /// The reason why the block is unreadable, if it is quarantined. Compaction jobs ignore a
    /// quarantined block, and queries that need it are incomplete.
    #[serde(default, rename = "set_aside", skip_serializing_if = "Option::is_none")]
    pub quarantine_reason: Option<String>,
    /// Whether an operator has accepted the loss of this quarantined block. Queries then skip it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_loss_acknowledged: bool,
    /// The window lengths of the rollups that lacked this raw block's samples when the block was
    /// quarantined, in milliseconds. Later rollups cannot include these samples either.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_rollups: Vec<i64>,
    /// The catalog version that the block was built from. For a block of new samples, this is the
    /// latest version at the time of writing.
    ///
    /// Deletions up to this version do not affect the block. For a rollup, the value also
    /// determines which raw blocks are included: every raw block in the rollup's time and hash
    /// ranges whose `data_version` is at most this version.
    #[serde(default, rename = "seen", skip_serializing_if = "is_zero")]
    pub source_version: u64,
    /// The catalog version up to which every deletion was either applied to the block or matches
    /// nothing in it.
    ///
    /// The value is 0 unless this version is later than `source_version`.
    #[serde(default, rename = "clean", skip_serializing_if = "is_zero")]
    pub clean_version: u64,
    /// The imports whose samples the block contains.
    #[serde(default, skip_serializing_if = "Provenance::is_empty")]
    pub provenance: Provenance,
    /// The block's files by name, excluding `block.json`.
    pub files: BTreeMap<String, FileEntry>,
}

impl BlockEntry {
    /// Returns whether the block is quarantined, and no operator has accepted its loss.
    pub fn is_unacknowledged_loss(&self) -> bool {
        self.quarantine_reason.is_some() && !self.is_loss_acknowledged
    }

    /// Creates the entry for the block that `meta` describes.
    pub fn new(meta: &BlockMeta) -> Self {
        let entry = |f: &crate::FileMeta| FileEntry {
            size: f.size,
            footer_len: f.footer_len,
            footer_crc32c: f.footer_crc32c,
        };
        Self {
            version: meta.version,
            id: meta.id,
            range: meta.range,
            min_time: meta.min_time,
            max_time: meta.max_time,
            min_hash: meta.min_hash,
            max_hash: meta.max_hash,
            level: meta.level,
            resolution: meta.resolution,
            lacks_moments: meta.lacks_moments,
            sources: meta.sources.clone(),
            term: meta.term,
            index: meta.index,
            partition: meta.partition,
            cut: meta.cut,
            created_ms: meta.created_ms,
            series: meta.counts.series,
            samples: meta.counts.samples,
            min_name: meta.min_name.clone(),
            max_name: meta.max_name.clone(),
            digests: meta.digests.clone(),
            filter: meta.filter.clone(),
            data_version: meta.data_version,
            quarantine_reason: None,
            is_loss_acknowledged: false,
            missing_rollups: Vec::new(),
            source_version: meta.source_version,
            clean_version: meta.clean_version,
            provenance: meta.provenance.clone(),
            files: meta.files.iter().map(|(name, f)| (name.clone(), entry(f))).collect(),
        }
    }

    /// Returns the total size of all files in bytes, excluding `block.json`.
    pub fn size(&self) -> u64 {
        self.files.values().map(|f| f.size).sum()
    }

    /// Returns whether this is a *week block*: a raw block whose range is one aligned week. Only
    /// these blocks have raw rows that cover a day instead of two hours.
    pub fn is_raw_week(&self) -> bool {
        self.resolution == 0 && self.range.is_week()
    }

    /// Returns whether this is an *imported rollup*: downsampled data of another system, which no
    /// raw block can replace. Imported rollups may overlap any other block
    /// (docs/design/rollups.md).
    pub fn is_imported_rollup(&self) -> bool {
        self.provenance.source_hash().is_some()
    }

    /// Returns whether this is a rollup that the compactor has built from raw blocks.
    pub fn is_derived_rollup(&self) -> bool {
        self.resolution != 0 && !self.is_imported_rollup()
    }

    /// Returns whether this block is a week block, or is compacted and holds at least a quarter of
    /// the data in its time and hash ranges.
    ///
    /// The block's size is compared with the total size of the raw `blocks` that overlap it. For
    /// example, the result is `true` for a full day that was compacted again to add late samples.
    /// It is `false` for a small block that holds only the late samples.
    pub fn has_significant_share<'a>(&self, blocks: impl Iterator<Item = &'a Self>) -> bool {
        let overlapping = blocks.filter(|other| {
            other.range.overlaps(&self.range) && other.matches_hashes(self.min_hash, self.max_hash)
        });
        let is_large = || overlapping.map(Self::size).sum::<u64>() <= self.size().saturating_mul(4);
        self.is_raw_week() || (self.level > 0 && is_large())
    }

    /// Returns whether the block has exemplars.
    pub fn has_exemplars(&self) -> bool {
        self.files.contains_key(EXEMPLARS)
    }

    /// Returns a value that is equal for blocks with identical metric metadata, or `None` if the
    /// block has no metadata. It consists of the size of the metadata file and the checksum of its
    /// footer, which in turn holds the checksums of all pages.
    pub fn metadata_fingerprint(&self) -> Option<(u64, u32)> {
        self.files.get(METADATA).map(|file| (file.size, file.footer_crc32c))
    }

    /// Returns the time range from the first to the last sample.
    pub fn span(&self) -> TimeRange {
        TimeRange::between(self.min_time, self.max_time)
    }

    /// Returns whether the block may have samples in `range`.
    pub fn overlaps(&self, range: &TimeRange) -> bool {
        range.start < self.max_time && self.min_time <= range.end
    }

    /// Returns whether any metric name in the block may satisfy the matchers on `__name__`.
    pub fn matches_names(&self, matchers: &[Matcher]) -> bool {
        let matchers = matchers.iter().take(varve_model::MAX_PRUNING_MATCHERS);
        matchers.filter(|m| m.name() == METRIC_NAME).all(|m| {
            if self.min_name == self.max_name {
                return m.may_match(&self.min_name);
            }
            m.may_match_between(Some(self.min_name.as_bytes()), Some(self.max_name.as_bytes()))
        })
    }

    /// Returns whether `deletion` may apply to samples in this block. A result of `false`
    /// guarantees that the block is unaffected.
    pub fn may_be_affected_by(&self, deletion: &Deletion) -> bool {
        let may_match = |matchers: &Vec<Matcher>| self.may_match(matchers, &deletion.range);
        self.source_version.max(self.clean_version) < deletion.version
            && deletion.selectors.iter().any(may_match)
    }

    /// Returns whether the block's hash range overlaps `min..=max`.
    pub fn matches_hashes(&self, min: u64, max: u64) -> bool {
        self.min_hash <= max && min <= self.max_hash
    }

    /// Returns the fraction of the block's hash range that is in `range`, from 0 to 1.
    pub fn share_in(&self, range: HashRange) -> f64 {
        self.share_between(range.first(), range.last())
    }

    /// Returns the fraction of the block's hash range that is in `min..=max`, from 0 to 1.
    pub fn share_between(&self, min: u64, max: u64) -> f64 {
        let common = self.max_hash.min(max).checked_sub(self.min_hash.max(min));
        let all = self.max_hash.saturating_sub(self.min_hash) as f64 + 1.0;
        common.map_or(0.0, |common| (common as f64 + 1.0) / all)
    }

    /// Returns whether the block may have series that satisfy `matchers` with samples in `range`.
    pub fn may_match(&self, matchers: &[Matcher], range: &TimeRange) -> bool {
        self.overlaps(range) && self.matches_names(matchers)
    }
}

/// Returns whether a field is 0 and can be omitted from the JSON.
pub(crate) fn is_zero(n: &u64) -> bool {
    *n == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(names: (&str, &str)) -> BlockEntry {
        BlockEntry {
            version: 4,
            id: Ulid::nil(),
            range: TimeRange::new(0, 100),
            min_time: 10,
            max_time: 90,
            min_hash: 100,
            max_hash: 199,
            level: 0,
            resolution: 0,
            lacks_moments: false,
            sources: Vec::new(),
            term: 0,
            index: 0,
            partition: 0,
            cut: 0,
            created_ms: 0,
            series: 1,
            samples: 1,
            min_name: names.0.to_owned(),
            max_name: names.1.to_owned(),
            digests: None,
            filter: None,
            data_version: 0,
            quarantine_reason: None,
            is_loss_acknowledged: false,
            missing_rollups: Vec::new(),
            source_version: 0,
            clean_version: 0,
            provenance: Provenance::default(),
            files: BTreeMap::new(),
        }
    }

    #[test]
    fn blocks_are_pruned_by_metric_name_bounds() {
        let check = |names, op, value: &str, expected| {
            let matcher = Matcher::new(op, METRIC_NAME, value).expect("valid pattern");
            assert_eq!(entry(names).matches_names(&[matcher]), expected, "{names:?} {value}");
        };
        use varve_model::MatchOp::{Equal, NotEqual, Regex};
        check(("b", "d"), Equal, "a", false);
        check(("b", "d"), Equal, "b", true);
        check(("b", "d"), Equal, "e", false);
        check(("b", "d"), Equal, "", false);
        check(("", "d"), Equal, "", true);
        check(("b", "d"), Regex, "a|e", false);
        check(("b", "d"), Regex, "a|c", true);
        check(("b", "d"), Regex, "x.*", true);
        check(("b", "b"), Regex, "x.*", false);
        check(("b", "b"), NotEqual, "b", false);
        check(("b", "d"), NotEqual, "b", true);
    }

    #[test]
    fn deletion_affects_only_matching_blocks_that_predate_it() {
        let name = |name: &str| vec![Matcher::equal(METRIC_NAME, name)];
        let check =
            |(source_version, clean_version), selectors: Vec<Vec<Matcher>>, range, expected| {
                let deletion = Deletion { version: 7, selectors, range };
                let entry = BlockEntry { source_version, clean_version, ..entry(("b", "d")) };
                assert_eq!(
                    entry.may_be_affected_by(&deletion),
                    expected,
                    "{source_version} {clean_version} {deletion:?}"
                );
            };
        let all = TimeRange::ALL;
        check((6, 0), vec![name("c")], all, true);
        check((0, 6), vec![name("e"), name("c")], all, true);
        check((7, 0), vec![name("c")], all, false);
        check((0, 7), vec![name("c")], all, false);
        check((0, 0), vec![name("e")], all, false);
        check((0, 0), vec![name("c")], TimeRange::new(90, 100), false);
    }

    #[test]
    fn entries_are_pruned_by_time_and_hash_range() {
        let e = entry(("a", "a"));
        let times = [(0, 9, false), (0, 10, true), (89, 200, true), (90, 200, false)];
        for (start, end, expected) in times {
            assert_eq!(e.overlaps(&TimeRange::new(start, end)), expected, "({start}, {end}]");
        }
        let hashes = [(0, 99, false), (0, 100, true), (199, 300, true), (200, 300, false)];
        for (min, max, expected) in hashes {
            assert_eq!(e.matches_hashes(min, max), expected, "{min}..={max}");
        }
    }
}
