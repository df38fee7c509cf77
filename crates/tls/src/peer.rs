//! Mutual TLS between the processes of a cluster.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::advice::MISSING_NAMES;
use crate::certificate::Certificate;
use crate::connector::GRPC_PROTOCOLS;
use crate::{Acceptor, ClientAuth, ClientTls, Connector, ListenerTls};

/// Mutual TLS settings for RPCs between processes. TLS is disabled if no key is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct PeerTls {
    /// Path of the CA certificate (PEM) that signs the certificates of all Varve processes. Use a
    /// dedicated CA, because any certificate that it signs is trusted.
    pub ca_file: PathBuf,
    /// Path of this process's certificate (PEM), used as both server and client certificate.
    pub cert_file: PathBuf,
    /// Path of the certificate's private key (PEM).
    pub key_file: PathBuf,
    /// Server name to verify in the certificates of other processes. If empty, the host name or IP
    /// address of the process is verified.
    pub server_name: String,
}

impl PeerTls {
    /// Returns whether TLS is enabled.
    pub fn is_enabled(&self) -> bool {
        *self != Self::default()
    }

    /// Returns an acceptor for connections from other processes.
    ///
    /// # Errors
    /// Fails, naming the file, if a certificate or key cannot be loaded.
    pub fn acceptor(&self) -> Result<Acceptor, String> {
        let settings = ListenerTls {
            cert_file: self.cert_file.clone(),
            key_file: self.key_file.clone(),
            client_auth_type: ClientAuth::RequireAndVerifyClientCert,
            client_ca_file: self.ca_file.clone(),
            ..ListenerTls::default()
        };
        Acceptor::new(Path::new(""), GRPC_PROTOCOLS, move |_| Ok(settings.clone()))
    }

    /// Returns a connector for connections to other processes.
    ///
    /// # Errors
    /// Fails if `server_name` is invalid or a certificate or key cannot be loaded.
    pub fn connector(&self) -> Result<Connector, String> {
        let Self { ca_file, cert_file, key_file, server_name } = self.clone();
        let server_name = Some(server_name.as_str()).filter(|name| !name.is_empty());
        Connector::new(server_name, move |files| {
            let tls = ClientTls::read(files, Some(&ca_file), Some((&cert_file, &key_file)))?;
            // The certificate is also the server certificate, so no peer would accept it.
            let own = tls.identity.as_ref().and_then(|own| Certificate::parse(own.cert.first()?));
            if own.is_some_and(|own| !own.has_alternative_names()) {
                return Err(format!(
                    "invalid certificate {}: {MISSING_NAMES}",
                    cert_file.display()
                ));
            }
            Ok(tls.trust_system(false))
        })
    }
}
