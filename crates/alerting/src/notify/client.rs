//! The HTTP client for one set of Alertmanagers.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use reqwest::StatusCode;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use tokio::sync::watch;
use varve_model::with_causes;
use varve_runtime::{Files, watch_files};
use varve_tls::{ClientTls, redirect_policy};

use super::{PostableAlert, queue};
use crate::AlertmanagerConfig;
use crate::metrics::Metrics;

/// Time for which a failed request makes an Alertmanager count as failing. Firing alerts are resent
/// at shorter intervals, so a persistent failure stays visible.
const FAILURE_RETENTION: Duration = Duration::from_secs(300);

/// The header by which a multi-tenant Alertmanager, such as Mimir's, identifies the tenant.
const TENANT_HEADER: &str = "X-Scope-OrgID";

/// Maximum number of alerts in one request.
pub(super) const MAX_BATCH_SIZE: usize = 256;
/// Maximum length of the part of an error response that is reported, in bytes.
const MAX_ERROR_BYTES: usize = 500;

/// A recent failure to deliver alerts to one Alertmanager.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DeliveryFailure {
    /// The URL of the Alertmanager.
    pub address: String,
    /// The tenant whose batch had invalid alerts, if the Alertmanager is otherwise working. It has
    /// then stored the valid alerts of the batch.
    pub refused_tenant: Option<String>,
    /// The connection error, or the status and the start of the response.
    pub error: String,
}

/// The last failure of each URL, and its time.
type Failures = BTreeMap<String, (Instant, DeliveryFailure)>;

/// An HTTP client with the credentials and TLS settings of one Alertmanager set.
#[derive(Clone)]
pub(super) struct Client {
    /// The HTTP client, or the error that every request fails with until its files can be read. It is
    /// replaced when a credential or certificate file changes.
    http: watch::Receiver<Arc<Result<reqwest::Client, String>>>,
    metrics: Metrics,
    failed: Arc<Mutex<Failures>>,
}

/// Returns the trimmed contents of `file` if it is set, and `text` otherwise.
fn secret(files: &mut Files, text: &str, file: Option<&PathBuf>) -> Result<String, String> {
    match file {
        None => Ok(text.to_owned()),
        Some(path) => Ok(files.read_text(path)?.trim().to_owned()),
    }
}

/// Builds an HTTP client from the certificates and secrets that `config` refers to.
pub(super) fn http_client(
    files: &mut Files,
    config: &AlertmanagerConfig,
) -> Result<reqwest::Client, String> {
    let AlertmanagerConfig { tls_config: tls, authorization, basic_auth, timeout, .. } = config;
    let identity = tls.cert_file.as_deref().zip(tls.key_file.as_deref());
    let builder = ClientTls::read(files, tls.ca_file.as_deref(), identity)?
        .insecure_skip_verify(tls.insecure_skip_verify)
        .http_client();
    let mut headers = HeaderMap::new();
    let mut authorize = |scheme: &str, credentials: String| {
        let value = HeaderValue::from_str(&format!("{scheme} {credentials}"));
        let mut value = value.map_err(|e| format!("invalid authorization: {e}"))?;
        value.set_sensitive(true);
        Ok::<_, String>(headers.insert(AUTHORIZATION, value))
    };
    if let Some(auth) = authorization {
        authorize(&auth.kind, secret(files, &auth.credentials, auth.credentials_file.as_ref())?)?;
    } else if let Some(auth) = basic_auth {
        let password = secret(files, &auth.password, auth.password_file.as_ref())?;
        authorize("Basic", STANDARD.encode(format!("{}:{password}", auth.username)))?;
    }
    let builder = builder.redirect(redirect_policy(!headers.is_empty())).timeout(timeout.0);
    builder.default_headers(headers).build().map_err(|e| with_causes(&e))
}

impl Client {
    /// Creates a client for `ruler.alerting`. Fails if a certificate or secret cannot be read.
    pub(super) fn new(config: &AlertmanagerConfig, metrics: Metrics) -> Result<Self, String> {
        let config = config.clone();
        let read = move |files: &mut Files| http_client(files, &config).map(Ok);
        let http = watch_files("Alertmanager credentials", read);
        let http = http.map_err(|e| format!("ruler.alerting: {e}"))?;
        Ok(Self { http, metrics, failed: Arc::default() })
    }

    /// Creates a client for a tenant. If a certificate or secret cannot be read, only the requests
    /// of this client fail.
    pub(super) fn for_tenant(config: &AlertmanagerConfig, metrics: Metrics) -> Self {
        let config = config.clone();
        let read = move |files: &mut Files| Ok(http_client(files, &config));
        let http = watch_files("Alertmanager credentials", read)
            .unwrap_or_else(|error| watch::channel(Arc::new(Err(error))).1);
        Self { http, metrics, failed: Arc::default() }
    }

    /// Returns the recent failure of each Alertmanager that has one.
    pub(super) fn failing(&self) -> Vec<DeliveryFailure> {
        let mut failed = self.failed.lock();
        failed.retain(|_, (at, _)| at.elapsed() < FAILURE_RETENTION);
        failed.values().map(|(_, failure)| failure.clone()).collect()
    }

    /// Counts alerts that were dropped because the queue was full or a request failed.
    pub(super) fn record_dropped(&self, address: &str, alerts: u64) {
        self.metrics.alerts_dropped.with_label_values(&[address]).inc_by(alerts);
    }

    /// Sends the queued alerts to one Alertmanager, without retries, until the queue is closed.
    pub(super) async fn deliver(self, address: String, mut queue: queue::Receiver) {
        while let Some(batch) = queue.next_batch(MAX_BATCH_SIZE).await {
            let (alerts, tenant) = (batch.len() as u64, batch.first().map_or("", |a| &a.tenant));
            let Err((status, error)) = self.post(&address, tenant, &batch).await else {
                // The success of another batch does not show that the invalid alerts are gone.
                let is_unresolved =
                    |url: &String, (_, failure): &mut (Instant, DeliveryFailure)| {
                        *url != address || failure.refused_tenant.is_some()
                    };
                self.failed.lock().retain(is_unresolved);
                self.metrics.alerts_sent.with_label_values(&[&address]).inc_by(alerts);
                continue;
            };
            tracing::error!(alertmanager = address, tenant, alerts, error, "failed to send alerts");
            self.record_dropped(&address, alerts);
            // Alertmanager stores the valid alerts of a batch before it returns 400. A proxy or a TLS
            // port returns the same status, but also for an empty batch.
            let is_partial = status == Some(StatusCode::BAD_REQUEST)
                && self.post(&address, tenant, &[]).await.is_ok();
            let refused_tenant = is_partial.then(|| tenant.to_owned());
            let failure = DeliveryFailure { address: address.clone(), refused_tenant, error };
            self.failed.lock().insert(address.clone(), (Instant::now(), failure));
        }
    }

    /// Sends one batch. An error has the status of the response, if there was one, and a description.
    async fn post(
        &self,
        address: &str,
        tenant: &str,
        alerts: &[PostableAlert],
    ) -> Result<(), (Option<StatusCode>, String)> {
        let http = (**self.http.borrow()).clone().map_err(|error| (None, error))?;
        let request = http.post(address).header(TENANT_HEADER, tenant).json(alerts);
        let mut response = request.send().await.map_err(|error| (None, with_causes(&error)))?;
        let status = response.status();
        if status.is_success() {
            return Ok(());
        }
        // A tenant's server is not trusted, so the body is not read to its end.
        let start = response.chunk().await.ok().flatten().unwrap_or_default();
        let text = String::from_utf8_lossy(&start[..start.len().min(MAX_ERROR_BYTES)]);
        Err((Some(status), format!("{status}: {text}")))
    }
}
