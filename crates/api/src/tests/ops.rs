//! Tests for the operational routes and for behavior common to all routes.

use std::io::{Read, Write};

use axum::body::Body;
use http::Request;
use varve_service::ServiceSlot;

use super::fakes::fixture_with;
use super::{error, fixture, get, ok, send};

#[tokio::test]
async fn operational_routes_report_state_and_trigger_maintenance() {
    let (router, calls) = fixture();
    let got = get(&router, "/-/ready").await;
    assert_eq!((got.status.as_u16(), got.body.as_str()), (503, "not ready: replaying the WAL\n"));
    let ship = Request::post("/api/v1/admin/ship").body(Body::empty()).unwrap();
    let got = send(&router, ship).await;
    assert_eq!((got.body, calls.last().as_str()), (ok("{\"blocks\":[\"01J\"]}"), "ship"));
    let got = get(&router, "/-/ready").await;
    assert_eq!((got.status.as_u16(), got.body.as_str()), (200, "Varve is ready.\n"));
    assert_eq!(get(&router, "/-/healthy").await.status.as_u16(), 200);
    assert_eq!(get(&router, "/api/v1/admin/ship").await.status.as_u16(), 405);
    let done = concat!(
        r#"{"tenants":[{"tenant":"a","replaced":["01A"],"created":["01B"],"expired":["01D"],"#,
        r#""quarantined":[{"ulid":"01C","reason":"a \"reason\""}]}]}"#
    );
    for (path, want) in [
        ("/api/v1/admin/compact", "compact None false"),
        ("/tenant/b/api/v1/admin/compact?force=true", "compact Some(\"b\") true"),
    ] {
        let got = send(&router, Request::post(path).body(Body::empty()).unwrap()).await;
        assert_eq!((got.body, calls.last().as_str()), (ok(done), want));
    }
    let got = get(&router, "/config").await;
    assert_eq!(got.body, "bucket: memory://\nsecret: <secret>\n");
    get(&router, "/tenant/a/api/v1/query?query=up").await;
    get(&router, "/no/such/path").await;
    let got = get(&router, "/metrics").await;
    let counted = "varve_api_requests_total{method=\"GET\",route=\"/tenant/{tenant}/api/v1/query\",status=\"200\"} 1";
    assert!(got.body.contains(counted), "{}", got.body);
    assert!(!got.body.contains("no/such"), "{}", got.body);
}

/// The listener serves requests before the roles have started.
#[tokio::test]
async fn routes_return_503_until_their_role_has_started() {
    let (router, calls) = fixture_with(|services| {
        services.writer = Some(ServiceSlot::default());
        services.querier = Some(ServiceSlot::default());
    });
    assert_eq!(get(&router, "/-/healthy").await.status.as_u16(), 200);
    assert_eq!(get(&router, "/metrics").await.status.as_u16(), 200);
    assert_eq!(get(&router, "/api/v1/rules?match[]=up").await.status.as_u16(), 200);
    let (querier, distributor) = (
        "the querier of this process has not started yet",
        "the distributor of this process has not started yet",
    );
    let cases = [
        (Request::get("/api/v1/query?query=up"), error("unavailable", querier)),
        (Request::get("/federate?match[]=up"), format!("{querier}\n")),
        (Request::post("/api/v1/read"), format!("{querier}\n")),
        (Request::post("/api/v1/write"), format!("{distributor}\n")),
    ];
    for (request, want) in cases {
        let got = send(&router, request.body(Body::from("ok")).unwrap()).await;
        assert_eq!((got.status.as_u16(), got.body), (503, want));
    }
    assert_eq!(calls.count(), 0);
}

#[tokio::test]
async fn rule_and_status_responses_match_the_prometheus_format() {
    let (router, _) = fixture();
    let cases = [
        ("rules", "{\"groups\":[]}"),
        ("alerts", "{\"alerts\":[]}"),
        ("alertmanagers", "{\"activeAlertmanagers\":[],\"droppedAlertmanagers\":[]}"),
        ("status/config", "{\"yaml\":\"bucket: memory://\\nsecret: <secret>\\n\"}"),
    ];
    for (path, want) in cases {
        assert_eq!(get(&router, &format!("/api/v1/{path}")).await.body, ok(want), "{path}");
    }
    let got = get(&router, "/api/v1/status/buildinfo").await;
    let body: serde_json::Value = serde_json::from_str(&got.body).unwrap();
    assert_eq!(body["data"]["version"], "3.17.0");
    assert_eq!(body["data"]["varveVersion"], "9.9.9");
    assert_eq!(body["data"]["revision"], "abc");
}

/// Clients probe health and version relative to their base URL.
#[tokio::test]
async fn operational_routes_are_served_under_every_prefix() {
    let (router, _) = fixture();
    for prefix in ["", "/prometheus", "/tenant/a", "/tenant/a/prometheus", "/", "/prometheus/"] {
        for (path, expected) in [
            ("/-/healthy", "Varve is healthy."),
            ("/-/ready", "not ready"),
            ("/version", "\"varveVersion\":\"9.9.9\""),
        ] {
            let got = get(&router, &format!("{prefix}{path}")).await;
            assert!(got.body.contains(expected), "{prefix}{path}: {} {}", got.status, got.body);
        }
    }
}

/// A proxy forwards everything under these prefixes on behalf of a tenant.
#[tokio::test]
async fn cluster_wide_routes_are_not_served_under_a_prefix() {
    let (router, _) = fixture();
    for (method, path) in [
        ("GET", "/metrics"),
        ("GET", "/config"),
        ("GET", "/api/v1/status/config"),
        ("GET", "/api/v1/status/self_metrics"),
        ("GET", "/api/v1/admin/cluster"),
        ("POST", "/api/v1/admin/cluster/drain?node=3"),
        ("POST", "/api/v1/admin/cluster/forget?node=varve-3"),
        ("POST", "/api/v1/admin/cluster/acknowledge_loss?node=3"),
        ("POST", "/api/v1/admin/cluster/replication?factor=1"),
        ("POST", "/api/v1/admin/ship"),
    ] {
        for prefix in ["", "/prometheus", "/tenant/a", "/tenant/a/prometheus", "//prometheus/"] {
            let request = Request::builder().method(method).uri(format!("{prefix}{path}"));
            let got = send(&router, request.body(Body::empty()).unwrap()).await;
            let is_expected =
                if prefix.is_empty() { got.status.is_success() } else { got.status == 404 };
            assert!(is_expected, "{method} {prefix}{path}: {} {}", got.status, got.body);
        }
    }
}

#[tokio::test]
async fn cors_allows_cross_origin_requests() {
    let (router, calls) = fixture();
    let preflight = Request::options("/api/v1/query").header("origin", "http://g");
    let got = send(&router, preflight.body(Body::empty()).unwrap()).await;
    assert_eq!((got.status.as_u16(), calls.count()), (204, 0));
    assert_eq!(got.headers["access-control-allow-origin"], "*");
    let got = get(&router, "/api/v1/labels").await;
    assert!(!got.headers.contains_key("access-control-allow-origin"));
    assert!(got.headers.get_all("vary").iter().any(|v| v == "Origin"));
}

#[tokio::test]
async fn requests_and_responses_support_gzip() {
    let (router, calls) = fixture();
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(b"query=up&time=7").unwrap();
    let request = Request::post("/api/v1/query")
        .header("content-type", "application/x-www-form-urlencoded")
        .header("content-encoding", "gzip")
        .header("accept-encoding", "gzip")
        .body(Body::from(gzip.finish().unwrap()))
        .unwrap();
    let response = tower::ServiceExt::oneshot(router.clone(), request).await.unwrap();
    assert!(calls.last().contains("instant up at 7000"), "{}", calls.last());
    assert_eq!(response.headers()["content-encoding"], "gzip");
    let bytes = axum::body::to_bytes(response.into_body(), 1 << 20).await.unwrap();
    let mut text = String::new();
    flate2::read::GzDecoder::new(&bytes[..]).read_to_string(&mut text).unwrap();
    assert!(text.starts_with("{\"status\":\"success\""), "{text}");
}

#[tokio::test]
async fn oversized_or_undecodable_forms_are_rejected() {
    let (router, calls) = fixture();
    let form = |encoding: &str, body: Vec<u8>| {
        Request::post("/api/v1/query")
            .header("content-type", "application/x-www-form-urlencoded")
            .header("content-encoding", encoding)
            .body(Body::from(body))
            .unwrap()
    };
    let mut bomb = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    bomb.write_all(&vec![b'a'; 11 << 20]).unwrap();
    let cases = [
        (form("", vec![b'a'; 11 << 20]), 413),
        (form("gzip", bomb.finish().unwrap()), 413),
        (form("gzip", b"plain".to_vec()), 400),
        (form("br", b"query=up".to_vec()), 415),
    ];
    for (request, status) in cases {
        assert_eq!(send(&router, request).await.status.as_u16(), status);
    }
    assert_eq!(calls.count(), 0);
}

#[tokio::test]
async fn server_responds_and_shuts_down() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let (router, _) = fixture();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (stop, age) = (tokio_util::sync::CancellationToken::new(), std::time::Duration::ZERO);
    let clients = (varve_runtime::Connections::new("test", 1), None);
    let server = tokio::spawn(crate::serve(
        listener,
        router,
        clients,
        Default::default(),
        age,
        stop.clone(),
    ));
    let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
    stream
        .write_all(b"GET /-/healthy HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
        .await
        .unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).await.unwrap();
    assert!(text.starts_with("HTTP/1.1 200 OK") && text.ends_with("Varve is healthy.\n"), "{text}");
    stop.cancel();
    server.await.unwrap();
}
