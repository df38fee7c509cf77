//! Errors in gRPC responses.

use axum::body::Body;
use axum::response::Response;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use super::envelope::ApiError;

/// Characters that are percent-encoded in the `grpc-message` header.
const MESSAGE_ESCAPES: &AsciiSet = &CONTROLS.add(b'%');

/// Returns the response of a failed call, which has its status in the headers.
pub(crate) fn error_response(error: &ApiError) -> Response {
    let mut response = Response::new(Body::empty());
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert("grpc-status", HeaderValue::from(status_code(error.status)));
    let text = utf8_percent_encode(&error.message, MESSAGE_ESCAPES).to_string();
    if let Ok(text) = HeaderValue::from_str(&text) {
        headers.insert("grpc-message", text);
    }
    response
}

/// Maps an HTTP status to a gRPC code. Clients retry code 14 (`UNAVAILABLE`).
pub(crate) fn status_code(status: StatusCode) -> u16 {
    match status.as_u16() {
        401 => 16,
        404 => 5,
        408 | 503 => 14,
        415 => 12,
        429 => 8,
        400..=499 => 3,
        _ => 13,
    }
}
