//! The one access decision that all listeners and federated sources follow.
//!
//! | | Without users | With users |
//! |---|---|---|
//! | HTTP and OTLP | Open | The user's permissions |
//! | Control routes | Local clients, unless opened | The user's permissions |
//! | Default HTTP address | Loopback | Also the network interface |
//! | StoreAPI | Open | A client certificate |
//! | Federated sources without tenants of their own | All tenants | The default tenant |
//!
//! An HTTP listener that requires client certificates counts as authentication for the default
//! address and the StoreAPI. The gRPC port between nodes always requires the cluster secret.

use std::path::PathBuf;
use std::sync::Arc;

use varve_model::{Error, ErrorKind};
use varve_runtime::Files;
use varve_tls::{ClientAuth, ListenerTls};

use crate::{Authenticator, Section, WebConfig};

/// The access rules of a process. Users can be added while it runs, so no decision may be cached.
#[derive(Clone, Default)]
pub struct AccessPolicy {
    authenticator: Option<Arc<Authenticator>>,
    requires_certificates: bool,
    remote_admin: bool,
}

fn requires_certificates(tls: &ListenerTls) -> bool {
    tls.client_auth_type == ClientAuth::RequireAndVerifyClientCert
}

impl AccessPolicy {
    /// Creates the policy from `server.web_config_file`, the `auth` section and `server.remote_admin`.
    ///
    /// # Errors
    /// Fails if a settings file cannot be read or is invalid.
    pub fn new(web: Option<PathBuf>, auth: Section, remote_admin: bool) -> Result<Self, String> {
        let read = |path| WebConfig::read(&mut Files::default(), path);
        let tls = web.as_deref().map(read).transpose()?.unwrap_or_default().tls_server_config;
        Ok(Self {
            authenticator: Authenticator::new(web, auth)?.map(Arc::new),
            requires_certificates: requires_certificates(&tls),
            remote_admin,
        })
    }

    /// Returns the authenticator if users are configured or can be added without a restart.
    pub fn authenticator(&self) -> Option<&Arc<Authenticator>> {
        self.authenticator.as_ref()
    }

    /// Returns the authenticator if requests must identify a user.
    pub fn users(&self) -> Option<&Arc<Authenticator>> {
        self.authenticator().filter(|users| users.is_enabled())
    }

    /// Returns whether HTTP clients need any kind of credentials.
    pub fn requires_credentials(&self) -> bool {
        self.requires_certificates || self.users().is_some()
    }

    /// Checks a request without a user that changes the cluster, or reads its configuration or a
    /// profile. `is_local` is true for a direct loopback client.
    ///
    /// # Errors
    /// Returns `Forbidden` if the client may not control the cluster.
    pub fn check_control(&self, is_local: bool) -> Result<(), Error> {
        if is_local || self.remote_admin {
            return Ok(());
        }
        let text = "without authentication, this route accepts only direct loopback clients: send the \
                    request to 127.0.0.1 on a node, for example with kubectl exec or kubectl \
                    port-forward; to allow other clients, enable authentication or set \
                    server.remote_admin";
        Err(Error::new(ErrorKind::Forbidden, text))
    }

    /// Checks that a listener with the settings `tls`, whose protocol has no users, may serve series.
    ///
    /// # Errors
    /// Returns `Unauthenticated` if the listener would bypass authentication.
    pub fn check_listener(&self, tls: &ListenerTls) -> Result<(), Error> {
        if requires_certificates(tls) || !self.requires_credentials() {
            return Ok(());
        }
        let text = "authentication is enabled, so the StoreAPI must require client certificates: set \
                    client_ca_file and `client_auth_type: RequireAndVerifyClientCert` in \
                    federation.store_api.tls_server_config";
        Err(Error::new(ErrorKind::Unauthenticated, text))
    }
}
