//! Tests of how the tenant of a request is determined.

use axum::body::Body;
use http::Request;

use super::fakes::fixture_with;
use super::{error, send};
use crate::TenantHeader;

/// Basic auth headers for `team-a:x` and `team-b:x`. The second one omits the base64 padding.
const A: (&str, &str) = ("Authorization", "Basic dGVhbS1hOng=");
const B: (&str, &str) = ("Authorization", "basic dGVhbS1iOng");

/// Sends a query and returns the tenant that reached the querier, or the error response. `by_user`
/// sets `server.tenant_from_basic_auth`. `server.tenant_header` is `X-Team`.
async fn tenant(
    by_user: bool,
    prefix: &str,
    headers: &[(&str, &str)],
) -> Result<String, (u16, String)> {
    let (router, calls) = fixture_with(|s| {
        s.tenant_from_basic_auth = by_user;
        s.tenant_header = TenantHeader::try_from("X-Team".to_owned()).unwrap();
    });
    let mut request = Request::get(format!("{prefix}/api/v1/query?query=up"));
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let got = send(&router, request.body(Body::empty()).unwrap()).await;
    if got.status.as_u16() != 200 {
        assert_eq!(calls.count(), 0);
        return Err((got.status.as_u16(), got.body));
    }
    Ok(calls.last().split(' ').next().unwrap().to_owned())
}

#[tokio::test]
async fn header_and_path_take_precedence_over_basic_auth_user() {
    let org_id = |id| ("X-Scope-OrgID", id);
    type Headers<'a> = &'a [(&'static str, &'static str)];
    // Each case lists two expected tenants: with `tenant_from_basic_auth` disabled, and with it
    // enabled.
    let cases: [(&str, Headers<'_>, &str, &str); 12] = [
        ("", &[], "anonymous", "anonymous"),
        ("", &[org_id("team-c")], "team-c", "team-c"),
        ("", &[org_id("")], "anonymous", "anonymous"),
        ("/tenant/team-c", &[], "team-c", "team-c"),
        ("/tenant/team-c/prometheus", &[], "team-c", "team-c"),
        ("/tenant/team-c", &[org_id("team-c"), A], "team-c", "team-c"),
        ("", &[org_id("team-c"), A], "team-c", "team-c"),
        ("/tenant/team-c", &[A], "team-c", "team-c"),
        ("", &[A], "anonymous", "team-a"),
        ("/prometheus", &[B], "anonymous", "team-b"),
        // An empty user name, `:x`.
        ("", &[("Authorization", "Basic Ong=")], "anonymous", "anonymous"),
        ("", &[("Authorization", "Bearer abc")], "anonymous", "anonymous"),
    ];
    for (prefix, headers, want, want_by_user) in cases {
        for (by_user, want) in [(false, want), (true, want_by_user)] {
            let got = tenant(by_user, prefix, headers).await;
            assert_eq!(got.as_deref(), Ok(want), "{prefix} {headers:?} {by_user}");
        }
    }
}

#[tokio::test]
async fn malformed_credentials_fail_only_if_they_determine_the_tenant() {
    for malformed in ["Basic !!!", "Basic dGVhbQ==", "Basic", "", "AWS4-HMAC-SHA256 a=b, c=\"d\""] {
        let header = ("Authorization", malformed);
        assert_eq!(tenant(false, "", &[header]).await.as_deref(), Ok("anonymous"), "{malformed}");
        let named = tenant(true, "", &[header, ("X-Scope-OrgID", "a")]).await;
        assert_eq!(named.as_deref(), Ok("a"), "{malformed}");
    }
    for bad in ["Basic !!!", "Basic dGVhbQ=="] {
        let got = tenant(true, "", &[("Authorization", bad)]).await;
        let (status, body) = got.expect_err(bad);
        assert!(status == 401 && body.contains("server.tenant_from_basic_auth"), "{bad}: {body}");
    }
}

#[tokio::test]
async fn conflicting_or_invalid_tenants_are_rejected() {
    let conflict = tenant(false, "/tenant/b", &[("X-Scope-OrgID", "a")]).await;
    let want = "conflicting tenants: \"a\" in the X-Scope-OrgID header, but \"b\" in the path";
    assert_eq!(conflict, Err((400, error("bad_data", want))));
    let twice = tenant(false, "", &[("X-Scope-OrgID", "a"), ("X-Scope-OrgID", "b")]).await;
    assert_eq!(twice.map_err(|e| e.0), Err(400));
    let invalid = tenant(false, "", &[("X-Scope-OrgID", "a/b")]).await;
    let want = "invalid tenant in the X-Scope-OrgID header: tenant ID \"a/b\" has unsupported character '/'";
    assert_eq!(invalid, Err((400, error("bad_data", want))));
    let reserved = tenant(false, "/tenant/__x", &[]).await;
    assert_eq!(reserved.map_err(|e| e.0), Err(400));
}

const HEADERS: [&str; 3] = ["X-Team", "X-Scope-OrgID", "THANOS-TENANT"];

#[tokio::test]
async fn every_tenant_header_selects_the_tenant() {
    for name in HEADERS {
        assert_eq!(tenant(true, "", &[(name, "c"), A]).await.as_deref(), Ok("c"), "{name}");
        assert_eq!(tenant(false, "", &[(name, "d|c")]).await.as_deref(), Ok("c"), "{name}");
    }
    let all = HEADERS.map(|name| (name, "c"));
    assert_eq!(tenant(false, "/tenant/c", &all).await.as_deref(), Ok("c"));
    assert!(TenantHeader::try_from("X Team".to_owned()).is_err());
}

#[tokio::test]
async fn client_cannot_change_or_extend_the_tenant_of_a_proxy() {
    let is_conflict = |got: Result<_, (u16, String)>| {
        got.is_err_and(|(status, body)| status == 400 && body.contains("conflicting tenants"))
    };
    for name in HEADERS {
        for value in ["b", "a|b"] {
            let client = (name, value);
            assert!(is_conflict(tenant(false, "/tenant/a", &[client]).await), "{client:?}");
            for proxy in HEADERS.map(|name| (name, "a")) {
                for headers in [[proxy, client], [client, proxy]] {
                    assert!(is_conflict(tenant(false, "", &headers).await), "{headers:?}");
                }
            }
        }
        let list_in_path = tenant(false, "/tenant/a%7Cb", &[(name, "a|b")]).await;
        assert_eq!(list_in_path.map_err(|e| e.0), Err(400));
    }
}
