//! Finds the tenants that exist: in the bucket, in the heads of this process, and on other nodes.
//!
//! The names are derived from the data, so the bucket needs no list of tenants. A copy in the data
//! directory lets a process admit existing tenants while the bucket and the other nodes are
//! unavailable. Only its deletion removes a tenant.
//!
//! Listings are expensive, so one node lists the bucket for the whole cluster
//! (docs/design/replication.md).

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;
use tonic::Status;
use varve_cluster::{Channel, MAX_MESSAGE};
use varve_disk::{RealDisk, read_file, write_file_atomic};
use varve_model::TenantId;
use varve_runtime::spawn_blocking;
use varve_wire::v1::tenants_client::TenantsClient;
use varve_wire::v1::{NodeStatus, TenantNamesRequest, TenantNamesResponse};

use crate::TenantManager;

/// Delay before an incomplete discovery is first repeated. It doubles up to `tenants.poll_interval`.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(250);
/// Interval between checks of whether the saved names are outdated.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum size of the file with the saved names.
const MAX_FILE_BYTES: u64 = 64 << 20;

impl TenantManager {
    pub(crate) fn is_remote(&self, node: &NodeStatus) -> bool {
        Some(node.node) != self.deps.cluster.node()
    }

    /// Records existing tenants. Invalid names are ignored.
    pub(crate) fn add_names<'a>(&self, names: impl Iterator<Item = &'a str>) {
        let tenants = names.filter_map(|name| TenantId::new(name).ok());
        tenants.for_each(|tenant| self.deps.tenants.add_existing(&tenant));
    }

    /// Records the tenants that have series in this process.
    pub(crate) fn discover_in_heads(&self) {
        let tenants = self.deps.roles.tenants_with_series();
        tenants.iter().for_each(|tenant| self.deps.tenants.add_existing(tenant));
    }

    /// Records the tenants that have a directory in the bucket, and returns whether that succeeded.
    pub(crate) async fn discover_in_bucket(&self) -> bool {
        // The bucket's own health check reports an outage to the operator.
        let Ok(tenants) = self.deps.catalog.tenants().await else { return false };
        tenants.iter().for_each(|tenant| self.deps.tenants.add_existing(tenant));
        true
    }

    /// Like [`Self::discover_in_bucket`], but also notifies the other nodes of the new tenants.
    async fn discover_for_cluster(&self) -> bool {
        let Ok(mut tenants) = self.deps.catalog.tenants().await else { return false };
        let registry = &self.deps.tenants;
        tenants.retain(|id| !registry.known.is_created(id) && !registry.deleted.is_purged(id));
        tenants.iter().for_each(|tenant| registry.add_existing(tenant));
        let mut announcements = Vec::new();
        for tenant in &tenants {
            announcements.push(self.announce_to_nodes(tenant));
        }
        join_all(announcements).await;
        true
    }

    /// Records the tenants that the other nodes know, and compares their deletion records. Returns
    /// whether all nodes have responded, and whether one of them lists the bucket.
    async fn discover_on_nodes(&self) -> (bool, bool) {
        let call = |_: u64, channel: Channel| names_on_node(channel);
        let (responses, unreachable) =
            self.deps.cluster.call_nodes(|node| self.is_remote(node), call).await;
        let responses: Vec<_> = responses.into_iter().map(|(_, response)| response).collect();
        self.add_names(responses.iter().flat_map(|response| &response.tenants).map(String::as_str));
        let own = self.deletion_records.load(Ordering::Relaxed);
        if !unreachable.is_empty() || responses.iter().any(|r| r.deletion_records != own) {
            self.records_may_differ.notify_one();
        }
        (unreachable.is_empty(), responses.iter().any(|response| response.lists_bucket))
    }

    /// Discovers tenants periodically. Never returns.
    pub(crate) async fn discover_periodically(&self) {
        let (interval, mut delay) = (self.config.poll_interval.0, MIN_RETRY_DELAY);
        let mut is_listed_elsewhere = false;
        loop {
            self.discover_in_heads();
            let must_list = !is_listed_elsewhere
                || self.is_owner()
                || !self.knows_all_tenants.load(Ordering::Acquire);
            let in_bucket = async { !must_list || self.discover_for_cluster().await };
            let (has_bucket, (has_nodes, has_lister)) =
                tokio::join!(in_bucket, self.discover_on_nodes());
            is_listed_elsewhere = has_lister;
            if has_bucket && has_nodes {
                self.knows_all_tenants.store(true, Ordering::Release);
                delay = interval;
            }
            sleep(delay.min(interval)).await;
            delay = delay.saturating_mul(2);
        }
    }

    /// Records the tenants that this process knew before its restart.
    pub(crate) async fn load_names(&self) {
        let path = self.deps.names_file.clone();
        if let Ok(Ok(bytes)) =
            spawn_blocking(move || read_file(&RealDisk, &path, MAX_FILE_BYTES)).await
        {
            self.add_names(String::from_utf8_lossy(&bytes).lines());
        }
    }

    /// Saves the names of the tenants, one per line, whenever their number changes or a tenant is
    /// purged. Never returns.
    pub(crate) async fn save_names_periodically(&self) {
        let (tenants, mut saved) = (&self.deps.tenants, Vec::new());
        loop {
            let has_purged = saved.iter().any(|tenant| tenants.deleted.is_purged(tenant));
            if has_purged || saved.len() != tenants.known.count() {
                let (all, path) = (tenants.known.all(), self.deps.names_file.clone());
                let text =
                    all.iter().flat_map(|tenant| [tenant.as_str(), "\n"]).collect::<String>();
                match spawn_blocking(move || write_file_atomic(&RealDisk, &path, text.as_bytes()))
                    .await
                {
                    Ok(Err(error)) => {
                        tracing::debug!(%error, "failed to save the tenant names, retrying");
                    }
                    _ => saved = all,
                }
            }
            sleep(SAVE_INTERVAL).await;
        }
    }
}

/// Returns the names of the tenants that a node knows.
async fn names_on_node(channel: Channel) -> Result<TenantNamesResponse, Status> {
    let mut client = TenantsClient::new(channel).max_decoding_message_size(MAX_MESSAGE);
    Ok(client.names(TenantNamesRequest {}).await?.into_inner())
}
