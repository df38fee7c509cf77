//! The options of an import.

use std::collections::{BTreeMap, BTreeSet};

use varve_model::{Matcher, TenantId, TimeRange};

use super::{Consequence, RemoteWriteChoice};

/// Options for an [`Import`](super::Import).
#[derive(Clone, Debug)]
pub struct ImportOptions {
    /// If the source has tenants, only this tenant is imported. Otherwise, all data is imported into
    /// this tenant, which defaults to `anonymous`.
    pub tenant: Option<TenantId>,
    /// The tenant that receives the data instead, which must come from one tenant of the source.
    pub destination_tenant: Option<TenantId>,
    /// The external label whose value is the tenant of a block, as in a bucket of Thanos Receive.
    pub tenant_label: String,
    /// Matchers on the external labels of the blocks to import.
    pub stream_matchers: Vec<Matcher>,
    /// A series is imported if it matches any of these selectors. An empty selector matches all series.
    pub selectors: Vec<Vec<Matcher>>,
    /// The time range to import. Downsampled windows that overlap it are imported whole.
    pub range: TimeRange,
    /// The IDs of the blocks to omit.
    pub skipped_blocks: Vec<String>,
    /// Whether downsampled blocks are omitted.
    pub raw_only: bool,
    /// Whether all nodes of the cluster can read imported rollups.
    pub supports_rollups: bool,
    /// Labels to add to each series that lacks them, like `external_labels` in Prometheus. They
    /// replace the blocks' external labels of the same name.
    pub external_labels: BTreeMap<String, String>,
    /// Labels that distinguish the replicas of an HA pair, in addition to the tenant's replica
    /// labels. They are dropped, and the replicas' samples are deduplicated into one series.
    pub replica_labels: Vec<String>,
    /// Whether samples that were deleted from Varve are imported.
    pub restore_deleted: bool,
    /// Whether blocks that an earlier import has committed are read again.
    pub reimport: bool,
    /// The `remote_write` entry of a running Prometheus whose relabeling applies.
    pub remote_write: RemoteWriteChoice,
    /// The header that names the tenant of a write, in addition to the standard headers.
    pub tenant_header: String,
    /// The size above which the compactor removes the oldest blocks, in bytes, or 0.
    pub max_bucket_size: u64,
    /// The consequences for which a plan is not refused.
    pub accepted: BTreeSet<Consequence>,
    /// Number of concurrent jobs; 0 is treated as 1. See [`JOB_MEMORY`].
    pub jobs: usize,
    /// Whether to count the samples that would be imported, without writing to the bucket.
    pub dry_run: bool,
}

/// Approximate peak memory of one job without the symbol tables of its blocks, in bytes.
pub const JOB_MEMORY: u64 = 350 << 20;

impl Default for ImportOptions {
    fn default() -> Self {
        Self {
            tenant: None,
            destination_tenant: None,
            tenant_label: "tenant_id".to_owned(),
            stream_matchers: Vec::new(),
            selectors: vec![Vec::new()],
            range: TimeRange::ALL,
            skipped_blocks: Vec::new(),
            raw_only: false,
            supports_rollups: true,
            external_labels: BTreeMap::new(),
            replica_labels: Vec::new(),
            restore_deleted: false,
            reimport: false,
            remote_write: RemoteWriteChoice::default(),
            tenant_header: String::new(),
            max_bucket_size: 0,
            accepted: BTreeSet::new(),
            jobs: 1,
            dry_run: false,
        }
    }
}
