//! Template functions for URLs and `host:port` addresses.

use std::net::IpAddr;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::string;
use crate::Data;
use crate::value::Value;

type FunctionResult = Result<Value, String>;

/// The characters that Go's `url.QueryEscape` percent-encodes.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b' ');

/// Escapes a URL query parameter like Go's `url.QueryEscape`, which encodes a space as `+`.
#[must_use]
pub fn escape(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string().replace(' ', "+")
}

pub(super) fn graph(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    Ok(Value::Text(format!("/graph?g0.expr={}&g0.tab=0", escape(string(&values[0])?))))
}

pub(super) fn table(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    Ok(Value::Text(format!("/graph?g0.expr={}&g0.tab=1", escape(string(&values[0])?))))
}

pub(super) fn external_url(data: &Data<'_>, _: &[Value]) -> FunctionResult {
    Ok(Value::text(data.external_url))
}

/// Returns the path of the external URL.
pub(super) fn path_prefix(data: &Data<'_>, _: &[Value]) -> FunctionResult {
    let rest = data.external_url.split_once("://").map_or(data.external_url, |(_, rest)| rest);
    let path = rest.split_once('/').map(|(_, path)| format!("/{path}"));
    Ok(Value::Text(path.unwrap_or_default()))
}

/// Splits an address into host and port, or returns `None` if it has no port.
fn host_and_port(address: &str) -> Option<(&str, &str)> {
    if let Some(rest) = address.strip_prefix('[') {
        return rest.split_once("]:").filter(|(_, port)| !port.contains(':'));
    }
    let (host, port) = address.rsplit_once(':')?;
    (!host.contains(':')).then_some((host, port))
}

pub(super) fn strip_port(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    let address = string(&values[0])?;
    Ok(Value::text(host_and_port(address).map_or(address, |(host, _)| host)))
}

/// Turns `web-1.example.org:80` into `web-1:80`. IP addresses are returned unchanged.
pub(super) fn strip_domain(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    let address = string(&values[0])?;
    let (host, port) = host_and_port(address).unwrap_or((address, ""));
    if host.parse::<IpAddr>().is_ok() {
        return Ok(Value::text(address));
    }
    let host = host.split('.').next().unwrap_or_default();
    Ok(Value::Text(if port.is_empty() { host.to_owned() } else { format!("{host}:{port}") }))
}
