//! Tests for the status routes.

use serde_json::{Value, json};
use varve_model::{Matcher, TimeRange};
use varve_service::UsageQuery;

use super::{error, fixture, get, ok};

#[tokio::test]
async fn tsdb_status_matches_the_prometheus_format() {
    let (router, calls) = fixture();
    let stats = "{\"numSeries\":8,\"numLabelPairs\":0,\"chunkCount\":0,\"minTime\":9223372036854775807,\"maxTime\":-9223372036854775808}";
    let empty = "\"seriesCountByMetricName\":[],\"labelValueCountByLabelName\":[],\"memoryInBytesByLabelName\":[]";
    let pairs = "\"seriesCountByLabelValuePair\":[{\"name\":\"a=\\\"\",\"value\":7}]";
    let want = ok(&format!("{{\"headStats\":{stats},{empty},{pairs}}}"));
    for (query, limit) in [("", 10), ("?limit=1", 1), ("?limit=10000", 10_000)] {
        assert_eq!(get(&router, &format!("/api/v1/status/tsdb{query}")).await.body, want);
        assert_eq!(calls.last(), format!("anonymous cardinality {limit}"));
    }
    for (limit, why) in [
        ("0", "limit must be a positive number"),
        ("1.5", "limit must be a positive number"),
        ("10001", "limit must not exceed 10000"),
    ] {
        let got = get(&router, &format!("/api/v1/status/tsdb?limit={limit}")).await;
        assert_eq!((got.status.as_u16(), got.body), (400, error("bad_data", why)), "{limit}");
    }
}

#[tokio::test]
async fn usage_route_requests_the_time_range_and_a_comparison_range() {
    let (router, calls) = fixture();
    let sums = |series| json!({"series": series, "seriesBefore": 3, "samples": 40, "bytes": 500});
    let (mut first, mut second) = (sums(6), sums(1));
    (first["value"], first["lastQueriedMs"], second["value"]) = ("a\"".into(), 9.into(), "".into());
    let want = json!({"total": sums(7), "count": 2, "values": [first, second], "queriesTrackedSinceMs": 5});
    let path = "/api/v1/status/usage";
    for (query, by, range, before) in [
        ("start=100&end=160&by=job", "job", (100, 160), (40, 100)),
        ("end=7200&offset=1d", "__name__", (3600, 7200), (-82_800, -79_200)),
    ] {
        let uri = format!("{path}?{query}&limit=7&match[]=%7Ba=%22b%22%7D");
        let got: Value = serde_json::from_str(&get(&router, &uri).await.body).unwrap();
        assert_eq!(got["data"], want);
        let seconds = |(start, end): (i64, i64)| TimeRange::new(start * 1000, end * 1000);
        let (range, before, limit) = (seconds(range), seconds(before), 7);
        let matchers = vec![Matcher::equal("a", "b")];
        let expected = UsageQuery { matchers, by: by.to_owned(), range, before, limit };
        assert_eq!(calls.last(), format!("anonymous usage {expected:?}"));
    }
    for (query, why) in [
        ("start=5&end=5", "invalid parameter \"end\": must be later than start"),
        (
            "offset=7",
            "invalid parameter \"offset\": the unit is missing; append a unit such as d, h or s",
        ),
        ("offset=0", "invalid parameter \"offset\": must be positive"),
        ("match[]=a&match[]=b", "invalid parameter \"match[]\": at most one selector is allowed"),
        ("limit=0", "limit must be a positive number"),
    ] {
        let got = get(&router, &format!("{path}?{query}")).await;
        assert_eq!((got.status.as_u16(), got.body), (400, error("bad_data", why)), "{query}");
    }
}

#[tokio::test]
async fn blocks_include_their_size_resolution_and_quarantine_reason() {
    let (router, _) = fixture();
    let got = get(&router, "/api/v1/status/tsdb/blocks").await.body;
    let block: Value = serde_json::from_str(&got).unwrap();
    let block = &block["data"]["blocks"][0];
    assert_eq!(
        (&block["version"], &block["quarantineReason"]),
        (&json!(1), &json!("it is \"odd\""))
    );
    assert_eq!((&block["sizeBytes"], &block["resolutionMs"]), (&json!(4_096), &json!(300_000)));
}

/// Linters parse these values, so they must use Prometheus' formats.
#[tokio::test]
async fn settings_are_reported_as_prometheus_flags() {
    let (router, _) = fixture();
    for (prefix, retention, size) in [("", "100y", "0B"), ("/tenant/brief", "2w", "14680064B")] {
        let got = get(&router, &format!("{prefix}/api/v1/status/flags")).await;
        let body: Value = serde_json::from_str(&got.body).unwrap();
        for (flag, want) in [
            ("storage.tsdb.retention.time", retention),
            ("storage.tsdb.retention.size", size),
            ("query.lookback-delta", "5m"),
            ("query.timeout", "1m30s"),
            ("query.max-samples", "50000000"),
            ("enable-feature", "a,b"),
            ("web.enable-remote-write-receiver", "true"),
        ] {
            assert_eq!(body["data"][flag], want, "{prefix}: {flag}");
        }
        let got = get(&router, &format!("{prefix}/api/v1/status/runtimeinfo")).await;
        let body: Value = serde_json::from_str(&got.body).unwrap();
        assert_eq!(body["data"]["storageRetention"], retention);
    }
}

#[tokio::test]
async fn self_metrics_returns_matching_families_as_json() {
    let (router, _) = fixture();
    get(&router, "/-/healthy").await;
    let fetch = async |pattern: &str| {
        let uri = format!("/api/v1/status/self_metrics?metric_name_pattern={pattern}");
        let got = get(&router, &uri).await;
        serde_json::from_str::<Value>(&got.body).unwrap()["data"].clone()
    };
    let label = |name: &str, value: &str| json!({"name": name, "value": value});
    let want = json!([{
        "name": "varve_api_requests_total",
        "help": "Total number of HTTP requests, by route pattern (`none` if no route matched), \
             method (GET, POST or other) and status code.",
        "type": "COUNTER",
        "metric": [{
            "label": [label("method", "GET"), label("route", "/-/healthy"), label("status", "200")],
            "counter": {"value": 1.0},
        }],
    }]);
    assert_eq!(fetch("varve_api_req.*total").await, want);
    let seconds = &fetch("varve_api_request_duration_seconds").await[0];
    let histogram = &seconds["metric"][0]["histogram"];
    assert_eq!((&seconds["type"], &histogram["sampleCount"]), (&json!("HISTOGRAM"), &json!("1")));
    let first = &histogram["bucket"][0];
    assert_eq!(first, &json!({"cumulativeCount": "1", "upperBound": 0.005}));
    assert_eq!(fetch("varve").await, json!([]));
}

#[tokio::test]
async fn group_limit_must_be_a_positive_integer() {
    let (router, _) = fixture();
    let number = "group_limit needs to be a valid number: strconv.ParseInt: parsing";
    for (limit, why) in [
        ("abc", format!("{number} \"abc\": invalid syntax")),
        ("2147483648", format!("{number} \"2147483648\": value out of range")),
        ("0", "group_limit needs to be greater than 0".to_owned()),
    ] {
        let got = get(&router, &format!("/api/v1/rules?group_limit={limit}")).await;
        let want = error("bad_data", &format!("invalid parameter \"group_limit\": {why}"));
        assert_eq!((got.status.as_u16(), got.body), (400, want), "{limit}");
    }
}
