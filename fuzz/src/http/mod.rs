//! Fuzz checks for the decoders in the HTTP API: paths, tenants, credentials, forms, parameters,
//! content negotiation and compression.
//!
//! No request may cause an internal error or pass authentication, and JSON responses must be valid.

mod requests;
mod services;

use std::sync::LazyLock;

use axum::Router;
use axum::body::{Body, to_bytes};
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{Method, Request, StatusCode};
use serde::de::IgnoredAny;
use tokio::runtime::{Builder, Runtime};
use tower::ServiceExt;
use varve_auth::{Authenticator, Config, JwtConfig, Section, UserConfig};

pub(crate) use requests::{KEYWORDS, seeds};

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    Builder::new_current_thread().enable_time().build().expect("failed to build the runtime")
});

static ROUTER: LazyLock<Router> =
    LazyLock::new(|| varve_api::router(services::services()).expect("failed to build the router"));

/// An authenticator that accepts only tokens that are signed with an unknown private key.
static AUTHENTICATOR: LazyLock<Authenticator> = LazyLock::new(|| {
    let file = tempfile::NamedTempFile::new().expect("failed to create the key file");
    let key = format!(r#"{{"kty":"OKP","crv":"Ed25519","x":"{}A"}}"#, "B".repeat(42));
    std::fs::write(&file, format!(r#"{{"keys":[{key}]}}"#)).expect("failed to write the key file");
    let (key_file, audience) = (Some(file.path().to_owned()), "varve".to_owned());
    let jwt = Some(JwtConfig { key_file, audience, ..JwtConfig::default() });
    let (name, tenants) = ("a".to_owned(), vec!["*".to_owned()]);
    let users = vec![UserConfig { name, tenants, ..UserConfig::default() }];
    let section = Section { file: None, inline: Config { users, jwt } };
    Authenticator::new(None, section).expect("valid settings").expect("authentication is enabled")
});

/// Sends an HTTP/1 request through the router. All input after the headers is the body.
pub(crate) fn request(bytes: &[u8]) {
    if let Some(request) = parse(bytes) {
        RUNTIME.block_on(send(request));
    }
}

fn parse(bytes: &[u8]) -> Option<Request<Body>> {
    let mut headers = [httparse::EMPTY_HEADER; 32];
    let mut head = httparse::Request::new(&mut headers);
    let httparse::Status::Complete(head_len) = head.parse(bytes).ok()? else { return None };
    let mut request = Request::builder().method(head.method?).uri(head.path?);
    for header in &*head.headers {
        request = request.header(header.name, header.value);
    }
    request.body(Body::from(bytes[head_len..].to_vec())).ok()
}

async fn send(request: Request<Body>) {
    assert!(AUTHENTICATOR.identify(request.headers()).await.is_err());
    let has_response_body = ![Method::HEAD, Method::CONNECT].contains(request.method());
    let Ok(response) = ROUTER.clone().oneshot(request).await;
    let (head, body) = response.into_parts();
    assert_ne!(head.status, StatusCode::INTERNAL_SERVER_ERROR);
    let is_json = head.headers.get(CONTENT_TYPE).is_some_and(|kind| kind == "application/json");
    if has_response_body && is_json && !head.headers.contains_key(CONTENT_ENCODING) {
        let body = to_bytes(body, usize::MAX).await.expect("the response is complete");
        serde_json::from_slice::<IgnoredAny>(&body).unwrap_or_else(|e| panic!("{e}: {body:?}"));
    }
}
