//! Who asks, as far as a request tells: from which address it came, and of which program.

use std::net::SocketAddr;

use http::header::{CACHE_CONTROL, USER_AGENT};
use http::{HeaderMap, HeaderValue};

/// The header by which handlers see the address, whatever the client says of it.
const ADDRESS: &str = "x-varve-peer";
/// Characters of a header that are kept.
const TEXT: usize = 100;

/// Who asks. What is not known is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Caller {
    /// Where the connection comes from: the client, or the last proxy before Varve.
    pub address: String,
    /// `User-Agent`: the program.
    pub agent: String,
    /// `Cache-Control: no-store`: whether it goes around the cache of answers.
    pub no_store: bool,
}

impl Caller {
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let no_store = text(headers, CACHE_CONTROL.as_str()).to_lowercase().contains("no-store");
        Self {
            address: text(headers, ADDRESS),
            agent: text(headers, USER_AGENT.as_str()),
            no_store,
        }
    }
}

/// The beginning of a header; nothing when there is none.
pub(crate) fn text(headers: &HeaderMap, name: &str) -> String {
    let text = headers.get(name).and_then(|value| value.to_str().ok());
    text.unwrap_or_default().chars().take(TEXT).collect()
}

/// Notes where a request comes from.
pub(crate) fn name_peer(headers: &mut HeaderMap, address: SocketAddr) {
    let value = HeaderValue::from_str(&address.ip().to_canonical().to_string());
    headers.remove(ADDRESS);
    headers.extend(value.ok().map(|value| (http::HeaderName::from_static(ADDRESS), value)));
}
