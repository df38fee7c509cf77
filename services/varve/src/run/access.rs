//! TLS and authentication for the listeners of this process.

use std::sync::Arc;

use varve_auth::{Authenticator, DeniedWrites, WebConfig};
use varve_config::Config;
use varve_tls::{Acceptor, Connector};
use varve_wire::v1::ClusterProblem;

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

/// Returns the problem for the recently denied writes of one user.
pub(super) fn denial_problem(DeniedWrites { user, is_forbidden }: DeniedWrites) -> ClusterProblem {
    let is_notice = user.is_none();
    let client = user.map_or("an unknown client".to_owned(), |user| format!("user {user}"));
    let (cause, remedy) = match is_forbidden {
        true => {
            ("are not permitted", "check the user's allow and tenants, and the sender's tenant")
        }
        false => (
            "have invalid credentials",
            "add the sender's token or password again until the sender has the new one",
        ),
    };
    ClusterProblem {
        summary: format!(
            "writes of {client} were denied in the last five minutes, because they {cause}"
        ),
        impact: "Prometheus does not retry these requests, so their samples are lost".to_owned(),
        remedy: format!("{remedy}; the audit log has the client's address"),
        runbook: "VarveWritesDenied".to_owned(),
        group: if is_notice { "" } else { "users have denied writes" }.to_owned(),
        is_notice,
        ..ClusterProblem::default()
    }
}
