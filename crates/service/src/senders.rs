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
