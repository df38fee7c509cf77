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

use serde::{Serialize, Serializer};
use varve_block::BlockEntry;
use varve_cluster::Loss;
use varve_model::TimeRange;
use varve_model::date::CivilTime;
use varve_model::rollup::Resolutions;

/// The sources and the completeness of one query result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Coverage {
    /// Whether all required sources responded and no data is missing.
    pub complete: bool,
    /// The catalog version that was read, or 0 if the tenant has no blocks.
    pub catalog_version: u64,
    /// Whether the bucket was unavailable. If so, `catalog_version` is only the last known version.
    /// The result then includes all written samples, but ignores later imports and deletions.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub without_bucket: bool,
    /// The ingest partitions that the result covers, including partitions outside the tenant's reach.
    pub partitions: BTreeSet<u32>,
    /// Number of blocks that were read.
    pub blocks: u64,
    /// The resolutions of the blocks that were read.
    #[serde(serialize_with = "names")]
    pub resolutions: Resolutions,
    /// Number of steps served from the results cache, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cached_steps: Option<u64>,
    /// Number of times that the read was repeated with a newer catalog version, because a head had
    /// already dropped samples that the pinned version did not contain.
    pub repins: u64,
    /// The warning for each quarantined block that was skipped, by block ID. Serialized as the
    /// number of blocks.
    #[serde(rename = "quarantined_blocks", serialize_with = "count")]
    pub quarantined: BTreeMap<String, String>,
    /// The possible data losses that overlap the queried range.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub lost: BTreeSet<Loss>,
    /// Whether the catalog is older than the blocks that the ingesters have already released.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rolled_back: bool,
    /// The federated clusters that are missing from the result, by the value of their cluster
    /// label.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing_clusters: Vec<String>,
}

fn count<S: Serializer>(of: &BTreeMap<String, String>, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_u64(of.len() as u64)
}

fn names<S: Serializer>(of: &Resolutions, to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(of.iter().map(|resolution| resolution.to_string()))
}

impl Coverage {
    /// Sets `complete` unless data is known to be missing. Failed sources need no check, because
    /// they fail the whole read.
    pub(crate) fn update_complete(&mut self) {
        self.complete = self.quarantined.is_empty() && self.lost.is_empty() && !self.rolled_back;
    }

    /// Records that a block was skipped because it is quarantined for `reason`.
    pub(crate) fn add_quarantined(&mut self, block: &BlockEntry, reason: &str) {
        let (id, from, to) = (block.id, utc(block.min_time), utc(block.max_time));
        let warning =
            format!("samples from {from} to {to} are missing: block {id} is quarantined: {reason}");
        self.quarantined.insert(id.to_string(), warning);
        self.complete = false;
    }

    /// Records a possible data loss if it overlaps `range`.
    pub(crate) fn add_loss(&mut self, loss: &Loss, range: TimeRange) {
        if loss.from_ms <= range.end && loss.to_ms > range.start {
            self.lost.insert(loss.clone());
            self.complete = false;
        }
    }

    /// Merges `other` into this coverage. Used for queries that span several tenants.
    pub fn add(&mut self, other: Self) {
        self.complete &= other.complete;
        self.catalog_version = self.catalog_version.max(other.catalog_version);
        self.without_bucket |= other.without_bucket;
        self.rolled_back |= other.rolled_back;
        self.partitions.extend(other.partitions);
        self.blocks += other.blocks;
        self.resolutions = self.resolutions.union(other.resolutions);
        self.repins += other.repins;
        self.quarantined.extend(other.quarantined);
        self.lost.extend(other.lost);
    }

    /// Records the federated clusters that are missing from the result.
    pub fn set_missing_clusters(&mut self, clusters: Vec<String>) {
        self.complete &= clusters.is_empty();
        self.missing_clusters = clusters;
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
        let rolled_back = self.rolled_back.then(|| {
            "recent samples may be missing: the catalog in the bucket has been rolled back"
                .to_owned()
        });
        self.quarantined
            .values()
            .cloned()
            .chain(self.lost.iter().map(Loss::to_string))
            .chain(without_bucket)
            .chain(rolled_back)
    }

    /// Returns the coverage as one line of JSON.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }
}

/// Formats a time in milliseconds since the epoch as a UTC timestamp.
fn utc(ms: i64) -> String {
    format!("{}Z", CivilTime::from_unix(ms.div_euclid(1000)))
}
