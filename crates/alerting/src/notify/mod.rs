//! Sends alerts to Alertmanagers.
//!
//! A client is built from one configuration entry and sends only to the addresses of that entry, so
//! credentials never reach other addresses. Tenants share a client and its queues only if their
//! entries are equal.

mod client;
mod discovery;
mod queue;
mod targets;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;
use prometheus::Registry;
use serde::{Serialize, Serializer};
use varve_model::date::CivilTime;
use varve_model::{Labels, TenantId};
use varve_relabel::{Rule as Relabel, relabel};
use varve_runtime::Files;
use varve_runtime::memory::MemoryPool;

use crate::alerts::{TENANT_LABEL, serialize_labels};
use crate::metrics::Metrics;
use crate::{AlertSink, AlertingConfig, AlertmanagerConfig, OutgoingAlert};
pub use client::DeliveryFailure;
use client::{Client, MAX_BATCH_SIZE, http_client};
use targets::Targets;

/// Maximum length of an expression in a generator URL, in bytes. Each alert repeats the URL.
const MAX_LINKED_EXPR_BYTES: usize = 8 << 10;
/// Memory of a queued alert apart from its text, in bytes.
const POSTABLE_OVERHEAD: usize = 1024;

/// An alert in the format of the Alertmanager v2 API.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct PostableAlert {
    #[serde(skip)]
    tenant: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    annotations: BTreeMap<String, String>,
    ends_at: String,
    starts_at: String,
    /// The link to the rule's expression, which the alerts of one evaluation share.
    #[serde(rename = "generatorURL", serialize_with = "serialize_text")]
    generator_url: Arc<str>,
    #[serde(serialize_with = "serialize_labels")]
    labels: Labels,
}

fn serialize_text<S: Serializer>(text: &str, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(text)
}

impl PostableAlert {
    /// Returns the approximate memory in bytes, without a URL that is shared with the `adjacent` alert
    /// in the queue.
    fn memory(&self, adjacent: Option<&Self>) -> u64 {
        let url = &self.generator_url;
        let is_shared = adjacent.is_some_and(|other| Arc::ptr_eq(&other.generator_url, url));
        let url_bytes = if is_shared { 0 } else { url.len() };
        let annotations = self.annotations.iter().map(|(name, text)| (&**name, &**text));
        let pairs = self.labels.iter().chain(annotations);
        let text: usize = pairs.map(|(name, value)| name.len() + value.len()).sum();
        (POSTABLE_OVERHEAD + url_bytes + text) as u64
    }
}

/// Reads the certificates and secrets that `sets` refer to, and returns the errors. Each error starts
/// with `setting`.
pub fn check_files(setting: &str, sets: &[AlertmanagerConfig]) -> Vec<String> {
    let errors = sets.iter().filter_map(|set| http_client(&mut Files::default(), set).err());
    errors.map(|error| format!("{setting}: {error}")).collect()
}

/// The Alertmanagers that the limits configure. Tenants share a client and its queues only if their
/// entries are equal, so credentials never reach the addresses of another entry.
#[derive(Default)]
struct Routing {
    /// The Alertmanagers of the tenants that have no limits of their own.
    default: Vec<Arc<Targets>>,
    tenants: HashMap<String, Vec<Arc<Targets>>>,
    /// All Alertmanagers, by the debug representation of their entry.
    entries: HashMap<String, Arc<Targets>>,
}

/// Sends the alerts of each tenant to its configured and discovered Alertmanagers.
pub struct Notifier {
    external_labels: Labels,
    external_url: String,
    relabel: Vec<Relabel>,
    /// The Alertmanagers of `ruler.alerting`, for the tenants whose limits list none.
    shared: Vec<Arc<Targets>>,
    routing: RwLock<Routing>,
    labels_tenants: AtomicBool,
    queue_memory: MemoryPool,
    metrics: Metrics,
    observer: Option<Arc<dyn AlertSink>>,
}

impl Notifier {
    /// Creates a notifier and spawns its discovery and delivery tasks, which stop when it is
    /// dropped.
    ///
    /// `external_labels` are added to alerts that lack them. `external_url` is the base of
    /// generator URLs. `max_queue_bytes` limits the memory of each Alertmanager's queue. All queues
    /// together use at most three times as much.
    ///
    /// # Errors
    /// Fails if a certificate or secret cannot be read, or the metrics are already registered.
    pub fn new(
        config: &AlertingConfig,
        external_labels: Labels,
        external_url: &str,
        max_queue_bytes: usize,
        registry: &Registry,
    ) -> Result<Self, String> {
        let AlertingConfig { alert_relabel_configs, alertmanagers } = config;
        let metrics = Metrics::new(registry).map_err(|e| e.to_string())?;
        let queue_memory = queue::pool(max_queue_bytes);
        let set = |config: &AlertmanagerConfig| {
            let client = Client::new(config, metrics.clone())?;
            Ok(Targets::start(config.clone(), client, queue_memory.clone()))
        };
        Ok(Self {
            external_labels,
            external_url: external_url.to_owned(),
            relabel: alert_relabel_configs.clone(),
            shared: alertmanagers.iter().map(set).collect::<Result<_, String>>()?,
            routing: RwLock::default(),
            labels_tenants: AtomicBool::new(false),
            queue_memory,
            metrics,
            observer: None,
        })
    }

    /// Also passes all alerts to `observer` if it is `Some`, before they are relabeled.
    pub fn with_observer(self, observer: Option<Arc<dyn AlertSink>>) -> Self {
        Self { observer, ..self }
    }

    /// Replaces the Alertmanagers that the limits configure. `default` applies to the tenants that
    /// are not in `tenants`. An empty list selects the Alertmanagers of `ruler.alerting`.
    ///
    /// Unchanged entries keep their queues and addresses. Alerts that are already queued for a removed
    /// Alertmanager are still sent to it.
    pub fn set_tenant_alertmanagers<'a>(
        &self,
        default: &[AlertmanagerConfig],
        tenants: impl Iterator<Item = (&'a str, &'a [AlertmanagerConfig])>,
    ) {
        let mut entries: HashMap<String, Arc<Targets>> = HashMap::new();
        let mut targets = |config: &AlertmanagerConfig| {
            let entry = entries.entry(format!("{config:?}")).or_insert_with_key(|key| {
                let unchanged = self.routing.read().entries.get(key).cloned();
                unchanged.unwrap_or_else(|| {
                    let client = Client::for_tenant(config, self.metrics.clone());
                    Targets::start(config.clone(), client, self.queue_memory.clone())
                })
            });
            Arc::clone(entry)
        };
        let default = default.iter().map(&mut targets).collect();
        let tenants = tenants
            .map(|(tenant, all)| (tenant.to_owned(), all.iter().map(&mut targets).collect()))
            .collect();
        *self.routing.write() = Routing { default, tenants, entries };
    }

    /// Adds the label `varve_tenant` to the alerts that begin to fire from now on, so that equal alerts
    /// of two tenants do not resolve each other. The tenant `anonymous` never gets the label.
    pub fn label_tenants(&self) {
        self.labels_tenants.store(true, Ordering::Relaxed);
    }

    fn targets_of(&self, tenant: &str) -> Vec<Arc<Targets>> {
        let routing = self.routing.read();
        let own = routing.tenants.get(tenant).unwrap_or(&routing.default);
        if own.is_empty() { self.shared.clone() } else { own.clone() }
    }

    /// Returns the URL under which users reach Varve, as used in links to alert expressions.
    pub fn external_url(&self) -> &str {
        &self.external_url
    }

    /// Returns the URLs to which the alerts of `tenant` are currently sent.
    pub fn addresses(&self, tenant: &str) -> Vec<String> {
        self.targets_of(tenant).iter().flat_map(|targets| targets.addresses()).collect()
    }

    /// Returns the Alertmanagers whose last request failed, or that have refused alerts, in the last
    /// five minutes.
    pub fn failing(&self) -> Vec<DeliveryFailure> {
        let routing = self.routing.read();
        let all = self.shared.iter().chain(routing.entries.values());
        let mut failing: Vec<_> = all.flat_map(|targets| targets.client.failing()).collect();
        failing.sort_unstable();
        failing
    }

    fn generator_url(&self, expr: &str) -> Arc<str> {
        let expr = if expr.len() <= MAX_LINKED_EXPR_BYTES { expr } else { "" };
        let expr = varve_template::query_escape(expr);
        let base_url = self.external_url.trim_end_matches('/');
        format!("{base_url}/graph?g0.expr={expr}&g0.tab=1").into()
    }
}

impl AlertSink for Notifier {
    /// Relabels and queues alerts. Failed requests are not retried, because alerts that are still
    /// relevant are resent anyway.
    fn send(&self, tenant: &str, alerts: Vec<OutgoingAlert>) {
        if alerts.is_empty() {
            return;
        }
        if let Some(observer) = &self.observer {
            observer.send(tenant, alerts.clone());
        }
        let relabeled = |alert: OutgoingAlert| {
            let mut labels = self.external_labels.overlaid(&alert.labels).builder();
            if alert.has_tenant_label {
                let is_anonymous = tenant == TenantId::anonymous().as_str();
                labels.set(TENANT_LABEL, if is_anonymous { "" } else { tenant });
            }
            Some(OutgoingAlert { labels: relabel(&labels.build(), &self.relabel)?, ..alert })
        };
        let alerts: Vec<OutgoingAlert> = alerts.into_iter().filter_map(relabeled).collect();
        for of_rule in alerts.chunk_by(|a, b| a.expr == b.expr) {
            let url = self.generator_url(&of_rule[0].expr);
            for targets in self.targets_of(tenant) {
                for batch in of_rule.chunks(MAX_BATCH_SIZE) {
                    let postable = batch.iter().filter_map(|alert| {
                        Some(PostableAlert {
                            labels: relabel(&alert.labels, &targets.config.alert_relabel_configs)?,
                            tenant: tenant.to_owned(),
                            annotations: alert.annotations.clone(),
                            ends_at: rfc3339(alert.ends_ms),
                            starts_at: rfc3339(alert.starts_ms),
                            generator_url: Arc::clone(&url),
                        })
                    });
                    targets.send(&postable.collect::<Vec<_>>());
                }
            }
        }
    }

    fn labels_tenants(&self) -> bool {
        self.labels_tenants.load(Ordering::Relaxed)
    }
}

/// Formats milliseconds since the epoch like `2000-01-01T00:05:01.524Z`.
fn rfc3339(ms: i64) -> String {
    format!("{}.{:03}Z", CivilTime::from_unix(ms.div_euclid(1_000)), ms.rem_euclid(1_000))
}
