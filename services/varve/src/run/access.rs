//! TLS and authentication for the listeners of this process.

use varve_auth::{AccessPolicy, DeniedWrites, Mistake, WebConfig};
use varve_config::Config;
use varve_tls::{Acceptor, Connector};
use varve_wire::v1::ClusterProblem;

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

/// Returns the access rules of all listeners.
pub(super) fn policy(config: &Config) -> Result<AccessPolicy, String> {
    let (web, auth) = (config.server.web_config_file.clone(), config.auth.clone());
    AccessPolicy::new(web, auth, config.server.remote_admin).map_err(|e| format!("auth: {e}"))
}

/// Returns the problems with this process's users.
pub(super) fn problems(access: &AccessPolicy) -> Vec<ClusterProblem> {
    let Some(users) = access.authenticator() else { return Vec::new() };
    let mistakes = users.mistakes().into_iter().map(mistake_problem);
    mistakes.chain(users.denied_writes().into_iter().map(denial_problem)).collect()
}

fn mistake_problem(mistake: Mistake) -> ClusterProblem {
    let is_notice = matches!(mistake, Mistake::EmptyFile(_));
    let (impact, remedy) = match mistake {
        Mistake::Settings(_) => (
            "requests of users that are missing from the file fail, other users keep their last valid \
             permissions, and a restart may fail",
            "fix the file, and verify it with `varve config check`",
        ),
        Mistake::Credential(_) => (
            "requests with the affected credentials are denied",
            "fix the file, and verify it with `varve config check`",
        ),
        Mistake::EmptyFile(_) => ("the user is disabled", "add a credential, or remove the user"),
    };
    ClusterProblem {
        summary: mistake.text().to_owned(),
        impact: impact.to_owned(),
        remedy: remedy.to_owned(),
        group: if is_notice { "" } else { "user files have mistakes" }.to_owned(),
        is_notice,
        ..ClusterProblem::default()
    }
}

/// Returns the problem for the recently denied writes of one user.
fn denial_problem(DeniedWrites { user, is_forbidden }: DeniedWrites) -> ClusterProblem {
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
