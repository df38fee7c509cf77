//! The connection of a request, and the address of the client behind trusted proxies.

use std::net::IpAddr;

use axum::extract::Request;
use http::HeaderMap;
use http::header::HOST;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// Request extension that describes the connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer {
    pub(crate) address: IpAddr,
    /// Whether the listener accepts only connections from this machine.
    pub(crate) is_loopback_listener: bool,
}

/// An IP address, or a network in CIDR notation such as `10.0.0.0/8`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Network(IpNet);

impl TryFrom<String> for Network {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let network = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        network.map(Self).map_err(|_| format!("{text:?} is neither an IP address nor a network"))
    }
}

impl From<Network> for String {
    fn from(network: Network) -> Self {
        network.0.to_string()
    }
}

impl Peer {
    /// Returns the nearest address that is not a trusted proxy. Each proxy appends its own peer to
    /// `X-Forwarded-For`, so the addresses before that one may be forged.
    pub(crate) fn client(&self, headers: &HeaderMap, trusted: &[Network]) -> IpAddr {
        let values = headers.get_all("x-forwarded-for").iter().rev();
        let mut forwarded = values.flat_map(|value| value.to_str().unwrap_or_default().rsplit(','));
        let mut client = self.address.to_canonical();
        while trusted.iter().any(|Network(network)| network.contains(&client))
            && let Some(previous) = forwarded.next().and_then(parse_address)
        {
            client = previous.to_canonical();
        }
        client
    }
}

/// Returns whether a request comes from this machine, and shows no sign of a proxy. A web page whose
/// own name resolves to the loopback address is not local either.
pub(crate) fn is_direct_loopback(request: &Request) -> bool {
    let is_loopback = |address: IpAddr| address.to_canonical().is_loopback();
    let is_of_proxy = |name: &str| {
        name.starts_with("x-forwarded-") || matches!(name, "forwarded" | "via" | "x-real-ip")
    };
    let host = host_name(request);
    let is_own_host = match host.parse::<IpAddr>() {
        Ok(address) => is_loopback(address) || address.is_unspecified(),
        Err(_) => host.is_empty() || host == "localhost",
    };
    request.extensions().get::<Peer>().is_some_and(|peer| is_loopback(peer.address))
        && is_own_host
        && !request.headers().keys().any(|name| is_of_proxy(name.as_str()))
}

/// Returns the host and port that the client has requested.
pub(crate) fn authority(request: &Request) -> &str {
    let header = || request.headers().get(HOST)?.to_str().ok();
    request
        .uri()
        .authority()
        .map(|authority| authority.as_str())
        .or_else(header)
        .unwrap_or_default()
}

/// Returns the requested host in lowercase, without a port or brackets.
pub(crate) fn host_name(request: &Request) -> String {
    let authority = authority(request);
    let name = match authority.strip_prefix('[') {
        Some(bracketed) => bracketed.split(']').next(),
        None => authority.split(':').next(),
    };
    name.unwrap_or_default().to_ascii_lowercase()
}

/// Parses an address. Some load balancers add the port.
fn parse_address(text: &str) -> Option<IpAddr> {
    let with_port = || text.trim().parse().ok().map(|address: std::net::SocketAddr| address.ip());
    text.trim().parse().ok().or_else(with_port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_trusted_proxies_can_name_the_client() {
        let trusted = ["10.0.0.0/8", "::1"].map(|text| Network::try_from(text.to_owned()).unwrap());
        for (peer, forwarded, expected) in [
            ("192.0.2.1", "198.51.100.7", "192.0.2.1"),
            ("10.0.0.1", "203.0.113.9, 198.51.100.7, 10.0.0.2", "198.51.100.7"),
            ("::ffff:10.0.0.1", "198.51.100.7:4000", "198.51.100.7"),
            ("::1", "198.51.100.7, unknown", "::1"),
        ] {
            let peer = Peer { address: peer.parse().unwrap(), is_loopback_listener: false };
            let mut headers = HeaderMap::new();
            headers.insert("x-forwarded-for", forwarded.parse().unwrap());
            assert_eq!(peer.client(&headers, &trusted).to_string(), expected);
        }
    }
}
