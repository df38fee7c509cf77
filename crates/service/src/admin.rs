//! The [`Admin`] trait: readiness, configuration and manual maintenance operations.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use serde::Serialize;
use varve_model::{Deletion, Error, Matcher, TenantId, TimeRange};
use varve_wire::v1::{ClusterResources, ClusterStatus, QueryActivity, Sender, SenderGaps};

use crate::{QueryResponse, UnusedMetrics, UnusedMetricsQuery};

/// Status and maintenance operations of a process. The `varve` binary implements this trait.
#[async_trait]
pub trait Admin: Send + Sync {
    /// Checks whether the process can serve requests. Returns a human-readable warning if it is
    /// ready but degraded.
    ///
    /// # Errors
    /// Returns a human-readable reason if the process is not ready.
    async fn ready(&self) -> Result<Option<String>, String>;

    /// Returns the effective configuration as YAML. Implementations must mask secrets.
    fn config_yaml(&self) -> String;

    /// Returns the memory usage of this process by component.
    fn memory(&self) -> MemoryUsage;

    /// Records a CPU profile of this process for `duration`, and returns it in the pprof format.
    ///
    /// # Errors
    /// Returns `Conflict` if another profile is being recorded, and `Unavailable` if the process
    /// has too little free memory.
    async fn cpu_profile(&self, duration: Duration) -> Result<Vec<u8>, Error>;

    /// Returns the settings that are currently in effect for `tenant`.
    fn settings(&self, tenant: &TenantId) -> Settings;

    /// Seals, cuts and ships all data in memory, regardless of its age. Returns the IDs of the
    /// committed blocks.
    async fn ship(&self) -> Result<Vec<String>, Error>;

    /// Runs all pending compactor work for one tenant, or for all tenants, and waits for it to
    /// finish. With `force`, the blocks of every day, including today, are compacted even if
    /// compaction is not due.
    ///
    /// # Errors
    /// Fails if this process is not a compactor or if a step fails. Completed steps are not rolled
    /// back.
    async fn compact(
        &self,
        tenant: Option<TenantId>,
        force: bool,
    ) -> Result<Vec<CompactionReport>, Error>;

    /// Deletes the samples in `range` of the series that match any selector, and returns the ID of
    /// the deletion receipt.
    ///
    /// On return, the deletion is durable and no query returns the samples. Samples written later
    /// are kept.
    ///
    /// # Errors
    /// Fails if the bucket or an ingester is unavailable. Some samples may already be deleted.
    async fn delete_series(
        &self,
        tenant: TenantId,
        selectors: Vec<Vec<Matcher>>,
        range: TimeRange,
    ) -> Result<String, Error>;

    /// Rewrites the tenant's blocks that contain deleted samples, and waits for the rewrite to
    /// finish.
    ///
    /// # Errors
    /// Fails under the same conditions as [`Admin::compact`].
    async fn clean_tombstones(&self, tenant: TenantId) -> Result<(), Error>;

    /// Returns the nodes of the cluster and current problems, with their impact and suggested
    /// fixes.
    async fn cluster(&self) -> Result<ClusterStatus, Error>;

    /// Returns the disk usage and compaction progress of all nodes, and names the unreachable nodes.
    async fn resources(&self) -> Result<ClusterResources, Error>;

    /// Returns the queries of `tenant`, or of all tenants, on all nodes, and names the unreachable
    /// nodes. The load covers the last `minutes` minutes.
    ///
    /// # Errors
    /// Returns `Invalid` if `minutes` is out of range.
    async fn queries(&self, tenant: Option<TenantId>, minutes: u64)
    -> Result<QueryActivity, Error>;

    /// Cancels a query on any node. If `tenant` is given, the query must belong to that tenant.
    ///
    /// # Errors
    /// Returns `NotFound` if no such query is running, and `Unavailable` if its node is unreachable.
    async fn cancel_query(&self, tenant: Option<TenantId>, id: &str) -> Result<(), Error>;

    /// Starts draining a node: its partitions move to other nodes, then it leaves the cluster. With
    /// `cancel`, stops a drain instead. Returns once the change is recorded, not when the drain
    /// ends.
    ///
    /// # Errors
    /// Returns `NotFound` for an unknown node and `Unavailable` if the bucket is unavailable.
    async fn drain(&self, node: u64, cancel: bool) -> Result<(), Error>;

    /// Removes a node whose disk is lost, abandoning the data that it had not shipped.
    ///
    /// # Errors
    /// Fails under the same conditions as [`Admin::drain`], and if the node is still up.
    async fn forget(&self, node: u64) -> Result<(), Error>;

    /// Accepts the possible data losses of `nodes`, and the loss of the quarantined blocks of `tenant`.
    /// The change is durable on return.
    ///
    /// # Errors
    /// Returns `NotFound` if a node or the tenant has no such loss, and `Unavailable` if the bucket is
    /// unavailable.
    async fn acknowledge_loss(
        &self,
        nodes: Vec<u64>,
        tenant: Option<TenantId>,
    ) -> Result<(), Error>;

    /// Sets the number of replicas per partition. Returns once the change is recorded, not when the
    /// partitions have moved.
    ///
    /// # Errors
    /// Returns `Invalid` if the factor is out of range, and `Unavailable` if the bucket is
    /// unavailable.
    async fn set_replication_factor(&self, factor: u64) -> Result<(), Error>;

    /// Returns the tenant's deletion receipts, newest first.
    async fn deletions(&self, tenant: TenantId) -> Result<Vec<DeletionReceipt>, Error>;

    /// Returns the tenant's deletions, each limited to the time before its request. The list includes
    /// every deletion that has been acknowledged.
    ///
    /// # Errors
    /// Returns `Unavailable` if the bucket is unavailable.
    async fn past_deletions(&self, tenant: TenantId) -> Result<Arc<[Deletion]>, Error>;

    /// Returns the gaps of the senders with the tenant, `cluster` and `prometheus` of `sender`.
    ///
    /// # Errors
    /// Returns `Unavailable` if no ruler responds.
    async fn sender_gaps(&self, sender: Sender) -> Result<SenderGaps, Error>;

    /// Returns the tenant's metrics that no node has read in a period and that no loaded rule needs.
    /// An unreachable node adds a caveat to the result.
    ///
    /// # Errors
    /// Fails if this process has no querier, or if the bucket or the series cannot be read.
    async fn unused_metrics(
        &self,
        tenant: TenantId,
        query: UnusedMetricsQuery,
    ) -> Result<QueryResponse<UnusedMetrics>, Error>;
}

/// The memory usage of a process.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MemoryUsage {
    /// Resident memory, or 0 if it is unknown.
    pub resident_bytes: u64,
    /// The memory that the process may use.
    pub limit_bytes: u64,
    /// Resident memory that no component accounts for.
    pub other_bytes: u64,
    /// The components, largest first.
    pub components: Vec<MemoryComponent>,
}

/// The memory that one component of a process uses or has reserved.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MemoryComponent {
    /// Name of the component.
    pub name: &'static str,
    /// Current usage.
    pub bytes: u64,
    /// Maximum usage.
    pub limit_bytes: u64,
    /// Key of the setting that defines the limit.
    pub setting: &'static str,
}

/// The progress of a series deletion. Times are in milliseconds since the epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletionReceipt {
    /// Receipt ID.
    pub id: String,
    /// Series selectors in PromQL syntax.
    pub selectors: Vec<String>,
    /// Start and end of the deleted time range, both inclusive.
    pub times: (i64, i64),
    /// Time of the deletion request. Queries have excluded the samples since then.
    pub deleted_ms: i64,
    /// Time since which no block in the catalog contains the samples, or `None` if some blocks
    /// still have to be rewritten.
    pub rewritten_ms: Option<i64>,
    /// Time at which the last file with the samples was removed from the bucket, or `None` if still
    /// pending.
    pub erased_ms: Option<i64>,
    /// IDs of blocks that may contain the samples but are unreadable, and so cannot be rewritten.
    pub unreadable: Vec<String>,
}

/// The changes that a compactor run made to one tenant's blocks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactionReport {
    /// Tenant ID.
    pub tenant: String,
    /// IDs of the input blocks that were replaced.
    pub replaced: Vec<String>,
    /// IDs of the output blocks.
    pub created: Vec<String>,
    /// IDs of unreadable blocks that were quarantined, each with the reason.
    pub quarantined: Vec<(String, String)>,
    /// IDs of blocks that were removed by retention.
    pub expired: Vec<String>,
}

/// The settings that `/api/v1/status/flags` reports as Prometheus flags.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Retention period of samples. Zero means forever.
    pub retention: Duration,
    /// Maximum total size of the tenant's blocks, in bytes. 0 means no limit.
    pub retention_size: u64,
    /// Maximum time that an instant selector looks back for a sample.
    pub lookback: Duration,
    /// Time range of series and label requests that omit `start`. `None` means all data.
    pub metadata_default_range: Option<Duration>,
    /// Query timeout.
    pub timeout: Duration,
    /// Maximum number of concurrent queries.
    pub max_concurrent: usize,
    /// Maximum number of samples that a query may hold in memory.
    pub max_samples: u64,
    /// Maximum number of samples in a remote read response.
    pub read_max_samples: u64,
    /// Frame size of a streamed remote read response, in bytes.
    pub read_frame: u64,
    /// Whether the API for deleting series is enabled.
    pub admin_api: bool,
    /// Whether the tenant may send OTLP metrics with delta temporality.
    pub otlp_deltas: bool,
    /// Enabled optional features, by their Prometheus names.
    pub features: Vec<&'static str>,
    /// Local data directory.
    pub data_dir: String,
    /// Listen address of the HTTP API.
    pub listen: SocketAddr,
}
