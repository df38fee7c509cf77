//! The server side of TLS connections.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::{Error, ServerConfig};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use varve_runtime::{Files, RateLimitedLog, watch_files};

use crate::{ListenerTls, Stream};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// An acceptor of TLS connections that always uses the latest certificates from its files.
#[derive(Clone, Debug)]
pub struct Acceptor(watch::Receiver<Arc<ServerConfig>>);

impl Acceptor {
    /// Creates an acceptor from the settings that `read` returns. Relative paths are resolved
    /// against `base_dir`. `protocols` lists the ALPN protocols in order of preference.
    ///
    /// # Errors
    /// Fails, naming the file, if a certificate or key cannot be loaded.
    pub fn new(
        base_dir: &Path,
        protocols: &'static [&'static str],
        read: impl Fn(&mut Files) -> Result<ListenerTls, String> + Send + 'static,
    ) -> Result<Self, String> {
        let base_dir = base_dir.to_owned();
        let make = move |files: &mut Files| read(files)?.server(files, &base_dir, protocols);
        watch_files("certificates", make).map(Self)
    }

    /// Wraps an accepted TCP connection. The handshake runs on the first read or write.
    pub fn accept(&self, stream: TcpStream) -> Stream {
        let acceptor = TlsAcceptor::from(Arc::clone(&self.0.borrow()));
        let client = stream.peer_addr().ok();
        Stream::handshaking(async move {
            let accepted = timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await;
            let accepted = accepted.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?;
            accepted.inspect_err(|error| log_rejected_certificate(error, client))
        })
    }
}

/// Logs the reason for rejecting a certificate, because the client receives only an alert code.
fn log_rejected_certificate(error: &io::Error, client: Option<SocketAddr>) {
    static LOG: RateLimitedLog = RateLimitedLog::new(Duration::from_secs(10));
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<Error>());
    if matches!(cause, Some(Error::InvalidCertificate(_) | Error::Other(_)))
        && let Some(suppressed) = LOG.pass(Instant::now())
    {
        let client = client.map(tracing::field::display);
        tracing::warn!(client, suppressed, %error, "rejected a client certificate");
    }
}
