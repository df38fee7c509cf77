//! Tests for requests from web pages of other origins.

use axum::Router;
use axum::body::Body;
use http::{Method, Request};

use super::fakes::{fixture, fixture_with};
use super::{TestResponse, example_path, send};
use crate::request::peer::Peer;
use crate::routes::routes;

const OTHER: (&str, &str) = ("origin", "http://other.example");
const ALLOW_ORIGIN: &str = "access-control-allow-origin";
const CHANGE: &str = "/api/v1/admin/ship";

/// Sends a request to a loopback listener.
async fn call(
    router: &Router,
    method: &Method,
    uri: &str,
    headers: &[(&str, &str)],
) -> TestResponse {
    let peer = Peer { address: [127, 0, 0, 1].into(), is_loopback_listener: true };
    let request = Request::builder().method(method).uri(uri).extension(peer);
    let request =
        headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    send(router, request.body(Body::empty()).unwrap()).await
}

#[tokio::test]
async fn other_origins_reach_only_query_routes() {
    let (router, calls) = fixture();
    for route in routes().iter().filter(|route| !route.permission.is_query()) {
        for method in route.methods.iter().chain([&Method::OPTIONS]) {
            for header in [
                OTHER,
                ("origin", "null"),
                ("sec-fetch-site", "cross-site"),
                ("sec-fetch-site", "same-site"),
            ] {
                let got = call(&router, method, &example_path(route.path), &[header]).await;
                assert_eq!(got.status, 403, "{method} {} with {header:?}", route.path);
                assert!(!got.headers.contains_key(ALLOW_ORIGIN), "{method} {}", route.path);
            }
        }
    }
    assert_eq!(calls.count(), 0, "{}", calls.last());
}

#[tokio::test]
async fn own_pages_and_links_are_accepted() {
    let (router, _) = fixture();
    let proxied = ("origin", "http://tools.example.org");
    for (method, uri, headers) in [
        (Method::POST, CHANGE, [("origin", "http://localhost:9009"), ("host", "localhost:9009")]),
        (Method::POST, CHANGE, [proxied, ("sec-fetch-site", "same-origin")]),
        (Method::POST, CHANGE, [proxied, ("x-forwarded-host", "tools.example.org")]),
        (Method::POST, CHANGE, [proxied, ("x-varve-ui", "1")]),
        (
            Method::GET,
            "/metrics",
            [("sec-fetch-site", "cross-site"), ("sec-fetch-dest", "document")],
        ),
    ] {
        assert_eq!(call(&router, &method, uri, &headers).await.status, 200, "{headers:?}");
    }
}

#[tokio::test]
async fn query_routes_accept_only_the_configured_origins() {
    let grafana = "https://grafana.example.org";
    let origins = vec![grafana.to_owned().try_into().unwrap()];
    let (router, _) = fixture_with(|services| services.cors_origins = origins);
    let got = call(&router, &Method::GET, "/api/v1/labels", &[("origin", grafana)]).await;
    assert_eq!((got.status.as_u16(), got.headers[ALLOW_ORIGIN].to_str().unwrap()), (200, grafana));
    let got = call(&router, &Method::GET, "/api/v1/labels", &[OTHER]).await;
    assert!(got.status == 403 && got.body.contains("server.cors_origins"), "{}", got.body);
    for invalid in ["grafana.example.org", "https://a/", "https://*.org", "https://a:443", ".*"] {
        assert!(crate::AllowedOrigin::try_from(invalid.to_owned()).is_err(), "{invalid}");
    }
}

#[tokio::test]
async fn loopback_listener_rejects_public_host_names() {
    let hosts = vec!["Tools.example.org".to_owned().try_into().unwrap()];
    let (router, _) = fixture_with(|services| services.allowed_hosts = hosts);
    for (host, status) in [
        ("127.0.0.1:9009", 200),
        ("[::1]:9009", 200),
        ("varve:9009", 200),
        ("host.docker.internal:9009", 200),
        ("tools.example.org", 200),
        ("other.example:9009", 403),
        ("localhost.other.example", 403),
        ("other.example.", 403),
    ] {
        let got = call(&router, &Method::GET, "/api/v1/labels", &[("host", host)]).await;
        assert_eq!(got.status, status, "{host}: {}", got.body);
    }
}
