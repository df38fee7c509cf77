//! Compares `promql-native-histograms-as-classic` with Prometheus during a migration, in which
//! stored and converted series have equal labels. The differential test covers distinct labels.

use varve_model::Series;
use varve_promql::parse::{SequenceValue, parse_series_desc};
use varve_tests::differ::query::Query;
use varve_tests::differ::servers::{FEATURES, Server, client};
use varve_tests::http;
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::varve::Varve;
use varve_wire::prompb::{RequestV2, compress};

use crate::BINARY;
use crate::access::{auth_config, instant_query, token};

const START: i64 = 1_700_006_460_000;
const MINUTE: i64 = 60_000;
const HISTOGRAM: &str = "{{schema:-53 count:4 sum:6 custom_values:[1 2.5] buckets:[1 2 1]}}";
const OTHER_LAYOUT: &str = "{{schema:-53 count:2 sum:9 custom_values:[1 5] offset:1 buckets:[2]}}";

/// Query templates, in which `$` represents the name of the histogram.
const QUERIES: [&str; 14] = [
    "$_count",
    "$_bucket",
    "$_bucket{le='1.0'}",
    "$_bucket{le='1'}",
    "$_sum{le='1.0'}",
    "$_sum",
    "$_count[30m]",
    "{__name__=~'$_count'}",
    "sum($_count)",
    "sum($_count > 0)",
    "sum(abs($_count))",
    "sum($_count and on () vector(1))",
    "sum(max_over_time($_count[3m]))",
    "histogram_quantile(0.5, sum by (le) (idelta($_bucket[3m])))",
];

/// Returns a remote write 2.0 body for series with one sample per minute.
fn write_body(descriptions: &[String]) -> Vec<u8> {
    let mut request = RequestV2::new();
    for description in descriptions {
        let (labels, values) = parse_series_desc(description).expect("a valid description");
        let mut series = Series { labels, ..Series::default() };
        for (time, value) in (START..).step_by(MINUTE as usize).zip(values) {
            match value {
                SequenceValue::Omitted => {}
                SequenceValue::Float(v) => series.floats.push(time, v, 0),
                SequenceValue::Histogram { histogram, .. } => {
                    series.histograms.push(time, histogram.into(), 0);
                }
            }
        }
        request.push(&series, &[], None);
    }
    compress(&request.finish())
}

fn write(server: &Server, descriptions: &[String]) {
    server.write(&[write_body(descriptions)]).unwrap_or_else(|e| panic!("{e}"));
}

/// Returns the error and the sorted result series of a query, including duplicates.
fn outcome(server: &Server, query: &Query) -> (String, Vec<String>) {
    let (path, params) = query.request();
    let params: Vec<_> = params.iter().map(|(k, v)| (*k, v.as_str())).collect();
    let body = client().post_form(&format!("{}{path}", server.url), &params).body;
    let body: serde_json::Value = serde_json::from_str(&body).expect("the response is JSON");
    let result = body["data"]["result"].as_array().into_iter().flatten();
    let mut series: Vec<_> = result.map(ToString::to_string).collect();
    series.sort();
    (body["error"].to_string(), series)
}

fn assert_same_results([ours, oracle]: &[Server; 2]) {
    for text in
        ["both", "moved", "late"].iter().flat_map(|name| QUERIES.map(|q| q.replace('$', name)))
    {
        // The last range extends the cached result of the range before it.
        for (start, end, step) in [(27, 27, 0), (0, 12, MINUTE), (0, 40, MINUTE)] {
            let (start, end) = (START + start * MINUTE, START + end * MINUTE);
            let query = Query { text: text.clone(), start, end, step, lookback: None };
            assert_eq!(outcome(ours, &query), outcome(oracle, &query), "{query:?}");
        }
    }
}

fn check_migration(sharding: &str) {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let options = OracleOptions { histograms_as_classic: true, ..OracleOptions::default() };
    let Some(oracle) = Oracle::start(dir.path(), &options) else { return };
    let config = format!(
        "ingester: {{shipped_retention: 0, seal_interval: 1s}}\n\
         querier: {{features: [promql-native-histograms-as-classic], sharding: {sharding}}}"
    );
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let servers = [
        Server { url: varve.url(""), write_path: "/api/v1/write".to_owned() },
        Server { url: oracle.url().to_owned(), write_path: "/append".to_owned() },
    ];
    let initial = vec![
        "both_count 1+1x30".to_owned(),
        format!("both {HISTOGRAM}+{HISTOGRAM}x30"),
        "moved_count 1+1x10".to_owned(),
        format!("moved _x20 {HISTOGRAM}+{HISTOGRAM}x5 {OTHER_LAYOUT}x5"),
        "late_count{a='stored'} 1+1x30".to_owned(),
    ];
    // The block with this histogram must invalidate the cached results for `late_count`.
    let late = vec![format!("late {HISTOGRAM}+{HISTOGRAM}x30")];
    for descriptions in [initial, late] {
        servers.iter().for_each(|server| write(server, &descriptions));
        assert_same_results(&servers);
        varve.ship();
        assert_same_results(&servers);
    }
}

#[test]
fn converted_histograms_match_prometheus() {
    check_migration("{}");
}

#[test]
fn converted_histograms_match_prometheus_with_shards() {
    check_migration("{forced_shards: 8, split_interval: 20m}");
}

#[test]
fn converted_buckets_of_several_clusters_keep_the_order_of_their_bounds() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let options = OracleOptions { all_features: true, ..OracleOptions::default() };
    let Some(oracle) = Oracle::start(dir.path(), &options) else { return };
    let config = format!("querier: {{features: {FEATURES}}}\n");
    let remote = Varve::new(BINARY, "remote", dir.path()).config(&config).started();
    let cluster = format!("{{label_value: '2', kind: varve, url: '{}'}}", remote.url(""));
    let config =
        format!("{config}federation: {{label: a, label_value: '1', clusters: [{cluster}]}}");
    let local = Varve::new(BINARY, "local", dir.path()).config(&config).started();
    let [local, remote] = [&local, &remote]
        .map(|varve| Server { url: varve.url(""), write_path: "/api/v1/write".to_owned() });
    let oracle = Server { url: oracle.url().to_owned(), write_path: "/append".to_owned() };
    for (server, value) in [(&local, 1), (&remote, 2)] {
        write(server, &[format!("h {HISTOGRAM}x5")]);
        write(&oracle, &[format!("h{{a='{value}'}} {HISTOGRAM}x5")]);
    }
    for text in ["h_bucket + on (le) h_bucket", "limitk(2, h_bucket)", "limitk(4, h_bucket)"] {
        for (end, step) in [(START, 0), (START + 2 * MINUTE, MINUTE)] {
            let query = Query { text: text.to_owned(), start: START, end, step, lookback: None };
            assert_eq!(outcome(&local, &query), outcome(&oracle, &query), "{query:?}");
        }
    }
}

#[test]
fn access_matchers_for_the_name_apply_to_stored_and_converted_series() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let users = [
        ("root", "tenants: [a], allow: [write]"),
        ("prefix", r#"tenants: [a], allow: [read], matchers: '{__name__=~"h.*"}'"#),
        ("except", r#"tenants: [a], allow: [read], matchers: '{__name__!="h",job="j"}'"#),
        ("exact", r#"tenants: [a], allow: [read], matchers: '{__name__="h_count"}'"#),
    ];
    let config = auth_config(dir.path(), &users)
        + "querier: {features: [promql-native-histograms-as-classic]}";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let stored =
        [&format!("h{{job='j'}} {HISTOGRAM}"), "h_count{job='j',a='b'} 1", "up{job='j'} 1"];
    let request = http::client()
        .post(varve.write_url())
        .bearer_auth(token("root"))
        .header("Content-Type", "application/x-protobuf;proto=io.prometheus.write.v2.Request")
        .body(write_body(&stored.map(str::to_owned)));
    assert_eq!(http::send(request).status, 204);

    let selectors = ["up", "h", "h_count", "{__name__='h_count'}", "h_bucket[1m]"];
    for (user, series) in
        [("prefix", [0, 1, 2, 2, 3]), ("except", [1, 0, 1, 1, 0]), ("exact", [0, 0, 1, 1, 0])]
    {
        let count = |s| instant_query(&varve, user, &format!("{s} @ {}", START / 1000)).len();
        assert_eq!(selectors.map(count), series, "{user}");
    }
}
