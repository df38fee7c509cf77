//! Content negotiation of remote write: the protocol version, its mode and the compression.

use axum::response::{IntoResponse, Response};
use http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, StatusCode};
use varve_wire::remote_write::Protocol;

use crate::response::envelope::ApiError;

const MEDIA_TYPE: &str = "application/x-protobuf";
const V1_MESSAGE: &str = "prometheus.WriteRequest";
const V2_MESSAGE: &str = "io.prometheus.write.v2.Request";
/// The encoding of the specification. As in Prometheus, a 415 response lists only this encoding.
const ENCODING: &str = "snappy";
/// The modes of remote write 2.0. A mode restricts only the sender, so all modes are ingested in
/// the same way.
const MODES: [&str; 3] = ["none", "stateless", "stateless-st"];

/// The compression of a request body.
#[derive(Clone, Copy)]
pub(super) enum Compression {
    Snappy,
    Zstd,
}

/// An unsupported header value. The response has the status 415 and lists the supported values.
pub(super) enum UnsupportedHeader {
    ContentType(String),
    ContentEncoding(String),
}

impl IntoResponse for UnsupportedHeader {
    fn into_response(self) -> Response {
        let (name, value, header, supported) = match self {
            Self::ContentType(value) => ("type", value, ACCEPT, supported_content_types()),
            Self::ContentEncoding(value) => ("encoding", value, ACCEPT_ENCODING, ENCODING.into()),
        };
        let message = format!("content {name} {value:?} is not supported, use {supported}");
        ([(header, supported)], ApiError::unsupported(message).into_text()).into_response()
    }
}

/// Returns the protocol version and the compression of a request. Missing headers mean version 1
/// with Snappy.
pub(super) fn negotiate(headers: &HeaderMap) -> Result<(Protocol, Compression), UnsupportedHeader> {
    let text = |name: HeaderName| {
        let value = headers.get(name).filter(|value| !value.is_empty())?;
        Some(String::from_utf8_lossy(value.as_bytes()))
    };
    let compression = match text(CONTENT_ENCODING).as_deref() {
        None | Some(ENCODING) => Compression::Snappy,
        Some("zstd") => Compression::Zstd,
        Some(other) => return Err(UnsupportedHeader::ContentEncoding(other.to_owned())),
    };
    let Some(value) = text(CONTENT_TYPE) else { return Ok((Protocol::V1, compression)) };
    let protocol = parse_content_type(&value);
    Ok((protocol.ok_or_else(|| UnsupportedHeader::ContentType(value.into_owned()))?, compression))
}

/// Returns the status for a request with samples that a retry cannot store.
///
/// After a 400, vmagent and vmalert send the request again with Snappy, and stop using zstd until
/// they restart. After a 409, they only log the response, as Prometheus does after a 400.
pub(super) fn refusal_status(headers: &HeaderMap) -> StatusCode {
    match headers.contains_key("x-victoriametrics-remote-write-version") {
        true => StatusCode::CONFLICT,
        false => StatusCode::BAD_REQUEST,
    }
}

/// Returns `None` for unknown parameters too, because they may change the meaning of the body.
fn parse_content_type(text: &str) -> Option<Protocol> {
    let mut parts = text.trim().split_terminator(';').map(str::trim);
    parts.next().filter(|media_type| media_type.eq_ignore_ascii_case(MEDIA_TYPE))?;
    let (mut message, mut mode) = (None, None);
    for parameter in parts {
        let (name, value) = parameter.split_once('=')?;
        let value = value.trim();
        let value = value.strip_prefix('"').and_then(|v| v.strip_suffix('"')).unwrap_or(value);
        let earlier = match name.trim().to_ascii_lowercase().as_str() {
            "proto" => message.replace(value),
            "mode" => mode.replace(value),
            _ => return None,
        };
        if earlier.is_some_and(|earlier| earlier != value) {
            return None;
        }
    }
    match message.unwrap_or(V1_MESSAGE) {
        V1_MESSAGE if mode.is_none() => Some(Protocol::V1),
        V2_MESSAGE if mode.is_none_or(|mode| MODES.contains(&mode)) => Some(Protocol::V2),
        _ => None,
    }
}

fn supported_content_types() -> String {
    let [v1, v2] = [V1_MESSAGE, V2_MESSAGE].map(|message| format!("{MEDIA_TYPE};proto={message}"));
    let with_modes = MODES.map(|mode| format!("{v2};mode={mode}")).join(", ");
    format!("{MEDIA_TYPE}, {v1}, {v2}, {with_modes}")
}
