//! OTLP responses. Errors also use OTLP messages instead of the Prometheus envelope.

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body_util::{BodyExt, Full};
use prost::Message;
use serde::Serialize;
use varve_model::Error;
use varve_otlp::{Encoding, messages};
use varve_service::WriteFailure;

use crate::response::envelope::{ApiError, retry_after};
use crate::response::grpc::{error_response, status_code};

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
            let code = status_code(error.status);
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
    let message = match result {
        Ok(message) => message,
        Err(ExportError { error, .. }) => return error_response(&error),
    };
    let mut frame = vec![0; 5];
    frame.extend(message.encode_to_vec());
    let length = (frame.len() - 5) as u32;
    frame[1..5].copy_from_slice(&length.to_be_bytes());
    let mut status = HeaderMap::new();
    status.insert("grpc-status", HeaderValue::from_static("0"));
    let body = Full::new(Bytes::from(frame)).with_trailers(async { Some(Ok(status)) });
    let mut response = Response::new(Body::new(body));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}
