//! TLS 1.2 and 1.3 for listeners, connections between processes, and HTTP clients.
//!
//! Certificate and key files are reloaded when they change. Open connections keep the certificates
//! with which they were established.
//!
//! ```text
//! ListenerTls ─▶ Acceptor ─ accept  ─▶ Stream      any listener
//! PeerTls     ─▶ Acceptor, Connector ─ connect     RPCs between processes
//! http_client ─▶ reqwest::ClientBuilder            outgoing HTTP requests
//! ```

mod acceptor;
mod client;
mod listener;
mod peer;
mod pem;
mod stream;

pub use acceptor::Acceptor;
pub use client::{http_client, install_crypto_provider};
pub use listener::{ClientAuth, ListenerTls, Version};
pub use peer::{Connector, PeerTls};
pub use stream::Stream;
