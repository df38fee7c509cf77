//! Tests for the series, label and metadata routes.

use axum::body::Body;
use futures::StreamExt;
use http::Request;
use tower::ServiceExt;

use super::{error, fixture, get, ok, post_form};

#[tokio::test]
async fn series_and_label_routes_apply_selectors_and_limits() {
    let (router, calls) = fixture();
    let a = "{\"__name__\":\"a\"}";
    let b = "{\"__name__\":\"b\",\"l\":\"v\"}";
    let truncated = format!(
        "{{\"status\":\"success\",\"data\":[{a}],\"warnings\":[\"results truncated due to limit\"]}}"
    );
    let cases = [
        ("series?match[]=a&match[]=%7Bl=%22v%22%7D", ok(&format!("[{a},{b}]"))),
        ("series?match[]=a&limit=1", truncated),
        ("labels", ok("[\"__name__\",\"l\"]")),
        ("labels?limit=2", ok("[\"__name__\",\"l\"]")),
        ("label/l/values", ok("[]")),
    ];
    for (uri, want) in cases {
        let got = get(&router, &format!("/api/v1/{uri}")).await;
        assert_eq!((got.status.as_u16(), got.body), (200, want), "{uri}");
    }
    get(&router, "/api/v1/labels?match[]=up&start=1&end=2&limit=5").await;
    let want = "anonymous labels SeriesQuery { selectors: [[__name__=\"up\"]], range: Some(TimeRange { start: 999, end: 2000 }), limit: 6, clusters: ClusterOptions { partial_response: None, replica_labels: None, local_history: false } }";
    assert_eq!(calls.last(), want);
    post_form(&router, "/api/v1/series", "match[]=up").await;
    let want = "anonymous series SeriesQuery { selectors: [[__name__=\"up\"]], range: None, limit: 0, clusters: ClusterOptions { partial_response: None, replica_labels: None, local_history: false } }";
    assert_eq!(calls.last(), want);
    for (path, name) in [("l", "l"), ("U__a_2e_b", "a.b"), ("a%2Fb", "a/b")] {
        get(&router, &format!("/api/v1/label/{path}/values")).await;
        assert!(calls.last().starts_with(&format!("anonymous values of {name} ")), "{path}");
    }
}

#[tokio::test]
async fn error_during_a_streamed_list_aborts_the_body() {
    let (router, _) = fixture();
    for encoding in ["identity", "gzip"] {
        let request = Request::get("/api/v1/label/broken/values")
            .header("accept-encoding", encoding)
            .body(Body::empty())
            .unwrap();
        let response = router.clone().oneshot(request).await.unwrap();
        assert_eq!(response.status(), 200);
        let compressed = response.headers().contains_key("content-encoding");
        assert_eq!(compressed, encoding == "gzip");
        let mut body = response.into_body().into_data_stream();
        let (mut chunks, mut broken) = (0, false);
        while let Some(chunk) = body.next().await {
            chunks += usize::from(chunk.is_ok());
            broken |= chunk.is_err();
        }
        assert!(chunks > 0 && broken, "{encoding}: {chunks} chunks");
    }
}

#[tokio::test]
async fn invalid_selectors_are_rejected() {
    let (router, calls) = fixture();
    let cases = [
        ("series", "no match[] parameter provided"),
        (
            "series?match[]=%7B%7D",
            "invalid parameter \"match[]\": match[] must contain at least one non-empty matcher",
        ),
        (
            "series?match[]=a%2B1",
            "invalid parameter \"match[]\": 1:2: parse error: unexpected <op:+>",
        ),
        ("labels?match[]=%7B%7D", "match[] must contain at least one non-empty matcher"),
        (
            "labels?start=x",
            "invalid parameter \"start\": invalid time value for 'start': cannot parse \"x\" to a valid timestamp",
        ),
        ("metadata?limit=x", "limit must be a number"),
    ];
    for (uri, want) in cases {
        let got = get(&router, &format!("/api/v1/{uri}")).await;
        assert_eq!((got.status.as_u16(), got.body), (400, error("bad_data", want)), "{uri}");
    }
    assert_eq!(calls.count(), 0);
}

#[tokio::test]
async fn metadata_applies_both_limits() {
    let (router, calls) = fixture();
    let one = "{\"type\":\"counter\",\"unit\":\"s\",\"help\":\"one\"}";
    let two = "{\"type\":\"gauge\",\"unit\":\"s\",\"help\":\"two\"}";
    let b = "{\"type\":\"gaugehistogram\",\"unit\":\"s\",\"help\":\"b\"}";
    let cases = [
        ("", format!("{{\"a\":[{one},{two}],\"b\":[{b}]}}")),
        ("?limit=0", "{}".to_owned()),
        ("?limit=-1&limit_per_metric=-1", format!("{{\"a\":[{one},{two}],\"b\":[{b}]}}")),
        ("?limit=1", format!("{{\"a\":[{one},{two}]}}")),
        ("?limit_per_metric=1", format!("{{\"a\":[{one}],\"b\":[{b}]}}")),
    ];
    for (params, want) in cases {
        let got = get(&router, &format!("/api/v1/metadata{params}")).await;
        assert_eq!(got.body, ok(&want), "{params}");
    }
    get(&router, "/api/v1/metadata?metric=a").await;
    let want = "anonymous metadata MetadataQuery { metric: Some(\"a\"), limit: 0, limit_per_metric: 0, clusters: ClusterOptions { partial_response: None, replica_labels: None, local_history: false } }";
    assert_eq!(calls.last(), want);
}
