//! The HTTP client for one set of Alertmanagers.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use tokio::sync::watch;
use varve_model::with_causes;
use varve_runtime::{Files, watch_files};
use varve_tls::{ClientTls, redirect_policy};

use super::PostableAlert;
use crate::AlertmanagerConfig;
use crate::metrics::Metrics;

/// Time for which a failed request makes an Alertmanager count as failing. Firing alerts are resent
/// at shorter intervals, so a persistent failure stays visible.
const FAILURE_RETENTION: Duration = Duration::from_secs(300);

/// The header by which a multi-tenant Alertmanager, such as Mimir's, identifies the tenant.
const TENANT_HEADER: &str = "X-Scope-OrgID";

/// Maximum length of the part of an error response that is reported, in bytes.
const MAX_ERROR_BYTES: usize = 500;

/// An HTTP client with the credentials and TLS settings of one Alertmanager set.
#[derive(Clone)]
pub(super) struct Client {
    /// The transport, or the error that every request fails with until its files can be read.
    transport: watch::Receiver<Arc<Result<Transport, String>>>,
    metrics: Metrics,
    /// The time and error of the last request, for each URL whose last request failed.
    failed: Arc<Mutex<BTreeMap<String, (Instant, String)>>>,
}

/// The parts of a client that are replaced when a credential or certificate file changes.
pub(super) struct Transport {
    client: reqwest::Client,
    user: Option<(String, String)>,
}

/// Returns the trimmed contents of `file` if it is set, and `text` otherwise.
fn secret(files: &mut Files, text: &str, file: Option<&PathBuf>) -> Result<String, String> {
    match file {
        None => Ok(text.to_owned()),
        Some(path) => Ok(files.read_text(path)?.trim().to_owned()),
    }
}

impl Transport {
    pub(super) fn read(files: &mut Files, config: &AlertmanagerConfig) -> Result<Self, String> {
        let tls = &config.tls_config;
        let identity = tls.cert_file.as_deref().zip(tls.key_file.as_deref());
        let mut builder = ClientTls::read(files, tls.ca_file.as_deref(), identity)?
            .insecure_skip_verify(tls.insecure_skip_verify)
            .http_client()
            .redirect(redirect_policy(
                config.authorization.is_some() || config.basic_auth.is_some(),
            ))
            .timeout(config.timeout.0);
        if let Some(auth) = &config.authorization {
            let credentials = secret(files, &auth.credentials, auth.credentials_file.as_ref())?;
            let value = HeaderValue::from_str(&format!("{} {credentials}", auth.kind));
            let mut value = value.map_err(|e| format!("invalid authorization: {e}"))?;
            value.set_sensitive(true);
            builder = builder.default_headers(HeaderMap::from_iter([(AUTHORIZATION, value)]));
        }
        let user = config.basic_auth.as_ref().map(|auth| {
            let password = secret(files, &auth.password, auth.password_file.as_ref());
            password.map(|password| (auth.username.clone(), password))
        });
        Ok(Self { client: builder.build().map_err(|e| with_causes(&e))?, user: user.transpose()? })
    }

    fn request(&self, address: &str) -> reqwest::RequestBuilder {
        let request = self.client.post(address);
        match &self.user {
            Some((user, password)) => request.basic_auth(user, Some(password)),
            None => request,
        }
    }
}

impl Client {
    /// Creates a client for `ruler.alerting`. Fails if a certificate or secret cannot be read.
    pub(super) fn new(config: &AlertmanagerConfig, metrics: Metrics) -> Result<Self, String> {
        let config = config.clone();
        let read = move |files: &mut Files| Transport::read(files, &config).map(Ok);
        let transport = watch_files("Alertmanager credentials", read);
        let transport = transport.map_err(|e| format!("ruler.alerting: {e}"))?;
        Ok(Self { transport, metrics, failed: Arc::default() })
    }

    /// Creates a client for a tenant. If a certificate or secret cannot be read, only the requests
    /// of this client fail.
    pub(super) fn for_tenant(config: &AlertmanagerConfig, metrics: Metrics) -> Self {
        let config = config.clone();
        let read = move |files: &mut Files| Ok(Transport::read(files, &config));
        let transport = watch_files("Alertmanager credentials", read)
            .unwrap_or_else(|error| watch::channel(Arc::new(Err(error))).1);
        Self { transport, metrics, failed: Arc::default() }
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

    /// Sends alerts of one tenant to one Alertmanager, without retries.
    pub(super) async fn post(&self, address: &str, alerts: &[PostableAlert]) {
        let result = self.try_post(address, alerts).await;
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

    async fn try_post(&self, address: &str, alerts: &[PostableAlert]) -> Result<(), String> {
        let tenant = alerts.first().map_or("", |alert| &alert.tenant);
        let request = match &**self.transport.borrow() {
            Ok(transport) => transport.request(address).header(TENANT_HEADER, tenant).json(alerts),
            Err(error) => return Err(error.clone()),
        };
        let mut response = request.send().await.map_err(|error| with_causes(&error))?;
        let status = response.status();
        if status.is_success() {
            return Ok(());
        }
        // A tenant's server is not trusted, so the body is not read to its end.
        let start = response.chunk().await.ok().flatten().unwrap_or_default();
        let text = String::from_utf8_lossy(&start[..start.len().min(MAX_ERROR_BYTES)]);
        Err(format!("{status}: {text}"))
    }
}
