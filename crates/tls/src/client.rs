//! TLS settings for outgoing connections, and HTTP clients that use them.

use std::path::Path;
use std::sync::Arc;

use reqwest::ClientBuilder;
use reqwest::redirect::Policy;
use rustls::ClientConfig;
use rustls::crypto::CryptoProvider;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use varve_runtime::Files;

use crate::pem::{provider, read_identity};
use crate::trust::TrustStore;
use crate::verifier::ServerVerifier;

/// The certificates that a client trusts and presents. By default, the client trusts the system's
/// certificates and presents none.
#[derive(Debug)]
pub struct ClientTls {
    verifier: ServerVerifier,
    pub(crate) identity: Option<CertifiedKey>,
}

impl Default for ClientTls {
    fn default() -> Self {
        let trusted = TrustStore::default();
        let verifier = ServerVerifier { trusted, trusts_system: true, accepts_any: false };
        Self { verifier, identity: None }
    }
}

impl ClientTls {
    /// Reads the PEM files of a client. The certificates in `ca_file` are trusted in addition to
    /// the system's. `identity` has the paths of the client certificate and its key, which may be
    /// equal. Call this from [`varve_runtime::watch_files`] to follow changes of the files.
    ///
    /// # Errors
    /// Fails, naming the file, if a certificate or key cannot be loaded.
    pub fn read(
        files: &mut Files,
        ca_file: Option<&Path>,
        identity: Option<(&Path, &Path)>,
    ) -> Result<Self, String> {
        let mut tls = Self::default();
        if let Some(path) = ca_file {
            tls.verifier.trusted = TrustStore::read(files, path)?;
        }
        tls.identity = identity.map(|(cert, key)| read_identity(files, cert, key)).transpose()?;
        Ok(tls)
    }

    /// Creates settings that trust the certificates in `pem` in addition to the system's.
    ///
    /// # Errors
    /// Fails, naming `source`, if `pem` has no certificate or an invalid one.
    pub fn trusting(pem: &str, source: &str) -> Result<Self, String> {
        let mut tls = Self::default();
        tls.verifier.trusted = TrustStore::from_pem(pem.as_bytes(), source)?;
        Ok(tls)
    }

    /// Sets whether the system's certificates are trusted.
    #[must_use]
    pub fn trust_system(mut self, enabled: bool) -> Self {
        self.verifier.trusts_system = enabled;
        self
    }

    /// Sets whether every server certificate is accepted, regardless of its issuer, name and
    /// validity period.
    #[must_use]
    pub fn insecure_skip_verify(mut self, enabled: bool) -> Self {
        self.verifier.accepts_any = enabled;
        self
    }

    /// Returns a builder for an HTTP client with these settings. The builder's own TLS options have
    /// no effect.
    pub fn http_client(self) -> ClientBuilder {
        self.http_client_offering(&["h2", "http/1.1"])
    }

    /// Like [`Self::http_client`], but offers the ALPN `protocols`, in order of preference.
    pub fn http_client_offering(self, protocols: &[&str]) -> ClientBuilder {
        reqwest::Client::builder().tls_backend_preconfigured(self.into_config(protocols))
    }

    pub(crate) fn into_config(self, protocols: &[&str]) -> ClientConfig {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("ring supports the default protocol versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self.verifier));
        let mut config = match self.identity {
            Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        config
    }
}

/// Returns a builder for an HTTP client with the default [`ClientTls`] settings.
pub fn http_client() -> ClientBuilder {
    ClientTls::default().http_client()
}

/// Returns the redirect policy for a client. If the client `has_credentials`, which includes any
/// configured header, a redirect to another origin is an error. An upgrade to HTTPS is allowed.
pub fn redirect_policy(has_credentials: bool) -> Policy {
    Policy::custom(move |attempt| {
        let is_safe = attempt.previous().last().is_some_and(|from| {
            let to = attempt.url();
            let is_upgrade = (from.scheme(), to.scheme()) == ("http", "https");
            from.origin() == to.origin() || (is_upgrade && from.host() == to.host())
        });
        if has_credentials && !is_safe {
            return attempt.error(
                "a request with credentials or headers cannot be redirected to another server; \
                 configure the final URL",
            );
        }
        Policy::default().redirect(attempt)
    })
}

/// Installs `ring` as the process-wide TLS cryptography provider. Later calls have no effect.
///
/// `reqwest` is compiled without a provider, so call this before building an HTTP client without
/// [`ClientTls`].
pub fn install_crypto_provider() {
    // An error only means that a provider is already installed.
    let _ = CryptoProvider::clone(&provider()).install_default();
}
