//! The [`PushStore`] trait: the interface behind the Pushgateway API.

use std::collections::BTreeMap;

use async_trait::async_trait;
use varve_model::{Error, TenantId};
use varve_push::Family;

use crate::Admission;

/// A store for metrics that batch jobs push, compatible with the Prometheus Pushgateway.
#[async_trait]
pub trait PushStore: Send + Sync {
    /// Returns the limits and an empty memory reservation for a push; see [`crate::Writer::admit`].
    fn admit(&self, tenant: &TenantId) -> Admission;

    /// Stores a group of metrics. Its samples are written immediately, and again every minute
    /// until the group is deleted. On success, the group and the samples are durable. Concurrent
    /// pushes of different families to one group all take effect, also across nodes.
    ///
    /// # Errors
    /// Fails with `TooLarge` if the group would exceed its size limit, and with `Invalid` if it
    /// would have a series twice or a sample is refused. The group then keeps its previous metrics.
    /// After other errors, the push may or may not have taken effect.
    async fn push(&self, tenant: TenantId, push: Push) -> Result<(), Error>;

    /// Deletes the group with the given grouping labels, even if it is unreadable. Deleting an
    /// unknown group succeeds.
    async fn delete_group(
        &self,
        tenant: TenantId,
        labels: BTreeMap<String, String>,
    ) -> Result<(), Error>;
}

/// One push request from a batch job.
#[derive(Clone, Debug, PartialEq)]
pub struct Push {
    /// Grouping labels, which identify the group and are added to all of its series.
    pub labels: BTreeMap<String, String>,
    /// The pushed metric families.
    pub families: Vec<Family>,
    /// Whether the push replaces all metrics of the group (`PUT`) rather than only the families
    /// with the same names (`POST`).
    pub replaces_all: bool,
}
