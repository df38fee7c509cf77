//! The listen addresses and the advertised address of a process.
//!
//! By default, a process listens on loopback. With a remote bucket, other nodes connect to it on the
//! network interface that reaches the bucket. HTTP clients can use that interface only if they need
//! credentials.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use tokio::net::{TcpListener, UdpSocket};
use varve_auth::AccessPolicy;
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
    pub(super) async fn bind(config: &Config, access: &AccessPolicy) -> Result<Self, Failure> {
        let own = own_address(config).await;
        let http = http_addresses(config, access, own)?;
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

/// Returns the addresses of the HTTP API, and logs who can reach them. `own` is the address of the
/// network interface.
fn http_addresses(
    config: &Config,
    access: &AccessPolicy,
    own: IpAddr,
) -> Result<Vec<SocketAddr>, Failure> {
    let is_open = !access.requires_credentials();
    if let Some(address) = &config.server.http_listen {
        let address = resolve("server.http_listen", address)?;
        if is_open && !address.ip().is_loopback() {
            tracing::warn!(%address, "authentication is disabled: any client that reaches this address can \
                 read and write all tenants; configure auth.inline.users or auth.file");
        }
        return Ok(vec![address]);
    }
    if is_open || own == LOOPBACK {
        tracing::info!(
            "the HTTP API listens only on loopback; to accept other machines, set --http-listen \
             :{HTTP_PORT} (server.http_listen)"
        );
        return Ok(vec![(LOOPBACK, HTTP_PORT).into()]);
    }
    Ok(vec![(LOOPBACK, HTTP_PORT).into(), (own, HTTP_PORT).into()])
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn http_leaves_loopback_only_with_authentication_or_an_address() {
        for (yaml, expected) in [
            ("{}", "[127.0.0.1:9009]"),
            ("server: {remote_admin: true}", "[127.0.0.1:9009]"),
            ("server: {http_listen: ':80'}", "[0.0.0.0:80]"),
            (
                "auth: {inline: {users: [{name: a, tenants: [a]}]}}",
                "[127.0.0.1:9009, 192.0.2.7:9009]",
            ),
        ] {
            let config = Config::from_yaml(yaml).unwrap();
            let access = crate::run::access::policy(&config).unwrap();
            let addresses = http_addresses(&config, &access, [192, 0, 2, 7].into()).unwrap();
            assert_eq!(format!("{addresses:?}"), expected, "{yaml}");
        }
    }
}
