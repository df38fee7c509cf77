//! Handler of `/openapi.yaml`, the OpenAPI description of the HTTP API.
//!
//! The document is written by hand. Tests check it against the route table and the handlers.

use axum::response::{IntoResponse, Response};
use http::header::CONTENT_TYPE;

pub(crate) const DOCUMENT: &str = include_str!("../../openapi.yaml");

pub(crate) async fn document() -> Response {
    ([(CONTENT_TYPE, "application/yaml; charset=utf-8")], DOCUMENT).into_response()
}
