//! Finds the tenants that exist: in the bucket, in the heads of this process, and on other nodes.
//!
//! The names are derived from the data, so the bucket needs no list of tenants. A copy in the data
//! directory lets a process admit existing tenants while the bucket and the other nodes are
//! unavailable. Only its deletion removes a tenant.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::sleep;
use tonic::{Code, Status};
use varve_cluster::{Channel, MAX_MESSAGE};
use varve_disk::{RealDisk, read_file, write_file_atomic};
use varve_model::TenantId;
use varve_runtime::spawn_blocking;
use varve_wire::v1::tenants_client::TenantsClient;
use varve_wire::v1::{NodeStatus, TenantNamesRequest, TenantUsageRequest};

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

    /// Records the tenants that the other nodes know, and returns whether all nodes have responded.
    async fn discover_on_nodes(&self) -> bool {
        let call = |_: u64, channel: Channel| names_on_node(channel);
        let (responses, unreachable) =
            self.deps.cluster.call_nodes(|node| self.is_remote(node), call).await;
        self.add_names(responses.iter().flat_map(|(_, names)| names).map(String::as_str));
        unreachable.is_empty()
    }

    /// Discovers tenants periodically. Never returns.
    pub(crate) async fn discover_periodically(&self) {
        let (interval, mut delay) = (self.config.poll_interval.0, MIN_RETRY_DELAY);
        loop {
            self.discover_in_heads();
            if tokio::join!(self.discover_in_bucket(), self.discover_on_nodes()) == (true, true) {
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
async fn names_on_node(channel: Channel) -> Result<Vec<String>, Status> {
    let mut client = TenantsClient::new(channel).max_decoding_message_size(MAX_MESSAGE);
    match client.names(TenantNamesRequest {}).await {
        // Release 0.1.0 reports only the usage, which includes names that were merely queried.
        Err(status) if status.code() == Code::Unimplemented => {
            let mut all = client.usage(TenantUsageRequest::default()).await?.into_inner().tenants;
            all.retain(|_, usage| usage.active_series + usage.rule_evaluations > 0);
            Ok(all.into_keys().collect())
        }
        response => Ok(response?.into_inner().tenants),
    }
}
