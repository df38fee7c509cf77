//! Sends alerts to Alertmanagers.

mod client;
mod discovery;
mod routing;
mod targets;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;
use prometheus::Registry;
use serde::Serialize;
use varve_model::Labels;
use varve_model::date::CivilTime;
use varve_relabel::{Rule as Relabel, relabel};
use varve_runtime::Files;

use crate::alerts::Alert;
use crate::metrics::Metrics;
use crate::{AlertingConfig, AlertmanagerConfig};
use client::{Client, Transport};
use routing::Routing;
use targets::Targets;

/// An alert that is due to be sent, before relabeling.
#[derive(Clone, Debug)]
struct OutgoingAlert {
    labels: Labels,
    annotations: BTreeMap<String, String>,
    starts_ms: i64,
    ends_ms: i64,
    /// The expression of the alerting rule, for the generator URL.
    expr: String,
}

/// An alert in the format of the Alertmanager v2 API.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct PostableAlert {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    annotations: BTreeMap<String, String>,
    ends_at: String,
    starts_at: String,
    #[serde(rename = "generatorURL")]
    generator_url: String,
    labels: BTreeMap<String, String>,
}

/// Reads the certificates and secrets that `sets` refer to, and returns the errors. Each error starts
/// with `setting`.
pub fn check_files(setting: &str, sets: &[AlertmanagerConfig]) -> Vec<String> {
    let errors = sets.iter().filter_map(|set| Transport::read(&mut Files::default(), set).err());
    errors.map(|error| format!("{setting}: {error}")).collect()
}

/// Sends the alerts of each tenant to its configured and discovered Alertmanagers.
pub struct Notifier {
    external_labels: Labels,
    external_url: String,
    relabel: Vec<Relabel>,
    /// The Alertmanagers of `ruler.alerting`, for the tenants whose limits list none.
    shared: Vec<Arc<Targets>>,
    routing: RwLock<Arc<Routing>>,
    metrics: Metrics,
}

impl Notifier {
    /// Creates a notifier and spawns its discovery and delivery tasks, which stop when it is
    /// dropped.
    ///
    /// `external_labels` are added to alerts that lack them. `external_url` is the base of
    /// generator URLs.
    ///
    /// # Errors
    /// Fails if a certificate or secret cannot be read, or the metrics are already registered.
    pub fn new(
        config: &AlertingConfig,
        external_labels: Labels,
        external_url: &str,
        registry: &Registry,
    ) -> Result<Self, String> {
        let AlertingConfig { alert_relabel_configs, alertmanagers } = config;
        let metrics = Metrics::new(registry).map_err(|e| e.to_string())?;
        let set = |config: &AlertmanagerConfig| {
            let client = Client::new(config, metrics.clone())?;
            Ok(Targets::start(config.clone(), client))
        };
        Ok(Self {
            external_labels,
            external_url: external_url.to_owned(),
            relabel: alert_relabel_configs.clone(),
            shared: alertmanagers.iter().map(set).collect::<Result<_, String>>()?,
            routing: RwLock::default(),
            metrics,
        })
    }

    /// Replaces the Alertmanagers that the limits configure. `default` applies to the tenants that
    /// are not in `tenants`. An empty list selects the Alertmanagers of `ruler.alerting`.
    ///
    /// Alerts that are already queued for a removed Alertmanager are still sent to it.
    pub fn set_tenant_alertmanagers<'a>(
        &self,
        default: &[AlertmanagerConfig],
        tenants: impl Iterator<Item = (&'a str, &'a [AlertmanagerConfig])>,
    ) {
        let updated = self.routing().updated(default, tenants, &self.metrics);
        *self.routing.write() = Arc::new(updated);
    }

    fn routing(&self) -> Arc<Routing> {
        Arc::clone(&self.routing.read())
    }

    fn targets_of(&self, tenant: &str) -> Vec<Arc<Targets>> {
        self.routing().of(tenant).unwrap_or(&self.shared).to_vec()
    }

    /// Returns the URL under which users reach Varve, as used in links to alert expressions.
    pub fn external_url(&self) -> &str {
        &self.external_url
    }

    /// Returns the URLs to which the alerts of `tenant` are currently sent.
    pub fn addresses(&self, tenant: &str) -> Vec<String> {
        self.targets_of(tenant).iter().flat_map(|targets| targets.addresses()).collect()
    }

    /// Returns the URL and error of each Alertmanager whose last request failed recently.
    pub fn failing(&self) -> Vec<(String, String)> {
        let routing = self.routing();
        let all = self.shared.iter().chain(routing.all());
        let mut failing: Vec<_> = all.flat_map(|targets| targets.failing()).collect();
        failing.sort_unstable();
        failing
    }

    /// Queues the tenant's `alerts` that are due at `at` and marks them as sent. All times are in
    /// milliseconds.
    ///
    /// The end time of a firing alert is set to four times `interval` or `resend_delay` (whichever
    /// is longer) in the future. The alert therefore stays active through two failed evaluations
    /// and two failed requests. If it is not resent by its end time, the Alertmanager resolves it.
    pub fn send_due<'a>(
        &self,
        tenant: &str,
        alerts: impl Iterator<Item = &'a mut Alert>,
        at: i64,
        (interval, resend_delay): (i64, i64),
        expr: &str,
    ) {
        let until = at + 4 * interval.max(resend_delay);
        let due = alerts.filter(|alert| alert.is_due(at, resend_delay));
        let outgoing = due.map(|alert| {
            alert.sent_ms = Some(at);
            OutgoingAlert {
                labels: alert.labels.clone(),
                annotations: alert.annotations.clone(),
                starts_ms: alert.fired_ms.unwrap_or(at),
                ends_ms: alert.resolved_ms.unwrap_or(until),
                expr: expr.to_owned(),
            }
        });
        self.send(tenant, outgoing.collect());
    }

    /// Relabels and queues alerts. Failed requests are not retried, because alerts that are still
    /// relevant are resent anyway.
    fn send(&self, tenant: &str, alerts: Vec<OutgoingAlert>) {
        if alerts.is_empty() {
            return;
        }
        let relabeled = |alert: &OutgoingAlert| {
            let mut labels = alert.labels.builder();
            for (name, value) in &self.external_labels {
                if alert.labels.get(name).is_empty() {
                    labels.set(name, value);
                }
            }
            Some((relabel(&labels.build(), &self.relabel)?, alert.clone()))
        };
        let alerts: Vec<(Labels, OutgoingAlert)> = alerts.iter().filter_map(relabeled).collect();
        for targets in self.targets_of(tenant) {
            let postable = alerts.iter().filter_map(|(labels, alert)| {
                let labels = relabel(labels, targets.alert_relabeling())?;
                Some(self.to_postable(&labels, alert))
            });
            targets.send(&postable.collect::<Vec<_>>());
        }
    }

    fn to_postable(&self, labels: &Labels, alert: &OutgoingAlert) -> PostableAlert {
        let expr = varve_template::query_escape(&alert.expr);
        let base_url = self.external_url.trim_end_matches('/');
        PostableAlert {
            annotations: alert.annotations.clone(),
            ends_at: rfc3339(alert.ends_ms),
            starts_at: rfc3339(alert.starts_ms),
            generator_url: format!("{base_url}/graph?g0.expr={expr}&g0.tab=1"),
            labels: labels
                .iter()
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
        }
    }
}

/// Formats milliseconds since the epoch like `2000-01-01T00:05:01.524Z`.
fn rfc3339(ms: i64) -> String {
    format!("{}.{:03}Z", CivilTime::from_unix(ms.div_euclid(1_000)), ms.rem_euclid(1_000))
}
