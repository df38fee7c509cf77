//! TLS settings for a listener.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::sign::SingleCertAndKey;
use rustls::{ServerConfig, SupportedProtocolVersion, version};
use serde::{Deserialize, Serialize};
use varve_runtime::Files;

use crate::pem::{provider, read_identity};
use crate::trust::TrustStore;
use crate::verifier::ClientVerifier;

/// TLS settings for a listener, compatible with `tls_server_config` in the Prometheus web
/// configuration. TLS is disabled if no key is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct ListenerTls {
    /// Path of the server certificate (PEM), followed by any intermediate certificates.
    pub cert_file: PathBuf,
    /// Path of the private key of the server certificate (PEM).
    pub key_file: PathBuf,
    /// Policy for client certificates: `NoClientCert`, `VerifyClientCertIfGiven` or
    /// `RequireAndVerifyClientCert`.
    pub client_auth_type: ClientAuth,
    /// Path of the CA certificates (PEM) used to verify client certificates.
    pub client_ca_file: PathBuf,
    /// Minimum TLS version: `TLS12` or `TLS13`.
    pub min_version: Version,
    /// Maximum TLS version. Defaults to `TLS13`.
    pub max_version: Option<Version>,
}

/// The policy for client certificates, with the names of Go's `crypto/tls`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum ClientAuth {
    /// No client certificate is requested.
    #[default]
    NoClientCert,
    /// A client certificate is optional, but must be valid if presented.
    VerifyClientCertIfGiven,
    /// A valid client certificate is required.
    RequireAndVerifyClientCert,
}

/// A TLS protocol version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum Version {
    /// TLS 1.2.
    #[default]
    TLS12,
    /// TLS 1.3.
    TLS13,
}

impl ListenerTls {
    /// Returns whether TLS is enabled.
    pub fn is_enabled(&self) -> bool {
        *self != Self::default()
    }

    /// Builds the rustls server configuration. Relative paths are resolved against `base_dir`.
    /// `protocols` lists the ALPN protocols in order of preference.
    ///
    /// # Errors
    /// Fails if the settings are inconsistent or a certificate or key cannot be loaded.
    pub(crate) fn server(
        &self,
        files: &mut Files,
        base_dir: &Path,
        protocols: &[&str],
    ) -> Result<ServerConfig, String> {
        let max_version = self.max_version.unwrap_or(Version::TLS13);
        let versions: Vec<&SupportedProtocolVersion> =
            [(Version::TLS12, &version::TLS12), (Version::TLS13, &version::TLS13)]
                .into_iter()
                .filter(|(version, _)| (self.min_version..=max_version).contains(version))
                .map(|(_, version)| version)
                .collect();
        let builder = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&versions)
            .map_err(|e| format!("invalid min_version or max_version: {e}"))?;
        let has_ca = !self.client_ca_file.as_os_str().is_empty();
        let builder = match self.client_auth_type {
            ClientAuth::NoClientCert if has_ca => {
                return Err("client_ca_file requires client_auth_type to be set".to_owned());
            }
            ClientAuth::NoClientCert => builder.with_no_client_auth(),
            policy => {
                if !has_ca {
                    return Err("client_auth_type requires client_ca_file to be set".to_owned());
                }
                let trusted = TrustStore::read(files, &base_dir.join(&self.client_ca_file))?;
                let is_required = policy == ClientAuth::RequireAndVerifyClientCert;
                let verifier = ClientVerifier::new(trusted, is_required)?;
                builder.with_client_cert_verifier(Arc::new(verifier))
            }
        };
        let [cert, key] = [&self.cert_file, &self.key_file].map(|file| base_dir.join(file));
        let identity = SingleCertAndKey::from(read_identity(files, &cert, &key)?);
        let mut server = builder.with_cert_resolver(Arc::new(identity));
        server.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        Ok(server)
    }
}
