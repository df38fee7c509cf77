//! Listen addresses in the forms that Prometheus accepts: `IP:port`, `host:port` and `:port`.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::str::FromStr;
use std::{fmt, io};

use serde::{Deserialize, Serialize};

/// An address to listen on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub enum ListenAddress {
    /// An IP address and a port. `:9009` is short for `0.0.0.0:9009`.
    Ip(SocketAddr),
    /// A host name and a port. The name is resolved when the listener is bound.
    Host(String, u16),
}

impl ListenAddress {
    /// Returns the socket address to bind, preferring IPv4 if a host name has several addresses.
    /// Blocks while a host name is resolved.
    ///
    /// # Errors
    /// Fails if the host name cannot be resolved.
    pub fn resolve(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Ip(address) => Ok(*address),
            Self::Host(host, port) => (host.as_str(), *port)
                .to_socket_addrs()?
                .min_by_key(SocketAddr::is_ipv6)
                .ok_or_else(|| io::Error::other("the host name has no addresses")),
        }
    }
}

impl FromStr for ListenAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Ok(address) = text.parse() {
            return Ok(Self::Ip(address));
        }
        let invalid = || {
            format!(
                "invalid listen address {text:?}: expected [host]:port, such as :9009, \
                 localhost:9009 or 10.0.0.7:9009"
            )
        };
        let (host, port) = text.rsplit_once(':').ok_or_else(invalid)?;
        let port: u16 = port.parse().map_err(|_| invalid())?;
        if host.is_empty() {
            Ok(Self::Ip((Ipv4Addr::UNSPECIFIED, port).into()))
        } else if let Ok(ip) = host.parse::<Ipv6Addr>() {
            // Accept an IPv6 address without brackets. A Kubernetes manifest can append a port to
            // the pod's IP address, but cannot add brackets only for IPv6.
            Ok(Self::Ip((ip, port).into()))
        } else if host.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b)) {
            Ok(Self::Host(host.to_owned(), port))
        } else {
            Err(invalid())
        }
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(address) => write!(f, "{address}"),
            Self::Host(host, port) => write!(f, "{host}:{port}"),
        }
    }
}

impl TryFrom<String> for ListenAddress {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<ListenAddress> for String {
    fn from(address: ListenAddress) -> Self {
        address.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_normalized() {
        for (text, expected) in [
            (":9009", "0.0.0.0:9009"),
            ("localhost:9009", "localhost:9009"),
            ("10.0.0.7:9009", "10.0.0.7:9009"),
            ("[::]:9009", "[::]:9009"),
            ("fd00::7:9009", "[fd00::7]:9009"),
        ] {
            assert_eq!(text.parse::<ListenAddress>().unwrap().to_string(), expected);
        }
    }

    #[test]
    fn malformed_addresses_are_rejected() {
        for text in ["", "9009", "localhost", "localhost:", ":65536", "fd00::7", "http://a:9009"] {
            assert!(text.parse::<ListenAddress>().is_err(), "{text:?} was accepted");
        }
    }

    #[test]
    fn localhost_resolves_to_loopback() {
        let address = "localhost:9009".parse::<ListenAddress>().unwrap().resolve().unwrap();
        assert!(address.ip().is_loopback() && address.port() == 9009, "{address}");
    }
}
