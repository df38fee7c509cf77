//! Tests that send requests through the router to fake services.

mod access;
mod browser;
mod cardinality;
mod control;
mod cost;
mod deletions;
mod delivery;
pub(crate) mod fakes;
mod federate;
mod http1;
mod http2;
mod idle_connections;
mod openapi;
mod ops;
mod query;
mod read;
mod reference;
mod send_buffers;
mod series;
mod status;
mod tenant;
mod ui;
mod write;

use axum::Router;
use axum::body::{Body, to_bytes};
use http::{HeaderMap, Request, StatusCode};
use tower::ServiceExt;

use fakes::fixture;

/// A response with its body collected.
pub(crate) struct TestResponse {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: String,
}

pub(crate) async fn send(router: &Router, request: Request<Body>) -> TestResponse {
    let response = router.clone().oneshot(request).await.unwrap();
    let (parts, body) = response.into_parts();
    let bytes = to_bytes(body, 1 << 20).await.unwrap();
    let body = String::from_utf8_lossy(&bytes).into_owned();
    TestResponse { status: parts.status, headers: parts.headers, body }
}

async fn get(router: &Router, uri: &str) -> TestResponse {
    send(router, Request::get(uri).body(Body::empty()).unwrap()).await
}

async fn post_form(router: &Router, uri: &str, form: &str) -> TestResponse {
    let request = Request::post(uri)
        .header("content-type", "application/x-www-form-urlencoded; charset=utf-8")
        .body(Body::from(form.to_owned()))
        .unwrap();
    send(router, request).await
}

/// Returns a path that matches the route pattern.
fn example_path(pattern: &str) -> String {
    pattern.replace("{*group}", "job/a").replace(['{', '}'], "")
}

/// Returns the expected body of an error response.
fn error(kind: &str, message: &str) -> String {
    let message = serde_json::to_string(message).unwrap();
    format!("{{\"status\":\"error\",\"errorType\":\"{kind}\",\"error\":{message}}}")
}

fn ok(data: &str) -> String {
    format!("{{\"status\":\"success\",\"data\":{data}}}")
}
