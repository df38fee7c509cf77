//! Converts a panic in a handler into an error response.

use std::any::Any;

use axum::response::{IntoResponse, Response};
use http::StatusCode;

use crate::response::envelope::ApiError;

/// Logs the panic and returns a 500 response that does not reveal the panic message.
pub(crate) fn panic_response(panic: Box<dyn Any + Send>) -> Response {
    let message = panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("unknown");
    tracing::error!(panic = message, "request handler panicked");
    ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", "internal error").into_response()
}
