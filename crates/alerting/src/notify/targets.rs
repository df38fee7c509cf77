//! The discovered Alertmanagers. Each has its own queue, so an unavailable one does not delay the
//! others.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use varve_model::Labels;
use varve_relabel::{Rule as Relabel, relabel};
use varve_runtime::memory::MemoryPool;

use super::PostableAlert;
use super::client::Client;
use super::{discovery, queue};
use crate::AlertmanagerConfig;

/// Maximum number of alerts in one request.
pub(super) const MAX_BATCH_SIZE: usize = 256;

/// The Alertmanagers of one entry of `ruler.alerting.alertmanagers` or of the limit `alertmanagers`.
pub(super) struct Targets {
    config: AlertmanagerConfig,
    client: Client,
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
            varve_runtime::spawn(refresh_dns(
                Arc::downgrade(&targets),
                interval.max(Duration::from_secs(1)),
            ));
        }
        targets
    }

    /// Returns the relabeling rules for the alerts that are sent to these Alertmanagers.
    pub(super) fn alert_relabeling(&self) -> &[Relabel] {
        &self.config.alert_relabel_configs
    }

    pub(super) fn addresses(&self) -> Vec<String> {
        self.queues.lock().keys().cloned().collect()
    }

    /// Returns the URL and error of each Alertmanager whose last request failed recently.
    pub(super) fn failing(&self) -> Vec<(String, String)> {
        self.client.failing()
    }

    pub(super) fn send(&self, alerts: &[PostableAlert]) {
        for (address, queue) in &*self.queues.lock() {
            let dropped = queue.send(alerts);
            if dropped > 0 {
                self.client.record_dropped(address, dropped);
            }
        }
    }

    fn static_addresses(&self) -> Vec<String> {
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
        Some(format!(
            "{}://{}{slash}{path}",
            relabeled.get("__scheme__"),
            relabeled.get("__address__")
        ))
    }

    /// Replaces the set of Alertmanagers, keeping the queue of each Alertmanager that remains.
    fn set_addresses(&self, addresses: Vec<String>) {
        let mut queues = self.queues.lock();
        queues.retain(|address, _| addresses.contains(address));
        for address in addresses {
            queues.entry(address).or_insert_with_key(|address| {
                let (sender, receiver) = queue::channel(&self.queue_memory);
                varve_runtime::spawn(deliver(self.client.clone(), address.clone(), receiver));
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
                match discovery::look_up(dns, name).await {
                    Ok(all) => {
                        addresses.extend(
                            all.iter().filter_map(|(host, labels)| targets.address(host, labels)),
                        );
                    }
                    Err(error) => {
                        tracing::warn!(name, %error, "failed to resolve Alertmanager name");
                        failed = true;
                    }
                }
            }
        }
        addresses.sort();
        addresses.dedup();
        if !failed {
            targets.set_addresses(addresses);
        }
        drop(targets);
        tokio::time::sleep(interval).await;
    }
}

/// Sends the queued alerts in batches until the queue is closed.
async fn deliver(client: Client, address: String, mut queue: queue::Receiver) {
    while let Some(batch) = queue.next_batch(MAX_BATCH_SIZE).await {
        client.post(&address, &batch).await;
    }
}
