//! Tests for serving the web UI: base URLs, security headers and caching.

use axum::body::Body;
use http::Request;

use super::fakes::fixture_with;
use super::{fixture, get, send};

#[tokio::test]
async fn base_url_is_correct_under_every_prefix() {
    let (router, _) = fixture_with(|s| s.path_prefix = "/varve".to_owned());
    for (path, href) in [
        ("/", "./"),
        ("//", "./"),
        ("/query?g0.expr=up", "./"),
        ("/graph", "./"),
        ("/graph/", "../"),
        ("/prometheus", "./prometheus/"),
        ("/prometheus/", "./"),
        ("/prometheus/alerts", "./"),
        ("/tenant/a", "./a/"),
        ("/varve", "./varve/"),
        ("/varve/", "./"),
        ("/varve/series", "./"),
        ("/varve/health/", "../"),
    ] {
        let got = get(&router, path).await;
        assert_eq!(got.headers["content-type"], "text/html; charset=utf-8", "{path}");
        let base = format!("<base href=\"{href}\">");
        assert!(got.body.contains(&base), "{path}: no {base} in {}", got.body);
    }
    for path in ["/ui/app.js", "/varve/ui/app.css", "/tenant/a/ui/icon.svg"] {
        assert_eq!(get(&router, path).await.status, 200, "{path}");
    }
    assert_eq!(get(&router, "/varvel/ui/app.js").await.status, 404);
}

#[tokio::test]
async fn page_embeds_the_tenant_and_forbids_external_resources() {
    // A process that is neither a distributor nor a querier also serves the UI.
    let (router, _) = fixture_with(|s| (s.writer, s.querier) = (None, None));
    let request = Request::get("/").header("X-Scope-OrgID", "team");
    let got = send(&router, request.body(Body::empty()).unwrap()).await;
    assert!(got.body.contains("data-tenant=\"team\""), "{}", got.body);
    let policy = got.headers["content-security-policy"].to_str().unwrap();
    assert!(policy.starts_with("default-src 'none'; script-src 'self';"), "{policy}");
    for forbidden in ["//", "<style", "style="] {
        assert!(!got.body.contains(forbidden), "{forbidden} in {}", got.body);
    }
    let several = Request::get("/").header("X-Scope-OrgID", "a|b");
    assert_eq!(send(&router, several.body(Body::empty()).unwrap()).await.status, 200);
}

#[tokio::test]
async fn assets_are_revalidated_by_etag() {
    let (router, _) = fixture();
    let first = get(&router, "/ui/app.js").await;
    assert_eq!(first.headers["content-type"], "text/javascript; charset=utf-8");
    let again = Request::get("/ui/app.js").header("if-none-match", &first.headers["etag"]);
    let again = send(&router, again.body(Body::empty()).unwrap()).await;
    assert_eq!((again.status.as_u16(), &*again.body), (304, ""));
}
