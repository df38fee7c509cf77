//! The client side of TLS connections for gRPC.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use varve_runtime::{Files, watch_files};

use crate::ClientTls;

/// The ALPN protocols offered on gRPC connections.
pub(crate) const GRPC_PROTOCOLS: &[&str] = &["h2"];

/// A connector for gRPC over TLS that always uses the latest certificates from its files.
#[derive(Clone, Debug)]
pub struct Connector {
    client: watch::Receiver<Arc<ClientConfig>>,
    name: Option<ServerName<'static>>,
}

impl Connector {
    /// Creates a connector from the settings that `read` returns. Server certificates must contain
    /// `server_name`, or the host of each connection if `server_name` is `None`.
    ///
    /// # Errors
    /// Fails if `server_name` is invalid or `read` fails.
    pub fn new(
        server_name: Option<&str>,
        read: impl Fn(&mut Files) -> Result<ClientTls, String> + Send + 'static,
    ) -> Result<Self, String> {
        let name = server_name.map(|name| ServerName::try_from(name.to_owned())).transpose();
        let name = name.map_err(|e| format!("invalid server_name: {e}"))?;
        let load = move |files: &mut Files| Ok(read(files)?.into_config(GRPC_PROTOCOLS));
        Ok(Self { client: watch_files("certificates", load)?, name })
    }

    /// Connects to `address`, a host and port such as `10.0.0.1:9095`.
    ///
    /// # Errors
    /// Fails if the handshake does not complete within `limit` or the certificate is not valid.
    pub async fn connect(
        &self,
        address: &str,
        limit: Duration,
    ) -> io::Result<TlsStream<TcpStream>> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let name = match &self.name {
            Some(name) => name.clone(),
            None => ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
                .map_err(io::Error::other)?,
        };
        let connector = TlsConnector::from(Arc::clone(&self.client.borrow()));
        let connecting = async {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            connector.connect(name, stream).await
        };
        timeout(limit, connecting).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
    }
}
