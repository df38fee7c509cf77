//! Tests for authentication and authorization on every route.

use std::collections::{BTreeMap, BTreeSet};

use axum::Router;
use axum::body::Body;
use http::{Method, Request};
use varve_auth::{AccessPolicy, Config, Right, Section, UserConfig};

use super::fakes::{CallLog, fixture_with};
use super::{TestResponse, example_path, send};
use crate::routes::routes;

/// All paths that are served without authentication.
const PUBLIC_PATHS: [&str; 16] = [
    "/",
    "/-/healthy",
    "/-/ready",
    "/activity",
    "/alerts",
    "/blocks",
    "/graph",
    "/health",
    "/query",
    "/series",
    "/tenants",
    "/ui/app.css",
    "/ui/app.js",
    "/ui/icon.svg",
    "/ui/licenses.txt",
    "/ui/runbooks.md",
];

/// Returns the paths of all routes with their parameters filled in.
fn paths() -> BTreeSet<String> {
    routes().iter().map(|route| example_path(route.path)).collect()
}

/// A router with authentication enabled, for users with static tokens.
struct AuthFixture {
    router: Router,
    calls: CallLog,
    _dir: tempfile::TempDir,
}

fn auth_fixture(users: &[(&str, UserConfig)]) -> AuthFixture {
    let dir = tempfile::tempdir().unwrap();
    let user = |(name, config): &(&str, UserConfig)| {
        let path = dir.path().join(name);
        std::fs::write(&path, format!("{}\n", token(name))).unwrap();
        UserConfig { name: (*name).to_owned(), token_file: Some(path), ..config.clone() }
    };
    let inline = Config { users: users.iter().map(user).collect(), jwt: None };
    let section = Section { file: None, inline };
    let access = AccessPolicy::new(None, section, true).unwrap();
    let (router, calls) = fixture_with(|services| services.access = access);
    AuthFixture { router, calls, _dir: dir }
}

fn token(name: &str) -> String {
    format!("token-of-{name}-0123456789")
}

fn user_with(allow: &[Right], tenant: &str) -> UserConfig {
    let tenants = vec![tenant.to_owned()];
    UserConfig { allow: allow.to_vec(), tenants, ..UserConfig::default() }
}

impl AuthFixture {
    async fn call(&self, user: &str, method: &Method, uri: &str, tenant: &str) -> TestResponse {
        let mut request = Request::builder().method(method).uri(uri);
        if !user.is_empty() {
            request = request.header("Authorization", format!("Bearer {}", token(user)));
        }
        if !tenant.is_empty() {
            request = request.header("X-Scope-OrgID", tenant);
        }
        send(&self.router, request.body(Body::empty()).unwrap()).await
    }
}

#[test]
fn routes_with_the_same_path_have_the_same_permission() {
    let mut permissions = BTreeMap::new();
    for route in routes() {
        let first = *permissions.entry(route.path).or_insert(route.permission);
        assert_eq!(route.permission, first, "{}", route.path);
    }
}

#[tokio::test]
async fn only_public_routes_are_served_without_credentials() {
    let server = auth_fixture(&[("ann", user_with(&[Right::Read], "*"))]);
    let mut open = BTreeSet::new();
    let all = paths();
    assert!(all.len() > 70, "{all:?}");
    for path in &all {
        for method in [Method::GET, Method::POST, Method::PUT, Method::DELETE] {
            for prefix in ["", "/prometheus", "/tenant/t", "/tenant/t/prometheus"] {
                let got = server.call("", &method, &format!("{prefix}{path}"), "").await;
                match got.status.as_u16() {
                    401 => assert!(got.headers.contains_key("www-authenticate")),
                    404 if got.body.contains("no such route") => {}
                    _ => drop(open.insert(path.as_str())),
                }
            }
        }
    }
    assert_eq!(open, BTreeSet::from(PUBLIC_PATHS));
    assert_eq!(server.calls.count(), 0, "no service may be called: {}", server.calls.last());
    let wrong = server.call("bob", &Method::GET, "/api/v1/query?query=up", "").await;
    assert_eq!(wrong.status, 401, "{}", wrong.body);
}

#[tokio::test]
async fn routes_enforce_user_permissions() {
    let some = |matchers: &str| UserConfig {
        matchers: matchers.to_owned(),
        ..user_with(&[Right::Read, Right::Write, Right::Admin], "*")
    };
    let server = auth_fixture(&[
        ("reader", user_with(&[Right::Read], "a")),
        ("writer", user_with(&[Right::Write], "a")),
        ("owner", user_with(&[Right::Read, Right::Write, Right::Admin], "a")),
        ("root", user_with(&[Right::Read, Right::Write, Right::Admin], "*")),
        ("some", some("{cluster=\"x\"}")),
    ]);
    // Each case lists the users who must get a 403. All other users must pass authorization, even
    // if the request then fails.
    let (get, post) = (Method::GET, Method::POST);
    let cases = [
        (&get, "/api/v1/query?query=up", "writer"),
        (&get, "/federate?match[]=up", "writer"),
        (&get, "/api/v1/alerts", "writer"),
        (&post, "/api/v1/write", "reader"),
        (&post, "/v1/metrics", "reader"),
        (&post, "/metrics/job/a", "reader"),
        (&get, "/api/v1/status/tsdb", "writer some"),
        (&get, "/api/v1/status/usage", "writer"),
        (&get, "/api/v1/status/unused_metrics", "writer some"),
        (&get, "/config/v1/rules", "writer some"),
        (&post, "/config/v1/rules/x", "reader writer some"),
        (&get, "/metrics", "reader writer owner some"),
        (&get, "/api/v1/status/memory", "reader writer owner some"),
        (&get, "/debug/pprof/profile", "reader writer owner some"),
        (&get, "/config", "reader writer owner some"),
        (&get, "/api/v1/status/config", "reader writer owner some"),
        (&post, "/api/v1/admin/tsdb/delete_series?match[]=up", "reader writer some"),
        (&get, "/api/v1/status/tenant", "writer some"),
        (&get, "/api/v1/admin/tenants", "reader writer owner some"),
        (&get, "/api/v1/admin/tenants/b", "reader writer owner some"),
        (&post, "/api/v1/admin/tenants/b/delete?confirm=b", "reader writer owner some"),
        (&post, "/api/v1/admin/tenants/b/restore", "reader writer owner some"),
        (&post, "/api/v1/admin/ship", "reader writer owner some"),
        (&post, "/api/v1/admin/cluster/forget?node=1", "reader writer owner some"),
        (&get, "/api/v1/status/buildinfo", ""),
    ];
    for (method, uri, denied) in cases {
        for user in ["reader", "writer", "owner", "root", "some"] {
            let got = server.call(user, method, uri, "").await;
            let is_denied = got.status == 403;
            let want = denied.split(' ').any(|name| name == user);
            assert_eq!(is_denied, want, "{user} {method} {uri}: {} {}", got.status, got.body);
        }
    }
    // Access to other tenants is denied, regardless of how the request specifies them.
    let query = "/api/v1/query?query=up";
    for (uri, tenant) in [
        (query.to_owned(), "b"),
        (query.to_owned(), "a|b"),
        (query.to_owned(), "b|a"),
        (format!("/tenant/b{query}"), ""),
        ("/api/v1/status/tenant".to_owned(), "b"),
    ] {
        let before = server.calls.count();
        let got = server.call("reader", &get, &uri, tenant).await;
        assert_eq!((got.status.as_u16(), server.calls.count()), (403, before), "{uri} {tenant}");
    }
    assert_eq!(server.call("reader", &get, query, "").await.status, 200);
    assert!(
        server.calls.last().starts_with("a instant"),
        "a user with one tenant defaults to that tenant"
    );
}

#[tokio::test]
async fn rules_right_permits_only_changes_of_rules() {
    let server = auth_fixture(&[("ci", user_with(&[Right::Rules], "a"))]);
    for (method, uri, is_denied) in [
        (Method::POST, "/config/v1/rules/x", false),
        (Method::DELETE, "/config/v1/rules/x", false),
        (Method::POST, "/api/v1/write", true),
        (Method::POST, "/api/v1/admin/rules/backfill", true),
    ] {
        assert_eq!(server.call("ci", &method, uri, "").await.status == 403, is_denied, "{uri}");
    }
}

#[tokio::test]
async fn user_matchers_are_added_to_every_selector() {
    let user = UserConfig {
        matchers: "{cluster=\"x\",env!=\"secret\"}".to_owned(),
        ..user_with(&[Right::Read], "*")
    };
    let server = auth_fixture(&[("some", user)]);
    let user_matchers = "cluster=\"x\",env!=\"secret\"";
    let cases = BTreeMap::from([
        ("query?query=up", format!("up{{{user_matchers}}}")),
        (
            "query?query=up{cluster=\"y\"}",
            "up{cluster=\"x\",cluster=\"y\",env!=\"secret\"}".to_owned(),
        ),
        (
            "query?query=up or topk(scalar(b),rate(c[5m:1m]))",
            format!("c{{{user_matchers}}}[5m:1m]"),
        ),
        ("query_range?query=up&start=0&end=9&step=1", format!("up{{{user_matchers}}}")),
        ("query?query=up&explain=true", format!("up{{{user_matchers}}}")),
    ]);
    for (uri, want) in cases {
        let uri = format!("/api/v1/{}", uri.replace(' ', "%20").replace('"', "%22"));
        let got = server.call("some", &Method::GET, &uri, "").await;
        assert_eq!(got.status, 200, "{uri}: {}", got.body);
        assert!(
            server.calls.last().contains(&want),
            "{uri}: {} does not contain {want}",
            server.calls.last()
        );
    }
    for uri in [
        "/api/v1/series?match[]=up&match[]=b",
        "/api/v1/labels",
        "/api/v1/status/usage",
        "/api/v1/label/job/values",
        "/api/v1/query_exemplars?query=a%2bb",
        "/federate?match[]=up",
    ] {
        server.call("some", &Method::GET, uri, "").await;
        let calls = server.calls.last();
        let (selectors, bound) =
            (calls.matches("cluster=\"x\"").count(), calls.matches("secret").count());
        let want = if uri.contains("match[]=b") || uri.contains("a%2bb") { 2 } else { 1 };
        assert_eq!((selectors, bound), (want, want), "{uri}: {calls}");
    }
    let info = server.call("some", &Method::GET, "/api/v1/query?query=info(up)", "").await;
    assert!(info.status.is_client_error(), "{}", info.body);
    let metadata = server.call("some", &Method::GET, "/api/v1/metadata", "").await;
    assert_eq!(metadata.body, super::ok("{}"));
}

#[tokio::test]
async fn thanos_tenant_header_requires_access_to_the_tenant() {
    let server = auth_fixture(&[("writer", user_with(&[Right::Write], "a"))]);
    for (tenant, status) in [("a", 204), ("b", 403)] {
        let request = Request::post("/api/v1/receive")
            .header("Authorization", format!("Bearer {}", token("writer")))
            .header("THANOS-TENANT", tenant);
        let got = send(&server.router, request.body(Body::from(vec![0])).unwrap()).await;
        assert_eq!(got.status, status, "{tenant}: {}", got.body);
        assert_eq!(server.calls.last(), "a write V1");
    }
}

#[tokio::test]
async fn tenant_administrators_list_and_cancel_only_their_own_queries() {
    let admin = |tenant| user_with(&[Right::Admin], tenant);
    let server = auth_fixture(&[("owner", admin("a")), ("root", admin("*"))]);
    for (method, uri, call) in [
        (Method::GET, "/api/v1/admin/queries", "queries of {} for 5"),
        (Method::POST, "/api/v1/admin/queries/cancel?id=1-f", "cancel 1-f of {}"),
    ] {
        for (user, scope) in [("owner", "a"), ("root", "all")] {
            assert!(server.call(user, &method, uri, "").await.status.is_success());
            assert_eq!(server.calls.last(), call.replace("{}", scope));
        }
        assert_eq!(server.call("owner", &method, uri, "b").await.status, 403);
    }
    let nodes = server.call("owner", &Method::GET, "/api/v1/admin/cluster/nodes", "").await;
    assert_eq!(nodes.status, 403);
}
