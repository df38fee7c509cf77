//! The server side of TLS connections.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use varve_runtime::{Files, watch_files};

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
        Stream::handshaking(async move {
            let accepted = timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await;
            accepted.map_err(|_| std::io::Error::from(std::io::ErrorKind::TimedOut))?
        })
    }
}
