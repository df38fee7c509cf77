//! The Prometheus response envelope and its error types.
//!
//! This is the only place that maps [`ErrorKind`] to HTTP status codes.

use std::fmt::Write;
use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderName, HeaderValue, StatusCode};
use serde::Serialize;
use varve_model::{Error, ErrorKind};
use varve_runtime::trace::Span;
use varve_service::QueryResponse;

use crate::response::json::{push_list, push_string};

/// Header that reports the completeness of a result as one line of JSON.
pub(crate) const COVERAGE: HeaderName = HeaderName::from_static("x-varve-coverage");

/// Maximum number of warnings in a response. The same limit applies separately to info annotations.
const MAX_ANNOTATIONS: usize = 10;

/// Length in bytes after which an error message is truncated. Many messages quote their input.
const MAX_MESSAGE_BYTES: usize = 64 << 10;

/// An HTTP error with its status code, Prometheus `errorType` and message.
#[derive(Debug)]
pub(crate) struct ApiError {
    pub(crate) status: StatusCode,
    kind: &'static str,
    pub(crate) message: String,
}

impl ApiError {
    pub(crate) fn new(status: StatusCode, kind: &'static str, message: impl Into<String>) -> Self {
        let mut message = message.into();
        if message.len() > MAX_MESSAGE_BYTES {
            message = format!("{}…", &message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)]);
        }
        Self { status, kind, message }
    }

    pub(crate) fn bad_data(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "bad_data", message)
    }

    /// Returns the 400 error for an invalid parameter.
    pub(crate) fn parameter(name: &str, why: impl std::fmt::Display) -> Self {
        Self::bad_data(format!("invalid parameter \"{name}\": {why}"))
    }

    /// Returns the 413 error for a body that exceeds `limit`. `setting` is appended to the message.
    pub(crate) fn too_large(limit: usize, setting: &str) -> Self {
        let message = format!("request body is larger than the limit of {limit} bytes{setting}");
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, "bad_data", message)
    }

    pub(crate) fn unsupported(message: String) -> Self {
        Self::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "bad_data", message)
    }

    /// Returns the 404 error for a path that matches no route.
    pub(crate) fn unknown_route() -> Self {
        let message = "no such route: API paths start with /api/v1/, and a process serves only \
                       the routes of its roles";
        Self::new(StatusCode::NOT_FOUND, "not_found", message)
    }

    /// Converts the error to a plain-text response, for routes that do not use the envelope.
    pub(crate) fn into_text(self) -> Response {
        let delay = self.retry_delay();
        retry_after((self.status, with_trace_id(self.message) + "\n").into_response(), delay)
    }

    /// Returns the default value of the `Retry-After` header, if the error has one.
    fn retry_delay(&self) -> Option<Duration> {
        let is_temporary =
            self.status == StatusCode::TOO_MANY_REQUESTS || self.kind == "unavailable";
        is_temporary.then_some(Duration::from_secs(1))
    }
}

impl From<Error> for ApiError {
    fn from(e: Error) -> Self {
        let client_closed = StatusCode::from_u16(499).unwrap_or(StatusCode::BAD_REQUEST);
        let (status, kind) = match e.kind {
            ErrorKind::Invalid => (StatusCode::BAD_REQUEST, "bad_data"),
            ErrorKind::Unauthenticated => (StatusCode::UNAUTHORIZED, "unauthorized"),
            ErrorKind::Forbidden => (StatusCode::FORBIDDEN, "forbidden"),
            ErrorKind::NotFound => (StatusCode::NOT_FOUND, "not_found"),
            ErrorKind::Conflict => (StatusCode::CONFLICT, "conflict"),
            ErrorKind::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, "bad_data"),
            ErrorKind::Execution | ErrorKind::ExecutionLimit | ErrorKind::RejectedLabel => {
                (StatusCode::UNPROCESSABLE_ENTITY, "execution")
            }
            ErrorKind::CostLimit => (StatusCode::UNPROCESSABLE_ENTITY, "cost_limit"),
            ErrorKind::Limited => (StatusCode::TOO_MANY_REQUESTS, "too_many_requests"),
            ErrorKind::Canceled => (client_closed, "canceled"),
            ErrorKind::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            ErrorKind::Timeout => (StatusCode::SERVICE_UNAVAILABLE, "timeout"),
            ErrorKind::Corrupt | ErrorKind::Internal => {
                (StatusCode::INTERNAL_SERVER_ERROR, "internal")
            }
        };
        Self::new(status, kind, e.message)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let delay = self.retry_delay();
        let mut body = String::from("{\"status\":\"error\",\"errorType\":");
        push_string(&mut body, self.kind);
        body.push_str(",\"error\":");
        push_string(&mut body, &with_trace_id(self.message));
        body.push('}');
        retry_after(json(self.status, body), delay)
    }
}

/// Records an error message in the request's span, and appends the trace ID to the message. Grafana
/// and Prometheus show only the message of an error, not its headers.
fn with_trace_id(message: String) -> String {
    let span = Span::current();
    let Some(id) = span.trace_id() else { return message };
    span.set_text("varve.error", &message);
    // The error of a federated cluster already has the ID.
    if message.contains(&id) { message } else { format!("{} (trace ID {id})", message.trim_end()) }
}

/// Sets `Retry-After`, rounded up to at least one second, because clients treat 0 as absent.
pub(crate) fn retry_after(mut response: Response, after: Option<Duration>) -> Response {
    if let Some(after) = after {
        let seconds = after.as_millis().div_ceil(1000).clamp(1, u128::from(u32::MAX));
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds as u64));
    }
    response
}

pub(crate) fn json(status: StatusCode, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    let kind = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}

/// Returns a success response. `write` appends the data as JSON.
pub(crate) fn success(write: impl FnOnce(&mut String)) -> Response {
    query_success(QueryResponse::from(()), |out, ()| write(out))
}

/// Returns a success response whose data is `data` serialized as JSON.
pub(crate) fn success_json(data: &impl Serialize) -> Response {
    success(|out| out.push_str(&serde_json::to_string(data).unwrap_or_default()))
}

/// Returns a success response with annotations and coverage. `write` appends the value as JSON.
pub(crate) fn query_success<T>(
    result: QueryResponse<T>,
    write: impl FnOnce(&mut String, T),
) -> Response {
    let mut body = String::from(SUCCESS_PREFIX);
    write(&mut body, result.value);
    push_end(&mut body, result.warnings, result.infos);
    with_coverage(json(StatusCode::OK, body), result.coverage)
}

/// The start of every success response, up to the value of `data`.
pub(crate) const SUCCESS_PREFIX: &str = "{\"status\":\"success\",\"data\":";

/// Appends the annotations and closes the envelope.
pub(crate) fn push_end(body: &mut String, warnings: Vec<String>, infos: Vec<String>) {
    for (name, kind, list) in [("warnings", "warning", warnings), ("infos", "info", infos)] {
        push_annotations(body, name, kind, list);
    }
    body.push('}');
}

pub(crate) fn with_coverage(mut response: Response, coverage: Option<String>) -> Response {
    let coverage = coverage.as_deref().map(ascii_json);
    if let Some(value) = coverage.and_then(|c| HeaderValue::from_str(&c).ok()) {
        response.headers_mut().append(COVERAGE, value);
    }
    response
}

/// Escapes non-ASCII characters and drops control characters so that JSON is a valid header value.
fn ascii_json(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if (' '..='~').contains(&c) {
            out.push(c);
        } else if !c.is_control() {
            for unit in c.encode_utf16(&mut [0; 2]) {
                // Writing to a String cannot fail.
                let _ = write!(out, "\\u{unit:04x}");
            }
        }
    }
    out
}

fn push_annotations(body: &mut String, name: &str, kind: &str, mut list: Vec<String>) {
    if list.is_empty() {
        return;
    }
    let more = list.len().saturating_sub(MAX_ANNOTATIONS);
    list.truncate(MAX_ANNOTATIONS);
    if more > 0 {
        list.push(format!("{more} more {kind} annotations omitted"));
    }
    body.push_str(",\"");
    body.push_str(name);
    body.push_str("\":");
    push_list(body, list, |out, text| push_string(out, &text));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coverage_is_escaped_to_a_valid_header_value() {
        assert_eq!(ascii_json("{\"a\":\"é\u{1f600}\"}\n"), "{\"a\":\"\\u00e9\\ud83d\\ude00\"}");
    }
}
