//! Tests for query cost limits, cost reporting and the start timestamps header.

use axum::body::Body;
use http::Request;

use super::fakes::cost_fixture;
use super::{TestResponse, error, fixture, get, ok, send};

#[tokio::test]
async fn request_can_lower_but_not_raise_limits() {
    let (router, calls) = cost_fixture();
    let uri = "/api/v1/query_cost?query=up&max_series=5&max_samples_read=7&max_query_duration=30";
    let got = get(&router, uri).await;
    assert_eq!(got.body, ok("{\"estimate\":{\"samplesRead\":8,\"seriesTouched\":2}}"));
    let want = "anonymous cost up QueryLimits { series: 5, samples: 7, duration: 30s }";
    assert_eq!(calls.last(), want);
    let calls_before = calls.count();
    for (params, why) in [
        ("max_series=11", "requested max_series of 11 exceeds the server limit of 10"),
        (
            "max_query_duration=5m",
            "requested max_query_duration of 5m0s exceeds the server limit of 2m0s",
        ),
        (
            "max_series=x",
            "error parsing max_series: strconv.ParseUint: parsing \"x\": invalid syntax",
        ),
        (
            "max_samples_read=%2B5",
            "error parsing max_samples_read: strconv.ParseUint: parsing \"+5\": invalid syntax",
        ),
        (
            "max_query_duration=-1",
            "error parsing max_query_duration: must not be negative, got -1s",
        ),
        ("cost=2", "invalid parameter \"cost\": must be a boolean"),
    ] {
        let range = "query_range?start=0&end=1&step=1&";
        for path in ["query?", "query_cost?", range, &range.replace("range", "range_cost")] {
            let got = get(&router, &format!("/api/v1/{path}query=up&{params}")).await;
            assert_eq!((got.status.as_u16(), got.body), (400, error("bad_data", why)), "{params}");
        }
    }
    assert_eq!(calls.count(), calls_before);
}

#[tokio::test]
async fn cost_parameter_adds_estimated_and_actual_cost() {
    let (router, _) = cost_fixture();
    let cost = |got: &TestResponse| -> serde_json::Value {
        let mut body: serde_json::Value = serde_json::from_str(&got.body).expect("JSON");
        assert!(body["data"]["stats"].is_null(), "{body}");
        body["data"]["cost"].take()
    };
    let got = get(&router, "/api/v1/query?query=up&cost=T").await;
    let want = serde_json::json!({
        "estimated": {"seriesTouched": 2, "samplesRead": 8},
        "actual": {"seriesTouched": 1, "samplesRead": 4, "peakSamples": 9},
    });
    assert_eq!(cost(&got), want);
    // With the feature disabled, `cost` is ignored and the routes for estimates return 404.
    let (router, _) = fixture();
    let got = get(&router, "/api/v1/query?query=up&cost=x").await;
    assert_eq!((got.status.as_u16(), cost(&got)), (200, serde_json::Value::Null));
    let got = get(&router, "/api/v1/query_cost").await;
    assert_eq!(got.status.as_u16(), 404, "{}", got.body);
}

#[tokio::test]
async fn header_overrides_start_timestamps() {
    let (router, calls) = fixture();
    for (value, want) in [("true", Some(true)), ("0", Some(false)), ("", None)] {
        let request = Request::get("/api/v1/query?query=up")
            .header("X-Prometheus-Use-Start-Timestamps", value)
            .body(Body::empty());
        assert_eq!(send(&router, request.expect("valid")).await.status.as_u16(), 200);
        assert!(calls.last().ends_with(&format!("start timestamps {want:?}")), "{}", calls.last());
    }
    let request = Request::get("/api/v1/query?query=up")
        .header("X-Prometheus-Use-Start-Timestamps", "maybe")
        .body(Body::empty());
    let got = send(&router, request.expect("valid")).await;
    let why = "error parsing X-Prometheus-Use-Start-Timestamps header: strconv.ParseBool: parsing \"maybe\": invalid syntax";
    assert_eq!((got.status.as_u16(), got.body), (400, error("bad_data", why)));
}
