//! Tests for the routes that control the cluster while authentication is disabled.

use std::collections::BTreeSet;

use axum::Router;
use axum::body::Body;
use http::{Method, Request};
use varve_auth::AccessPolicy;

use super::fakes::{fixture, fixture_with};
use super::{example_path, send};
use crate::request::peer::Peer;
use crate::routes::routes;

const CONTROL_PATHS: [&str; 16] = [
    "/api/v1/admin/cluster/acknowledge_loss",
    "/api/v1/admin/cluster/drain",
    "/api/v1/admin/cluster/forget",
    "/api/v1/admin/cluster/replication",
    "/api/v1/admin/compact",
    "/api/v1/admin/rules/backfill",
    "/api/v1/admin/senders/dismiss_gaps",
    "/api/v1/admin/senders/forget",
    "/api/v1/admin/tenants/{name}/delete",
    "/api/v1/admin/tenants/{name}/restore",
    "/api/v1/admin/tsdb/clean_tombstones",
    "/api/v1/admin/tsdb/delete_series",
    "/api/v1/admin/tsdb/snapshot",
    "/api/v1/status/config",
    "/config",
    "/debug/pprof/profile",
];

/// A client's address and one of its headers.
type Client = (&'static str, (&'static str, &'static str));

async fn is_denied(router: &Router, (address, header): Client, method: &Method, uri: &str) -> bool {
    let peer = Peer { address: address.parse().unwrap(), is_loopback_listener: false };
    let request = Request::builder().method(method).uri(uri).header(header.0, header.1);
    let got = send(router, request.extension(peer).body(Body::empty()).unwrap()).await;
    assert_eq!(got.status == 403, got.body.contains("set server.remote_admin"), "{}", got.body);
    got.status == 403
}

/// Returns the paths that reject `client` with any of their methods.
async fn denied_paths(router: &Router, client: Client) -> BTreeSet<&'static str> {
    let mut denied = BTreeSet::new();
    // The response of this route does not end.
    for route in routes().iter().filter(|route| route.path != "/api/v1/notifications/live") {
        for method in route.methods {
            if is_denied(router, client, method, &example_path(route.path)).await {
                denied.insert(route.path);
            }
        }
    }
    denied
}

#[tokio::test]
async fn only_direct_loopback_clients_control_the_cluster() {
    let (router, _) = fixture_with(|services| services.access = AccessPolicy::default());
    for client in [
        ("192.0.2.7", ("host", "localhost:9009")),
        ("192.0.2.7", ("x-forwarded-for", "127.0.0.1")),
        ("127.0.0.1", ("x-forwarded-for", "127.0.0.1")),
        ("127.0.0.1", ("x-forwarded-proto", "https")),
        ("127.0.0.1", ("forwarded", "for=192.0.2.7")),
        ("127.0.0.1", ("x-real-ip", "192.0.2.7")),
        ("127.0.0.1", ("via", "1.1 proxy")),
        ("127.0.0.1", ("host", "varve.example.org")),
        ("127.0.0.1", ("host", "192.0.2.1:9009")),
    ] {
        assert_eq!(
            denied_paths(&router, client).await,
            BTreeSet::from(CONTROL_PATHS),
            "{client:?}"
        );
        for prefix in ["/prometheus", "/tenant/a", "/tenant/a/prometheus"] {
            let uri = format!("{prefix}/api/v1/admin/compact");
            assert!(is_denied(&router, client, &Method::POST, &uri).await, "{client:?} {uri}");
        }
    }
    for client in [
        ("127.0.0.1", ("host", "127.0.0.1:9009")),
        ("::ffff:127.0.0.1", ("host", "LOCALHOST:8080")),
        ("::1", ("host", "[::1]:9009")),
    ] {
        assert_eq!(denied_paths(&router, client).await, BTreeSet::new(), "{client:?}");
    }
}

#[tokio::test]
async fn remote_admin_opens_the_control_routes() {
    let client = ("192.0.2.7", ("via", "1.1 proxy"));
    assert_eq!(denied_paths(&fixture().0, client).await, BTreeSet::new());
}
