//! Outgoing HTTP and HTTPS connections.

use reqwest::ClientBuilder;
use rustls::crypto::ring;

/// Returns a builder for an HTTP client that can use TLS.
///
/// Create every HTTP client with this function. `reqwest` is compiled without a cryptography
/// provider, so building a client panics unless one has been installed.
pub fn http_client() -> ClientBuilder {
    install_crypto_provider();
    reqwest::Client::builder()
}

/// Installs `ring` as the process-wide TLS cryptography provider. Later calls have no effect.
///
/// Call this before using a library that builds its own HTTP client, such as `object_store`.
pub fn install_crypto_provider() {
    // An error only means that a provider is already installed.
    let _ = ring::default_provider().install_default();
}
