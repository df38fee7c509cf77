//! The [`Senders`] trait: the interface behind the sender monitoring API.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use varve_model::{Error, TenantId};
use varve_wire::v1::Sender;

/// The status of the senders, such as Prometheus servers, that write to the cluster.
#[async_trait]
pub trait Senders: Send + Sync {
    /// Returns the tenant's recent senders with their write statistics.
    ///
    /// # Errors
    /// Returns `Unavailable` if the node that monitors senders does not respond.
    async fn senders(&self, tenant: TenantId) -> Result<Vec<Sender>, Error>;

    /// Stops tracking a sender until it writes again. Its tenant and labels identify the sender.
    ///
    /// # Errors
    /// Returns `NotFound` if the sender is unknown.
    async fn forget_sender(&self, sender: Sender) -> Result<(), Error>;
}

/// The clusters that have stopped sending, by tenant and `cluster` label value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InactiveClusters {
    /// The clusters whose senders are tracked but have no recent samples.
    pub stale: BTreeSet<(TenantId, String)>,
    /// The clusters whose last sender was forgotten on request, with the time of that request in
    /// milliseconds since the epoch.
    pub forgotten: BTreeMap<(TenantId, String), i64>,
}

/// The time up to which the senders of one tenant have delivered their samples. Times are in
/// milliseconds since the epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TenantProgress {
    /// The time after which this progress is outdated, because Varve may have had an outage.
    pub valid_until_ms: i64,
    /// The timestamp of the first sample that has not arrived, by `cluster` label value. A cluster
    /// without senders has no entry.
    pub clusters: BTreeMap<String, i64>,
    /// The slowest sender that has not recovered from an outage of Varve, and the timestamp of its
    /// first sample that has not arrived. The sender is described for an operator.
    pub recovering: Option<(String, i64)>,
    /// The `cluster` label values that cannot come from an exporter, because their series arrive in
    /// requests of their own.
    pub independent: BTreeSet<String>,
}

/// The progress of the senders of all tenants. A tenant without senders has no entry.
pub type Progress = BTreeMap<TenantId, TenantProgress>;
