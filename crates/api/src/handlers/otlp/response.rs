//! OTLP responses. Errors also use OTLP messages instead of the Prometheus envelope.

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body_util::{BodyExt, Full};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use prost::Message;
use serde::Serialize;
use varve_model::Error;
use varve_otlp::{Encoding, messages};
use varve_service::WriteFailure;

use crate::response::envelope::{ApiError, retry_after};

/// Characters that are percent-encoded in the `grpc-message` header.
const GRPC_MESSAGE_ESCAPES: &AsciiSet = &CONTROLS.add(b'%');

/// The error of a failed export request, with the suggested retry delay.
pub(super) struct ExportError {
    error: ApiError,
    retry_after: Option<Duration>,
}

impl From<ApiError> for ExportError {
    fn from(error: ApiError) -> Self {
        Self { error, retry_after: None }
    }
}

impl From<Error> for ExportError {
    fn from(error: Error) -> Self {
        ApiError::from(error).into()
    }
}

impl From<WriteFailure> for ExportError {
    fn from(failure: WriteFailure) -> Self {
        Self { error: failure.error.into(), retry_after: failure.retry_after }
    }
}

type ExportResult = Result<messages::ExportResponse, ExportError>;

pub(super) fn http(result: ExportResult, encoding: Encoding) -> Response {
    match result {
        Ok(response) => message(StatusCode::OK, &response, encoding),
        Err(ExportError { error, retry_after: after }) => {
            let code = grpc_code(error.status);
            let status = messages::Status { code: i32::from(code), message: error.message };
            retry_after(message(error.status, &status, encoding), after)
        }
    }
}

fn message(
    status: StatusCode,
    message: &(impl Message + Serialize),
    encoding: Encoding,
) -> Response {
    let (kind, bytes) = match encoding {
        Encoding::Protobuf => ("application/x-protobuf", message.encode_to_vec()),
        Encoding::Json => ("application/json", serde_json::to_vec(message).unwrap_or_default()),
    };
    let mut response = Response::new(Body::from(bytes));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

/// Builds a gRPC response. The status is sent in trailers on success, and in headers on error.
pub(super) fn grpc(result: ExportResult) -> Response {
    let mut status = HeaderMap::new();
    let mut response = match result {
        Ok(response) => {
            let mut frame = vec![0; 5];
            frame.extend(response.encode_to_vec());
            let length = (frame.len() - 5) as u32;
            frame[1..5].copy_from_slice(&length.to_be_bytes());
            status.insert("grpc-status", HeaderValue::from_static("0"));
            let body = Full::new(Bytes::from(frame));
            Response::new(Body::new(body.with_trailers(async { Some(Ok(status)) })))
        }
        Err(ExportError { error, .. }) => {
            status.insert("grpc-status", HeaderValue::from(grpc_code(error.status)));
            let text = utf8_percent_encode(&error.message, GRPC_MESSAGE_ESCAPES).to_string();
            if let Ok(text) = HeaderValue::from_str(&text) {
                status.insert("grpc-message", text);
            }
            let mut response = Response::new(Body::empty());
            *response.headers_mut() = status;
            response
        }
    };
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

/// Maps an HTTP status to a gRPC code. Exporters retry code 14 (`UNAVAILABLE`).
fn grpc_code(status: StatusCode) -> u16 {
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
