//! Tests for `/federate`: selection, formats and errors. The system tests compare its output with
//! Prometheus.

use axum::body::to_bytes;
use http::{Request, StatusCode};
use tower::ServiceExt;
use varve_wire::prompb::client::MetricFamily;

use super::{fixture, get};

const PROTOBUF: &str =
    "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited";

#[tokio::test]
async fn federate_exposes_the_latest_samples() {
    let (router, calls) = fixture();
    for path in ["/federate", "/prometheus/federate", "/tenant/anonymous/prometheus/federate"] {
        // The latest sample is a native histogram, which the text format cannot represent.
        let got = get(&router, &format!("{path}?match[]=a")).await;
        assert_eq!((got.status, got.body.as_str()), (StatusCode::OK, ""), "{path}");
        let kind = "text/plain; version=0.0.4; charset=utf-8; escaping=underscores";
        assert_eq!(got.headers["content-type"], kind);
        assert_eq!(got.headers["x-varve-coverage"], "{\"complete\":true}");
        let read = "anonymous read [[__name__=\"a\"]] 1699999700122 1700000000123";
        assert_eq!(calls.last(), read);
    }
    let request = Request::get("/federate?match[]=a&match[]=b").header("accept", PROTOBUF);
    let response = router.oneshot(request.body(String::new()).unwrap()).await.unwrap();
    let body = to_bytes(response.into_body(), 1 << 20).await.unwrap();
    let mut rest = &body[..];
    let mut next = || prost::Message::decode_length_delimited(&mut rest).unwrap();
    let (a, b): (MetricFamily, MetricFamily) = (next(), next());
    assert_eq!((a.name.as_deref(), b.name.as_deref()), (Some("a"), Some("b")));
    let histogram = a.metric[0].histogram.as_ref().unwrap();
    assert_eq!((histogram.sample_sum, &histogram.positive_count[..]), (Some(5.0), &[2.0][..]));
    assert_eq!((a.metric[0].timestamp_ms, rest.len()), (Some(500_000), 0));
}

#[tokio::test]
async fn federate_errors_are_plain_text_or_abort_the_body() {
    let (router, _) = fixture();
    for (query, status, want) in [
        ("match[]=a%7B", 400, "1:3: parse error: unexpected end of input inside braces\n"),
        ("match[]=a&x=%zz", 400, "error parsing form values: invalid URL escape \"%zz\"\n"),
        ("match[]=err_unavailable", 503, "err_unavailable\n"),
    ] {
        let got = get(&router, &format!("/federate?{query}")).await;
        assert_eq!((got.status.as_u16(), got.body.as_str()), (status, want), "{query}");
    }
    let gzip = Request::get("/federate?match[]=a").header("accept", PROTOBUF);
    let gzip = gzip.header("accept-encoding", "gzip").body(String::new()).unwrap();
    let response = router.clone().oneshot(gzip).await.unwrap();
    assert_eq!(response.headers()["content-encoding"], "gzip");
    assert!(to_bytes(response.into_body(), 1 << 20).await.is_ok());
    // An error after the headers aborts the body.
    let request = Request::get("/federate?match[]=a&match[]=broken").body(String::new()).unwrap();
    let response = router.oneshot(request).await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    assert!(to_bytes(response.into_body(), 1 << 20).await.is_err());
}
