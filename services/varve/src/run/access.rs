//! TLS and authentication for the listeners of this process.

use std::sync::Arc;

use varve_auth::{Authenticator, WebConfig};
use varve_config::Config;
use varve_tls::{Acceptor, Connector};

use super::listen::Listeners;
use crate::cli::Failure;

/// The TLS configuration of this process. `None` means plaintext.
pub(super) struct TlsEndpoints {
    /// TLS for the HTTP API.
    pub(super) http: Option<Acceptor>,
    /// TLS for incoming gRPC connections.
    pub(super) grpc: Option<Acceptor>,
    /// TLS for outgoing gRPC connections.
    pub(super) connector: Option<Connector>,
}

impl TlsEndpoints {
    /// Loads the configured certificates.
    ///
    /// # Errors
    /// Fails if a certificate or key cannot be loaded. The message names the setting and the file.
    pub(super) fn new(config: &Config) -> Result<Self, Failure> {
        let web = config.server.web_config_file.as_deref();
        let http = web.map(WebConfig::acceptor).transpose();
        let peers = &config.rpc.tls;
        let rpc = |e: String| format!("rpc.tls: {e}");
        Ok(Self {
            http: http.map_err(|e| format!("server.web_config_file: {e}"))?.flatten(),
            grpc: peers.is_enabled().then(|| peers.acceptor()).transpose().map_err(rpc)?,
            connector: peers.is_enabled().then(|| peers.connector()).transpose().map_err(rpc)?,
        })
    }
}

/// Returns the authenticator of the HTTP API, or `None` if authentication is not configured.
///
/// Logs a warning for each non-loopback listener that accepts unauthenticated requests.
pub(super) fn authenticator(
    config: &Config,
    listeners: &Listeners,
) -> Result<Option<Arc<Authenticator>>, Failure> {
    let authenticator =
        Authenticator::new(config.server.web_config_file.clone(), config.auth.clone());
    let authenticator = authenticator.map_err(|e| format!("auth: {e}"))?;
    if authenticator.as_ref().is_none_or(|auth| !auth.is_enabled()) {
        for listener in &listeners.http {
            let address = listener.local_addr()?;
            if !address.ip().is_loopback() {
                tracing::warn!(%address, "authentication is disabled: any client that reaches this address can read, \
                     write and delete all data; configure auth.inline.users or auth.file");
            }
        }
    }
    Ok(authenticator.map(Arc::new))
}
