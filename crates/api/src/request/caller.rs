//! Extracts the client's address, its user agent and Grafana's headers from a request.

use std::net::SocketAddr;
use std::sync::Arc;

use http::header::{CACHE_CONTROL, USER_AGENT};
use http::{HeaderMap, HeaderValue};
use varve_model::Matcher;
use varve_service::Caller;

/// Internal header that carries the peer address to handlers. A value from the client is replaced.
const PEER_HEADER: &str = "x-varve-peer";
/// Number of characters to which header values are truncated.
const MAX_HEADER_CHARS: usize = 100;

pub(crate) fn caller_from_headers(headers: &HeaderMap, access_matchers: Arc<[Matcher]>) -> Caller {
    let no_store =
        truncated_header(headers, CACHE_CONTROL.as_str()).to_lowercase().contains("no-store");
    Caller {
        address: truncated_header(headers, PEER_HEADER),
        agent: truncated_header(headers, USER_AGENT.as_str()),
        no_store,
        user: truncated_header(headers, "X-Grafana-User"),
        dashboard: truncated_header(headers, "X-Dashboard-Uid"),
        panel: truncated_header(headers, "X-Panel-Id"),
        access_matchers,
        is_builtin: false,
    }
}

/// Returns the truncated value of a header, or an empty string if it is missing.
pub(crate) fn truncated_header(headers: &HeaderMap, name: &str) -> String {
    let text = headers.get(name).and_then(|value| value.to_str().ok());
    text.unwrap_or_default().chars().take(MAX_HEADER_CHARS).collect()
}

/// Records the peer address of a request in its headers.
pub(crate) fn set_peer_address(headers: &mut HeaderMap, address: SocketAddr) {
    let value = HeaderValue::from_str(&address.ip().to_canonical().to_string());
    headers.remove(PEER_HEADER);
    headers.extend(value.ok().map(|value| (http::HeaderName::from_static(PEER_HEADER), value)));
}
