//! The HTTP client for one set of Alertmanagers.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use reqwest::{Certificate, Identity};

use super::PostableAlert;
use crate::AlertmanagerConfig;
use crate::metrics::Metrics;

/// Time for which a failed request makes an Alertmanager count as failing. Firing alerts are resent
/// at shorter intervals, so a persistent failure stays visible.
const FAILURE_RETENTION: Duration = Duration::from_secs(300);

/// An HTTP client with the credentials and TLS settings of one Alertmanager set.
#[derive(Clone)]
pub(super) struct Client {
    client: reqwest::Client,
    user: Option<(String, String)>,
    metrics: Metrics,
    /// The time and error of the last request, for each URL whose last request failed.
    failed: Arc<Mutex<BTreeMap<String, (Instant, String)>>>,
}

fn read(path: &PathBuf) -> Result<Vec<u8>, String> {
    std::fs::read(path)
        .map_err(|e| format!("ruler.alerting: failed to read {}: {e}", path.display()))
}

/// Returns the trimmed contents of `file` if it is set, and `text` otherwise.
fn secret(text: &str, file: Option<&PathBuf>) -> Result<String, String> {
    match file {
        None => Ok(text.to_owned()),
        Some(path) => Ok(String::from_utf8_lossy(&read(path)?).trim().to_owned()),
    }
}

impl Client {
    pub(super) fn new(config: &AlertmanagerConfig, metrics: Metrics) -> Result<Self, String> {
        let error = |e: &dyn std::fmt::Display| format!("ruler.alerting: {e}");
        let mut builder = varve_tls::http_client().timeout(config.timeout.0);
        let tls = &config.tls_config;
        if let Some(path) = &tls.ca_file {
            let certificates = Certificate::from_pem_bundle(&read(path)?).map_err(|e| error(&e))?;
            builder = builder.tls_certs_merge(certificates);
        }
        if let (Some(certificate), Some(key)) = (&tls.cert_file, &tls.key_file) {
            let pem = [read(certificate)?, read(key)?].concat();
            builder = builder.identity(Identity::from_pem(&pem).map_err(|e| error(&e))?);
        }
        if tls.insecure_skip_verify {
            builder = builder.tls_danger_accept_invalid_certs(true);
        }
        if let Some(auth) = &config.authorization {
            let credentials = secret(&auth.credentials, auth.credentials_file.as_ref())?;
            let value = HeaderValue::from_str(&format!("{} {credentials}", auth.kind));
            let mut value = value.map_err(|e| error(&e))?;
            value.set_sensitive(true);
            builder = builder.default_headers(HeaderMap::from_iter([(AUTHORIZATION, value)]));
        }
        let user = config.basic_auth.as_ref().map(|auth| {
            Ok::<_, String>((
                auth.username.clone(),
                secret(&auth.password, auth.password_file.as_ref())?,
            ))
        });
        let client = builder.build().map_err(|e| error(&e))?;
        Ok(Self { client, user: user.transpose()?, metrics, failed: Arc::default() })
    }

    /// Returns the URL and error of each Alertmanager whose last request failed recently.
    pub(super) fn failing(&self) -> Vec<(String, String)> {
        let mut failed = self.failed.lock();
        failed.retain(|_, (at, _)| at.elapsed() < FAILURE_RETENTION);
        failed.iter().map(|(address, (_, error))| (address.clone(), error.clone())).collect()
    }

    /// Counts alerts that were dropped because the queue was full.
    pub(super) fn record_dropped(&self, address: &str, alerts: u64) {
        self.metrics.alerts_dropped.with_label_values(&[address]).inc_by(alerts);
    }

    /// Sends alerts to one Alertmanager, without retries.
    pub(super) async fn post(&self, address: &str, alerts: &[PostableAlert]) {
        let mut request = self.client.post(address).json(alerts);
        if let Some((user, password)) = &self.user {
            request = request.basic_auth(user, Some(password));
        }
        let result = match request.send().await {
            Ok(response) if response.status().is_success() => Ok(()),
            Ok(response) => {
                let status = response.status();
                let text = response.text().await.unwrap_or_default();
                Err(format!("{status}: {}", text.chars().take(500).collect::<String>()))
            }
            Err(error) => Err(error.to_string()),
        };
        let counter = match &result {
            Ok(()) => {
                self.failed.lock().remove(address);
                &self.metrics.alerts_sent
            }
            Err(error) => {
                self.failed.lock().insert(address.to_owned(), (Instant::now(), error.clone()));
                tracing::error!(
                    alertmanager = address,
                    alerts = alerts.len(),
                    error,
                    "failed to send alerts"
                );
                &self.metrics.alerts_dropped
            }
        };
        counter.with_label_values(&[address]).inc_by(alerts.len() as u64);
    }
}
