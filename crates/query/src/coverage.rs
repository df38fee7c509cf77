//! Coverage: how complete a query result is, which sources it was read from, and which catalog
//! version was used.
//!
//! Reads are strict: if a source fails, the request fails. A result is therefore complete, with two
//! exceptions: quarantined blocks, which cannot be read, and samples that were lost with a node's
//! disk. The query proceeds without them and returns a warning.
//!
//! Responses that list series or labels are streamed while they are read. Their coverage describes
//! the sources at the start of the read, and the stream is aborted if a source fails.

use std::collections::{BTreeMap, BTreeSet};
use std::num::{NonZeroU64, NonZeroUsize};

use serde::Serialize;
use varve_block::BlockEntry;
use varve_cluster::Loss;
use varve_model::TimeRange;
use varve_model::date::CivilTime;
use varve_model::rollup::Resolutions;

/// Maximum size of each list in the `X-Varve-Coverage` header, in bytes. Proxies limit the size of
/// response headers: nginx accepts 4 KiB by default.
const MAX_HEADER_LIST_BYTES: usize = 512;
/// Size of an escape sequence such as `\u00e9`, which replaces a non-ASCII UTF-16 unit.
const ESCAPE_BYTES: usize = 6;

/// The sources and the completeness of one query result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// The catalog version that was read, or 0 if the tenant has no blocks.
    pub catalog_version: u64,
    /// Whether the bucket was unavailable. If so, `catalog_version` is only the last known version.
    /// The result then includes all written samples, but ignores later imports and deletions.
    pub without_bucket: bool,
    /// Whether the object store is unsuitable, so that the catalog may have lost commits.
    pub unsuitable_bucket: bool,
    /// Number of blocks that were selected, including the blocks that filters then skipped.
    pub blocks: u64,
    /// The resolutions of the selected blocks.
    pub resolutions: Resolutions,
    /// Number of steps served from the results cache, if any.
    pub cached_steps: Option<u64>,
    /// Number of shards that were evaluated, or 0 if the query was not sharded.
    pub shards: u64,
    /// Number of times that the read was repeated with a newer catalog version, because a head had
    /// already dropped samples that the pinned version did not contain.
    pub repins: u64,
    /// The warning for each quarantined block that was skipped, by block ID.
    pub quarantined: BTreeMap<String, String>,
    /// The possible data losses that overlap the queried range.
    pub lost: BTreeSet<Loss>,
    /// Whether the catalog is older than the blocks that the ingesters have already released.
    pub rolled_back: bool,
    /// The federated clusters that are missing from the result, by the value of their cluster
    /// label.
    pub missing_clusters: Vec<String>,
    /// Whether a federated cluster reported that its own response is incomplete.
    pub incomplete_clusters: bool,
}

impl Coverage {
    /// Returns whether no data is known to be missing. Failed sources need no check, because they
    /// fail the whole read.
    pub fn is_complete(&self) -> bool {
        self.quarantined.is_empty()
            && self.lost.is_empty()
            && !self.rolled_back
            && self.missing_clusters.is_empty()
            && !self.incomplete_clusters
    }

    /// Records that a block was skipped because it is quarantined for `reason`.
    pub(crate) fn add_quarantined(&mut self, block: &BlockEntry, reason: &str) {
        let (id, from, to) = (block.id, utc(block.min_time), utc(block.max_time));
        let warning =
            format!("samples from {from} to {to} are missing: block {id} is quarantined: {reason}");
        self.quarantined.insert(id.to_string(), warning);
    }

    /// Records a possible data loss if it overlaps `range`.
    pub(crate) fn add_loss(&mut self, loss: &Loss, range: TimeRange) {
        if loss.from_ms <= range.end && loss.to_ms > range.start {
            // The partitions would not fit into the header.
            self.lost.insert(Loss { partitions: None, ..loss.clone() });
        }
    }

    /// Merges `other` into this coverage. Used for queries that span several tenants or clusters.
    pub fn add(&mut self, other: Self) {
        self.catalog_version = self.catalog_version.max(other.catalog_version);
        self.without_bucket |= other.without_bucket;
        self.unsuitable_bucket |= other.unsuitable_bucket;
        self.rolled_back |= other.rolled_back;
        self.blocks += other.blocks;
        self.resolutions = self.resolutions.union(other.resolutions);
        self.repins += other.repins;
        self.shards += other.shards;
        self.cached_steps =
            self.cached_steps.into_iter().chain(other.cached_steps).reduce(u64::saturating_add);
        self.quarantined.extend(other.quarantined);
        self.lost.extend(other.lost);
    }

    /// Returns the warnings to include in the response.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let without_bucket = self.without_bucket.then(|| {
            format!(
                "the bucket cannot be reached: imports and deletions after catalog version {} \
                 are not reflected in this result",
                self.catalog_version
            )
        });
        let unsuitable_bucket = self.unsuitable_bucket.then(|| {
            "the bucket is unsuitable for Varve: recent changes to the catalog, such as imports and \
             deletions, may be missing from this result"
                .to_owned()
        });
        let rolled_back = self.rolled_back.then(|| {
            "recent samples may be missing: the catalog in the bucket has been rolled back"
                .to_owned()
        });
        self.quarantined
            .values()
            .cloned()
            .chain(self.lost.iter().map(Loss::to_string))
            .chain(without_bucket)
            .chain(unsuitable_bucket)
            .chain(rolled_back)
    }

    /// Returns the coverage as one line of JSON for the `X-Varve-Coverage` header. The result is
    /// shorter than 1.5 KiB, even after non-ASCII characters are escaped.
    pub fn to_json(&self) -> String {
        let (lost, more_lost) = truncated(&self.lost);
        let (missing_clusters, more_missing_clusters) = truncated(&self.missing_clusters);
        let header = Header {
            complete: self.is_complete(),
            catalog_version: self.catalog_version,
            without_bucket: self.without_bucket,
            blocks: self.blocks,
            resolutions: self.resolutions.iter().map(|r| r.to_string()).collect(),
            cached_steps: self.cached_steps,
            shards: NonZeroU64::new(self.shards),
            repins: self.repins,
            quarantined_blocks: self.quarantined.len(),
            lost,
            more_lost,
            rolled_back: self.rolled_back,
            missing_clusters,
            more_missing_clusters,
            incomplete_clusters: self.incomplete_clusters,
        };
        serde_json::to_string(&header).unwrap_or_default()
    }
}

/// The JSON form of a [`Coverage`]. Each `more_` field counts the entries that its list omits.
#[derive(Serialize)]
struct Header<'a> {
    complete: bool,
    catalog_version: u64,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    without_bucket: bool,
    blocks: u64,
    resolutions: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cached_steps: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    shards: Option<NonZeroU64>,
    repins: u64,
    quarantined_blocks: usize,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lost: Vec<&'a Loss>,
    #[serde(skip_serializing_if = "Option::is_none")]
    more_lost: Option<NonZeroUsize>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    rolled_back: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    missing_clusters: Vec<&'a String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    more_missing_clusters: Option<NonZeroUsize>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    incomplete_clusters: bool,
}

/// Returns the leading entries that fit into the header, and the number of other entries.
fn truncated<T: Serialize>(all: impl IntoIterator<Item = T>) -> (Vec<T>, Option<NonZeroUsize>) {
    let (mut listed, mut more, mut bytes) = (Vec::new(), 0, 0);
    let escaped = |c: char| if c.is_ascii() { 1 } else { ESCAPE_BYTES * c.len_utf16() };
    for entry in all {
        let json = serde_json::to_string(&entry).unwrap_or_default();
        bytes += json.chars().map(escaped).sum::<usize>() + ",".len();
        match bytes <= MAX_HEADER_LIST_BYTES {
            true => listed.push(entry),
            false => more += 1,
        }
    }
    (listed, NonZeroUsize::new(more))
}

/// Formats a time in milliseconds since the epoch as a UTC timestamp.
fn utc(ms: i64) -> String {
    format!("{}Z", CivilTime::from_unix(ms.div_euclid(1000)))
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn result_that_reads_nothing_is_complete() {
        assert!(Coverage::default().to_json().starts_with("{\"complete\":true,"));
    }

    #[test]
    fn header_is_bounded_and_counts_omitted_entries() {
        for name in ["a".to_owned(), "ü".repeat(40), "x".repeat(5000)] {
            let loss = |node| Loss {
                node,
                name: name.clone(),
                from_ms: i64::MIN,
                to_ms: i64::MAX,
                partitions: None,
            };
            let coverage = Coverage {
                catalog_version: u64::MAX,
                without_bucket: true,
                blocks: u64::MAX,
                cached_steps: Some(u64::MAX),
                shards: u64::MAX,
                repins: u64::MAX,
                quarantined: (0..1000).map(|i| (i.to_string(), name.clone())).collect(),
                lost: (0..1000).map(loss).collect(),
                rolled_back: true,
                missing_clusters: (0..1000).map(|i| format!("{name}{i}")).collect(),
                incomplete_clusters: true,
                ..Coverage::default()
            };
            let json = coverage.to_json().replace('ü', "\\u00fc");
            assert!(json.len() < 1536, "{json}");
            let header: Value = serde_json::from_str(&json).expect("valid JSON");
            assert_eq!(header["complete"], false);
            for list in ["lost", "missing_clusters"] {
                let listed = header[list].as_array().map_or(0, Vec::len);
                assert_eq!(header[format!("more_{list}")], 1000 - listed, "{json}");
            }
        }
    }
}
