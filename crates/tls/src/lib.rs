//! TLS 1.2 and 1.3 for listeners, connections between processes, and HTTP clients.
//!
//! Certificate and key files are reloaded when they change. Open connections keep the certificates
//! with which they were established.
//!
//! A peer may present a certificate that is itself in the CA file, such as a self-signed one. Its
//! name, validity period, purpose and handshake signature are still verified.
//!
//! ```text
//! ListenerTls ─▶ Acceptor ─ accept  ─▶ Stream      any listener
//! PeerTls     ─▶ Acceptor, Connector ─ connect     RPCs between processes
//! ClientTls   ─▶ reqwest::ClientBuilder, Connector   connections to other systems
//! ```

mod acceptor;
mod advice;
mod certificate;
mod client;
mod connector;
mod listener;
mod peer;
mod pem;
mod stream;
#[cfg(test)]
mod tests;
mod trust;
mod verifier;

pub use acceptor::Acceptor;
pub use client::{ClientTls, http_client, install_crypto_provider, redirect_policy};
pub use connector::Connector;
pub use listener::{ClientAuth, ListenerTls, Version};
pub use peer::PeerTls;
pub use stream::Stream;
