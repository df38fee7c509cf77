//! Mutual TLS between the processes of a cluster.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use varve_runtime::watch_files;

use crate::pem::{Identity, provider, roots};
use crate::{Acceptor, ClientAuth, ListenerTls};

/// The ALPN protocols offered on gRPC connections.
const PROTOCOLS: &[&str] = &["h2"];

/// Mutual TLS settings for RPCs between processes. TLS is disabled if no key is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
        Acceptor::new(Path::new(""), PROTOCOLS, move |_| Ok(settings.clone()))
    }

    /// Returns a connector for connections to other processes.
    ///
    /// # Errors
    /// Fails if `server_name` is invalid or a certificate or key cannot be loaded.
    pub fn connector(&self) -> Result<Connector, String> {
        let Self { ca_file, cert_file, key_file, server_name } = self.clone();
        let name = match server_name.as_str() {
            "" => None,
            name => Some(ServerName::try_from(name.to_owned()).map_err(|e| e.to_string())?),
        };
        let client = watch_files("certificates", move |files| {
            let roots = roots(files, &ca_file)?;
            let Identity { chain, key } = Identity::read(files, &cert_file, &key_file)?;
            let mut client = ClientConfig::builder_with_provider(provider())
                .with_safe_default_protocol_versions()
                .map_err(|e| e.to_string())?
                .with_root_certificates(roots)
                .with_client_auth_cert(chain, key)
                .map_err(|e| format!("failed to load certificate {}: {e}", cert_file.display()))?;
            client.alpn_protocols = PROTOCOLS.iter().map(|name| name.as_bytes().to_vec()).collect();
            Ok(client)
        })?;
        Ok(Connector { client, name })
    }
}

/// The client side of mutual TLS connections to other processes.
#[derive(Clone, Debug)]
pub struct Connector {
    client: watch::Receiver<Arc<ClientConfig>>,
    name: Option<ServerName<'static>>,
}

impl Connector {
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
