//! Coverage: how complete a query result is, which sources it was read from, and which catalog
//! version was used.
//!
//! If a source fails, the read fails, unless its session [tolerates](crate::Tolerance) the failure.
//! The [`Omissions`] list such failures, quarantined blocks and samples that were lost with a node's
//! disk. The querier fails a request with omissions, unless it allows a partial result.
//!
//! Responses that list series or labels are streamed while they are read. Their coverage describes
//! the sources at the start of the read, and the stream is aborted if a source fails.

use std::collections::BTreeSet;
use std::num::{NonZeroU64, NonZeroUsize};

use serde::Serialize;
use varve_block::BlockEntry;
use varve_cluster::Loss;
use varve_model::date::CivilTime;
use varve_model::rollup::Resolutions;
use varve_model::{LostPeriod, Omission, Omissions, TenantId, shell};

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
    /// The data that the result lacks.
    pub omissions: Omissions,
}

impl Coverage {
    /// Records that a block of `tenant` was skipped because it is quarantined for `reason`.
    pub(crate) fn add_quarantined(&mut self, tenant: &TenantId, block: &BlockEntry, reason: &str) {
        let (id, from, to) = (block.id, utc(block.min_time), utc(block.max_time));
        let loss =
            format!("samples from {from} to {to} are missing: block {id} is quarantined: {reason}");
        let arguments = format!("--tenant={}", shell::quote(tenant.as_str()));
        self.omissions.add(Omission::QuarantinedBlock, with_command(&loss, &arguments));
    }

    /// Records possible data losses. Each message has the command that acknowledges all of them.
    pub(crate) fn add_losses(&mut self, losses: Vec<Loss>) {
        let nodes: BTreeSet<u64> = losses.iter().map(|loss| loss.node).collect();
        let arguments = Vec::from_iter(nodes.iter().map(u64::to_string)).join(" ");
        for loss in losses {
            let text = with_command(&loss.to_string(), &arguments);
            let Loss { node, name, from_ms, to_ms, .. } = loss;
            self.omissions.add(Omission::Lost(LostPeriod { node, name, from_ms, to_ms }), text);
        }
    }

    /// Records that the catalog is older than the blocks that the ingesters have already released. The
    /// ingesters soon record the same `loss` in the cluster table.
    pub(crate) fn add_rollback(&mut self, loss: &Loss) {
        let text = with_command(&loss.to_string(), &loss.node.to_string());
        self.omissions.add(Omission::RolledBackCatalog, text);
    }

    /// Records the catalog changes that the state of the bucket can hide. `is_unsuitable` is whether
    /// the object store may have lost commits.
    pub(crate) fn add_bucket_state(&mut self, is_unsuitable: bool) {
        if self.without_bucket {
            let text = format!(
                "the bucket cannot be reached: imports and deletions after catalog version {} are \
                 not reflected in this result",
                self.catalog_version
            );
            self.omissions.add(Omission::CatalogChanges, text);
        }
        if is_unsuitable {
            let text = "the bucket is unsuitable for Varve: recent changes to the catalog, such as \
                        imports and deletions, may be missing from this result";
            self.omissions.add(Omission::CatalogChanges, text);
        }
    }

    /// Merges `other` into this coverage. Used for queries that span several tenants or clusters.
    pub fn add(&mut self, other: Self) {
        self.catalog_version = self.catalog_version.max(other.catalog_version);
        self.without_bucket |= other.without_bucket;

        self.blocks += other.blocks;
        self.resolutions = self.resolutions.union(other.resolutions);
        self.repins += other.repins;
        self.shards += other.shards;
        self.cached_steps =
            self.cached_steps.into_iter().chain(other.cached_steps).reduce(u64::saturating_add);
        self.omissions.merge(other.omissions);
    }

    /// Returns the coverage as one line of JSON for the `X-Varve-Coverage` header. The result is
    /// shorter than 1.5 KiB, even after non-ASCII characters are escaped.
    pub fn to_json(&self) -> String {
        let mut header = Header {
            complete: self.omissions.is_complete(),
            catalog_version: self.catalog_version,
            without_bucket: self.without_bucket,
            blocks: self.blocks,
            resolutions: self.resolutions.iter().map(|r| r.to_string()).collect(),
            cached_steps: self.cached_steps,
            shards: NonZeroU64::new(self.shards),
            repins: self.repins,
            ..Header::default()
        };
        for (kind, _) in self.omissions.iter() {
            match kind {
                Omission::UnreachableCluster(name) => header.missing_clusters.push(name),
                Omission::IncompleteCluster => header.incomplete_clusters = true,
                Omission::UnreadableSource => header.unreadable = true,
                Omission::QuarantinedBlock => header.quarantined_blocks += 1,
                Omission::Lost(period) => header.lost.push(period),
                Omission::RolledBackCatalog => header.rolled_back = true,
                Omission::DownsampledSamples => header.downsampled = true,
                Omission::CatalogChanges | Omission::ExactValues => {}
            }
        }
        header.lost.dedup();
        header.missing_clusters.dedup();
        (header.lost, header.more_lost) = truncated(header.lost);
        (header.missing_clusters, header.more_missing_clusters) =
            truncated(header.missing_clusters);
        serde_json::to_string(&header).unwrap_or_default()
    }
}

/// The JSON form of a [`Coverage`]. Each `more_` field counts the entries that its list omits.
#[derive(Default, Serialize)]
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
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    unreadable: bool,
    quarantined_blocks: usize,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lost: Vec<&'a LostPeriod>,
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
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    downsampled: bool,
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

/// Appends the command that acknowledges a loss to its description.
fn with_command(loss: &str, arguments: &str) -> String {
    format!("{loss}; to accept the loss, run `varve cluster acknowledge-loss {arguments}`")
}

/// Formats a time in milliseconds since the epoch as a UTC timestamp.
pub(crate) fn utc(ms: i64) -> String {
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
            let kinds = |node: u64| {
                let (from_ms, to_ms) = (i64::MIN, i64::MAX);
                let kinds = [
                    Omission::UnreachableCluster(format!("{name}{node}")),
                    Omission::IncompleteCluster,
                    Omission::UnreadableSource,
                    Omission::QuarantinedBlock,
                    Omission::Lost(LostPeriod { node, name: name.clone(), from_ms, to_ms }),
                    Omission::RolledBackCatalog,
                    Omission::DownsampledSamples,
                ];
                kinds.map(|kind| (kind, node.to_string()))
            };
            let coverage = Coverage {
                catalog_version: u64::MAX,
                without_bucket: true,
                blocks: u64::MAX,
                cached_steps: Some(u64::MAX),
                shards: u64::MAX,
                repins: u64::MAX,
                omissions: (0..1000).flat_map(kinds).collect(),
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
