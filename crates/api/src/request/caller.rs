//! Extracts the client's address, its user agent and Grafana's headers from a request.

use std::net::IpAddr;

use http::header::{CACHE_CONTROL, USER_AGENT};
use http::{HeaderMap, HeaderValue};
use varve_service::Caller;
use varve_wire::federation::OWN_DATA_HEADER;

/// Internal header that carries the client address to handlers. A value from the client is replaced.
const CLIENT_HEADER: &str = "x-varve-peer";
/// Number of characters to which header values are truncated.
const MAX_HEADER_CHARS: usize = 100;

pub(crate) fn caller_from_headers(headers: &HeaderMap) -> Caller {
    let no_store =
        truncated_header(headers, CACHE_CONTROL.as_str()).to_lowercase().contains("no-store");
    Caller {
        address: truncated_header(headers, CLIENT_HEADER),
        agent: truncated_header(headers, USER_AGENT.as_str()),
        no_store,
        is_web_ui: headers.contains_key(Caller::UI_HEADER),
        is_remote_strict: headers.contains_key(OWN_DATA_HEADER)
            && !headers.contains_key(Caller::PARTIAL_HEADER),
        is_remote_builtin: headers.contains_key(Caller::BUILTIN_HEADER),
        user: truncated_header(headers, "X-Grafana-User"),
        dashboard: truncated_header(headers, "X-Dashboard-Uid"),
        panel: truncated_header(headers, "X-Panel-Id"),
        ..Caller::default()
    }
}

/// Returns the truncated value of a header, or an empty string if it is missing. Grafana sends user
/// names in UTF-8. Control characters are removed, because the value is printed to terminals.
pub(crate) fn truncated_header(headers: &HeaderMap, name: &str) -> String {
    let bytes = headers.get(name).map(HeaderValue::as_bytes).unwrap_or_default();
    let text = String::from_utf8_lossy(bytes);
    text.chars().filter(|c| !c.is_control()).take(MAX_HEADER_CHARS).collect()
}

/// Records the client's address in the headers of a request.
pub(crate) fn set_client_address(headers: &mut HeaderMap, address: Option<IpAddr>) {
    let value = address.and_then(|address| HeaderValue::try_from(address.to_string()).ok());
    headers.remove(CLIENT_HEADER);
    headers.extend(value.map(|value| (http::HeaderName::from_static(CLIENT_HEADER), value)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_name_may_be_utf8() {
        let mut headers = HeaderMap::new();
        let name = HeaderValue::from_bytes("Zoë\u{85}".as_bytes()).expect("a valid header value");
        headers.insert("x-grafana-user", name);
        assert_eq!(caller_from_headers(&headers).user, "Zoë");
    }
}
