//! The discovered Alertmanagers. Each has its own queue, so an unavailable one does not delay the
//! others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use varve_model::Labels;
use varve_relabel::relabel;
use varve_runtime::memory::MemoryPool;

use super::PostableAlert;
use super::client::Client;
use super::{discovery, queue};
use crate::AlertmanagerConfig;

/// The Alertmanagers of one entry of `ruler.alerting.alertmanagers` or of the limit `alertmanagers`.
pub(super) struct Targets {
    pub(super) config: AlertmanagerConfig,
    pub(super) client: Client,
    queues: Mutex<BTreeMap<String, queue::Sender>>,
    queue_memory: MemoryPool,
}

impl Targets {
    /// Starts discovery, which runs until the returned value is dropped.
    pub(super) fn start(
        config: AlertmanagerConfig,
        client: Client,
        queue_memory: MemoryPool,
    ) -> Arc<Self> {
        let interval = config.dns_sd_configs.iter().map(|dns| dns.refresh_interval.0).min();
        let targets = Arc::new(Self { config, client, queues: Mutex::default(), queue_memory });
        targets.set_addresses(targets.static_addresses());
        if let Some(interval) = interval {
            let interval = interval.max(Duration::from_secs(1));
            varve_runtime::spawn(refresh_dns(Arc::downgrade(&targets), interval));
        }
        targets
    }

    pub(super) fn addresses(&self) -> Vec<String> {
        self.queues.lock().keys().cloned().collect()
    }

    pub(super) fn send(&self, alerts: &[PostableAlert]) {
        for (address, queue) in &*self.queues.lock() {
            let dropped = queue.send(alerts);
            if dropped > 0 {
                self.client.record_dropped(address, dropped);
            }
        }
    }

    fn static_addresses(&self) -> BTreeSet<String> {
        let all = self.config.static_configs.iter();
        let address = |target: &String, labels| self.address(target, labels);
        all.flat_map(|set| set.targets.iter().filter_map(move |t| address(t, &set.labels)))
            .collect()
    }

    /// Returns the alerts URL of a target, or `None` if relabeling drops the target.
    fn address(&self, target: &str, labels: &BTreeMap<String, String>) -> Option<String> {
        let path = format!("{}/api/v2/alerts", self.config.path_prefix.trim_end_matches('/'));
        let mut builder = Labels::from_pairs(labels).ok()?.builder();
        builder.set("__address__", target).set("__scheme__", &self.config.scheme);
        builder.set("__alerts_path__", &path);
        let relabeled = relabel(&builder.build(), &self.config.relabel_configs)?;
        let path = relabeled.get("__alerts_path__");
        let slash = if path.starts_with('/') { "" } else { "/" };
        let (scheme, address) = (relabeled.get("__scheme__"), relabeled.get("__address__"));
        Some(format!("{scheme}://{address}{slash}{path}"))
    }

    /// Replaces the set of Alertmanagers, keeping the queue of each Alertmanager that remains.
    fn set_addresses(&self, addresses: BTreeSet<String>) {
        let mut queues = self.queues.lock();
        queues.retain(|address, _| addresses.contains(address));
        for address in addresses {
            queues.entry(address).or_insert_with_key(|address| {
                let (sender, receiver) = queue::channel(&self.queue_memory);
                varve_runtime::spawn(self.client.clone().deliver(address.clone(), receiver));
                sender
            });
        }
    }
}

/// Resolves the DNS names periodically. If any lookup fails, the addresses stay unchanged.
async fn refresh_dns(targets: Weak<Targets>, interval: Duration) {
    while let Some(targets) = targets.upgrade() {
        let mut addresses = targets.static_addresses();
        let mut failed = false;
        for dns in &targets.config.dns_sd_configs {
            for name in &dns.names {
                let resolved = discovery::look_up(dns, name).await.inspect_err(|error| {
                    tracing::warn!(name, %error, "failed to resolve Alertmanager name");
                });
                failed |= resolved.is_err();
                let all = resolved.iter().flatten();
                addresses.extend(all.filter_map(|(host, labels)| targets.address(host, labels)));
            }
        }
        if !failed {
            targets.set_addresses(addresses);
        }
        drop(targets);
        tokio::time::sleep(interval).await;
    }
}
