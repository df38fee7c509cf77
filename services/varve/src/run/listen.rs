//! The listen addresses and the advertised address of a process.
//!
//! By default, a process listens on loopback. With a remote bucket, it also listens on the network
//! interface used to connect to the bucket, so that other nodes can connect to it.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use tokio::net::{TcpListener, UdpSocket};
use varve_bucket::endpoint;
use varve_cluster::Address;
use varve_config::{Config, Role};
use varve_runtime::config::ListenAddress;

use crate::cli::Failure;

const HTTP_PORT: u16 = 9009;
const GRPC_PORT: u16 = 9095;
const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// An address reserved for documentation (RFC 5737). It is used to find the default route if the
/// bucket has no explicit endpoint. No packets are sent to it.
const ROUTE_PROBE_ADDRESS: &str = "192.0.2.1:443";

/// The bound sockets of a process.
pub(super) struct Listeners {
    pub(super) http: Vec<TcpListener>,
    pub(super) grpc: TcpListener,
    /// The listener of the Thanos StoreAPI, if enabled.
    pub(super) store_api: Option<TcpListener>,
    /// The gRPC address that is advertised to other processes.
    pub(super) address: Address,
}

impl Listeners {
    /// Binds all listeners.
    ///
    /// # Errors
    /// Fails if an address cannot be resolved or bound. The message names the setting.
    pub(super) async fn bind(config: &Config) -> Result<Self, Failure> {
        let own = own_address(config).await;
        let http = match &config.server.http_listen {
            Some(address) => vec![resolve("server.http_listen", address)?],
            None if own == LOOPBACK => vec![(LOOPBACK, HTTP_PORT).into()],
            None => vec![(LOOPBACK, HTTP_PORT).into(), (own, HTTP_PORT).into()],
        };
        let mut listeners = Vec::new();
        for address in http {
            listeners.push(bind("server.http_listen", address).await?);
        }
        let grpc = match &config.server.grpc_listen {
            Some(address) => {
                bind("server.grpc_listen", resolve("server.grpc_listen", address)?).await?
            }
            // Other processes read the port from the cluster table, so any port works.
            None => match TcpListener::bind((own, GRPC_PORT)).await {
                Ok(listener) => listener,
                Err(_) => bind("server.grpc_listen", (own, 0).into()).await?,
            },
        };
        let mut advertised = grpc.local_addr()?;
        if advertised.ip().is_unspecified() {
            advertised.set_ip(own);
        }
        let address = match config.advertise_address()? {
            Some(address) => address,
            None => advertised.to_string().parse()?,
        };
        let store_api = match &config.federation.store_api.listen {
            Some(address) if config.has(Role::Querier) => {
                let setting = "federation.store_api.listen";
                Some(bind(setting, resolve(setting, address)?).await?)
            }
            _ => None,
        };
        Ok(Self { http: listeners, grpc, store_api, address })
    }
}

impl Listeners {
    /// Returns the address of the first HTTP listener.
    pub(super) fn http_address(&self) -> Result<SocketAddr, Failure> {
        Ok(self.http.first().ok_or("the HTTP API has no listener")?.local_addr()?)
    }
}

/// Returns the local IP address that is used to reach the bucket. Returns loopback if the bucket is
/// local or there is no route to it.
async fn own_address(config: &Config) -> IpAddr {
    let url = config.bucket_url();
    let local = !url.contains("://") || url.starts_with("file:") || url.starts_with("memory:");
    if local {
        return LOOPBACK;
    }
    let server = endpoint(&url, &config.bucket_client()).and_then(|url| host_and_port(&url));
    source_address(server.as_deref().unwrap_or(ROUTE_PROBE_ADDRESS)).await.unwrap_or(LOOPBACK)
}

/// Returns the source address of the route to `server`, without sending any packets.
async fn source_address(server: &str) -> std::io::Result<IpAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
    socket.connect(server).await?;
    Ok(socket.local_addr()?.ip())
}

/// Extracts the host and port of a URL, such as `minio:9000` from `http://minio:9000/path`.
fn host_and_port(url: &str) -> Option<String> {
    let (scheme, rest) = url.split_once("://")?;
    let authority = rest.split(['/', '?']).next()?;
    let host = authority.rsplit('@').next()?;
    let has_port = host.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    let port = if scheme == "https" { 443 } else { 80 };
    Some(if has_port { host.to_owned() } else { format!("{host}:{port}") })
}

/// Resolves a listen address. Blocking is harmless here, because no other task is running yet.
fn resolve(setting: &str, address: &ListenAddress) -> Result<SocketAddr, Failure> {
    address.resolve().map_err(|e| format!("failed to resolve {address} ({setting}): {e}").into())
}

async fn bind(setting: &str, address: SocketAddr) -> Result<TcpListener, Failure> {
    let bound = TcpListener::bind(address).await;
    bound.map_err(|e| format!("failed to listen on {address} ({setting}): {e}").into())
}
