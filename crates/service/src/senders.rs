//! The [`Senders`] trait: the interface behind the sender monitoring API.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use varve_model::{Error, TenantId};
use varve_wire::v1::Sender;
use xxhash_rust::xxh64::xxh64;

/// The status of the senders, such as Prometheus servers, that write to the cluster.
#[async_trait]
pub trait Senders: Send + Sync {
    /// Returns the tenant's recent senders with their write statistics.
    ///
    /// # Errors
    /// Returns `Unavailable` if the node that monitors senders does not respond.
    async fn senders(&self, tenant: TenantId) -> Result<Vec<Sender>, Error>;

    /// Returns how far the tenant's senders have delivered their series.
    async fn progress(&self, tenant: TenantId) -> TenantProgress;

    /// Stops tracking a sender until it writes again. Its tenant and labels identify the sender.
    ///
    /// # Errors
    /// Returns `NotFound` if the sender is unknown.
    async fn forget_sender(&self, sender: Sender) -> Result<(), Error>;

    /// Stops reporting the gaps of a sender that overlap a period of `sender.gaps`.
    ///
    /// # Errors
    /// Returns `NotFound` if there is no such gap.
    async fn dismiss_gaps(&self, sender: Sender) -> Result<(), Error>;
}

/// Returns the ID by which a series is sampled, from its labels as they were sent. `pairs` must omit
/// the replica labels, so that both replicas of an HA pair have the same sample.
pub fn sampled_series_id<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> u64 {
    let hash = |(name, value): (&str, &str)| xxh64(value.as_bytes(), xxh64(name.as_bytes(), 0));
    pairs.map(hash).fold(0, u64::wrapping_add)
}

/// The progress of the senders of all tenants, as of one poll of the distributors.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The time after which this progress is outdated, in milliseconds since the epoch. Varve may have
    /// had an outage since the poll.
    pub valid_until_ms: i64,
    /// The tenants that have, or recently had, a sender.
    pub tenants: BTreeMap<TenantId, TenantProgress>,
}

/// The progress of the senders of one tenant. A cluster is a value of the `cluster` label.
///
/// Federated clusters of different releases exchange this type as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TenantProgress {
    /// The senders from which samples are expected, sorted by cluster.
    pub senders: Vec<SenderProgress>,
    /// The clusters whose senders are monitored but have no recent samples.
    pub stale: BTreeSet<String>,
    /// The clusters whose last sender was forgotten on request, with the time of that request in
    /// milliseconds since the epoch.
    pub forgotten: BTreeMap<String, i64>,
    /// The clusters that cannot come from an exporter, because their series arrive in requests of
    /// their own.
    pub independent: BTreeSet<String>,
    /// The federated clusters whose progress is unknown because they are unreachable.
    #[serde(skip)]
    pub unreachable: Vec<(Location, Error)>,
}

/// The name and the value of the label that federated queries add to the series of a cluster, if any.
pub type MemberLabel = Option<(String, String)>;

/// The Varve cluster to which a sender writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Location {
    /// The unique description of a federated cluster, or `None` for the local cluster.
    pub remote: Option<String>,
    /// The label that queries add to the series of the cluster.
    pub label: MemberLabel,
    /// Whether all tenants read the same series, which therefore have no tenant label.
    pub is_shared: bool,
}

/// The outcome of requesting the progress of one tenant from a federated cluster.
#[derive(Clone, Debug)]
pub struct RemoteProgress {
    /// The cluster that was asked.
    pub location: Location,
    /// The progress, which is empty if the cluster reports none.
    pub progress: Result<TenantProgress, Error>,
    /// Whether the cluster fails its health checks.
    pub is_unreachable: bool,
}

/// The progress of one replica or shard. A sample counts as delivered if any sender with the same
/// `cluster` and `prometheus` labels has delivered it. Times are in milliseconds since the epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SenderProgress {
    /// The cluster that receives the sender's series.
    #[serde(skip)]
    pub location: Location,
    /// The `cluster` label of the sender's series.
    pub cluster: String,
    /// The `prometheus` label of the sender's series.
    pub prometheus: String,
    /// The name of the sender for an operator, such as `Prometheus "k8s" in cluster "eu"`.
    pub name: String,
    /// The timestamp from which more than an eighth of the series lack a sample. The sender is
    /// *behind* for evaluations at or after this time.
    pub missing_ms: i64,
    /// The timestamp from which gaps count as late, at most `missing_ms`. It is earlier if this sender
    /// or another replica has just returned, because either may have discarded its backlog.
    pub backlog_ms: i64,
    /// The timestamp from which seven eighths of the series lack a sample.
    pub reached_ms: i64,
    /// The longest interval of a series in milliseconds, or 0 if no interval is known.
    pub interval_ms: i64,
    /// Whether `missing_ms` is older than the normal delay of remote write.
    pub is_overdue: bool,
    /// Whether other series with the same two labels arrive on time, from another queue or shard.
    pub is_partial: bool,
    /// Whether the sender is a short-lived job in a cluster that has, or has had, other senders.
    pub is_auxiliary: bool,
    /// The time until which all rules wait for the sender's backlog after an outage of Varve, or 0.
    pub recovery_until_ms: i64,
    /// Whether no sender of the cluster is on time, and no sender is clearly ahead of this one.
    pub is_stalled: bool,
    /// The last time at which `is_stalled` was set, or 0.
    pub stalled_ms: i64,
}

impl TenantProgress {
    /// Returns the senders of one cluster, or all senders if `cluster` is `None`.
    pub fn senders_of(&self, cluster: Option<&str>) -> &[SenderProgress] {
        let Some(cluster) = cluster else { return &self.senders };
        let start = self.senders.partition_point(|sender| sender.cluster.as_str() < cluster);
        let end = self.senders.partition_point(|sender| sender.cluster.as_str() <= cluster);
        &self.senders[start..end]
    }
}
