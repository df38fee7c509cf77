//! Tests federated and multi-tenant queries. The main setup has three clusters: two Varve clusters
//! that federate each other, and a Prometheus server. The oracle stores the series of all three,
//! with the federation label added, and must return the same results.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use varve_promql::parse::Options;
use varve_tests::client::Client;
use varve_tests::compare::{compare_data, count_samples, query_and_compare};
use varve_tests::differ::data::Data;
use varve_tests::differ::round::{self, Round};
use varve_tests::differ::servers::{Server, ServerPair, Targets};
use varve_tests::http::{self, Response};
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;
use varve_wire::prompb::{self, v1};

use crate::BINARY;

/// The timestamp of the first sample, in seconds.
const T0: i64 = 1_700_000_000;
const STEP: i64 = 15;
const STEPS: i64 = 80;
pub(crate) const REGIONS: [&str; 3] = ["edge", "eu", "us"];

/// Typical queries across several clusters.
pub(crate) const QUERIES: [&str; 60] = [
    "up",
    "sum(up)",
    "count by (region) (up)",
    "up{region=\"us\"}",
    "up{region=~\"us|eu\"}",
    "up{region!=\"eu\"}",
    "up{region!~\"e.+\"}",
    "up{region=\"\"} or vector(3)",
    "{region=\"edge\"}",
    "sum by (job) (rate(requests_total[2m]))",
    "sum by (region, job) (rate(requests_total[2m]))",
    "sum without (region) (rate(requests_total[2m]))",
    "sum(rate(requests_total{code=\"500\"}[2m])) / sum(rate(requests_total[2m]))",
    "sum by (region) (increase(requests_total[5m]))",
    "avg by (job) (temperature)",
    "avg without (region, instance) (temperature)",
    "min(temperature)",
    "max by (region) (temperature)",
    "stddev by (job) (temperature)",
    "quantile(0.9, temperature)",
    "topk(3, temperature)",
    "bottomk by (region) (1, temperature)",
    "topk(2, sum by (region) (rate(requests_total[1m])))",
    "count_values(\"value\", up)",
    "group by (region) (temperature)",
    "histogram_quantile(0.9, sum by (le) (rate(latency_bucket[2m])))",
    "histogram_quantile(0.5, sum by (le, region) (rate(latency_bucket[2m])))",
    "temperature - on (instance, job) group_left () temperature{region=\"eu\"}",
    "temperature{region=\"us\"} - ignoring (region) temperature{region=\"eu\"}",
    "sum by (region) (up) / ignoring (region) group_left () sum(up)",
    "temperature * on (region, instance, job) up",
    "up == 1 and on (region) temperature > 20",
    "up unless on (region) temperature{region=\"us\"}",
    "temperature{region=\"eu\"} or temperature{region=\"us\"}",
    "absent(up{region=\"mars\"})",
    "absent(up{region=\"us\"})",
    "absent_over_time(nothing{region=\"us\", a=\"b\"}[5m])",
    "label_replace(up, \"where\", \"$1\", \"region\", \"(.).*\")",
    "label_join(up, \"id\", \"/\", \"region\", \"instance\")",
    "max_over_time(sum by (region) (rate(requests_total[1m]))[5m:30s])",
    "avg_over_time(temperature[3m])",
    "changes(temperature[5m])",
    "deriv(temperature[5m])",
    "rate(requests_total{region=~\"us|edge\"}[1m] offset 2m)",
    "100 * (count by (job, region) (up == 0) / count by (job, region) (up)) > 10",
    "1 - avg by (region) (avg_over_time(up[10m]))",
    "max without (instance) (max_over_time(temperature[5m]))",
    "min by (instance) (min_over_time(temperature[5m])) < 20",
    "sum by (region) (count_over_time(up[5m]))",
    "predict_linear(temperature[5m], 3600) > 25 and up == 1",
    "sum(irate(latency_bucket{le=\"1\"}[1m])) / sum(irate(latency_bucket{le=\"+Inf\"}[1m]))",
    "count(count by (instance) (up))",
    "temperature / scalar(max(temperature))",
    "clamp_max(delta(temperature[2m]), 0.5)",
    "quantile_over_time(0.5, temperature{instance=\"a\"}[4m])",
    "sum by (region) (temperature) - sum by (region) (temperature offset 3m)",
    "original_region",
    "{__name__=\"moved\"}",
    "{__name__=\"moved\", original_region=\"x\"}",
    "moved{original_region!=\"x\"}",
];

/// The labels and samples of a series. Timestamps are in milliseconds.
type SeriesData = (Vec<(&'static str, String)>, Vec<(i64, f64)>);

/// Returns the series of the region with the given index. One series in the last region already has
/// a `region` label.
pub(crate) fn region(index: usize) -> Vec<SeriesData> {
    let mut all = Vec::new();
    let mut add = |name: &str, more: &[(&'static str, &str)], value: &dyn Fn(i64) -> f64| {
        let mut labels = vec![("__name__", name.to_owned())];
        labels.extend(more.iter().map(|(name, value)| (*name, (*value).to_owned())));
        let samples = (0..STEPS).map(|i| ((T0 + i * STEP) * 1000, value(i)));
        all.push((labels, samples.collect()));
    };
    for (n, instance) in ["a", "b"].iter().enumerate() {
        let (n, shift) = ((index * 2 + n) as f64, index as f64);
        let target = [("job", "app"), ("instance", instance)];
        add("up", &target, &|i| f64::from(i % 40 != 7 + index as i64));
        add("temperature", &target, &|i| 18.0 + 3.0 * n + (i as f64 / (5.0 + shift)).sin());
        for (code, rate) in [("200", 7.0), ("500", 0.25)] {
            // The counters reset partway through.
            let value = move |i: i64| (i % (50 + index as i64)) as f64 * (rate + n);
            add("requests_total", &[target[0], target[1], ("code", code)], &value);
        }
        for (le, part) in [("0.1", 0.3), ("1", 0.8), ("+Inf", 1.0)] {
            let value = move |i: i64| (i as f64 * (10.0 + n) * part).floor();
            add("latency_bucket", &[target[0], target[1], ("le", le)], &value);
        }
    }
    if index == 2 {
        add("moved", &[("region", "x")], &|i| i as f64);
    }
    all
}

/// Writes the series of a region, adding `label` if given. An existing label of that name is
/// renamed to `original_region`.
pub(crate) fn write(
    (url, tenant): (&str, &str),
    index: usize,
    label: Option<(&'static str, &str)>,
) {
    let all = region(index).into_iter().map(|(mut labels, samples)| {
        if let Some((name, value)) = label {
            let existing = labels.iter_mut().find(|(existing, _)| *existing == name);
            existing.into_iter().for_each(|(name, _)| *name = "original_region");
            labels.push((name, value.to_owned()));
        }
        let labels: Vec<(&str, &str)> = labels.iter().map(|(n, v)| (*n, v.as_str())).collect();
        series(&labels, &samples)
    });
    let response = send(url, tenant, body(all.collect()));
    assert_eq!(response.status / 100, 2, "{url}: {}", response.body);
}

pub(crate) fn federation_config(
    label: &str,
    own_value: &str,
    others: &[(&str, &str, &str)],
) -> String {
    let cluster = |(value, kind, url): &(&str, &str, &str)| {
        format!("{{label_value: '{value}', kind: {kind}, url: '{url}', timeout: 2s}}")
    };
    let others: Vec<String> = others.iter().map(cluster).collect();
    let others = others.join(", ");
    format!("federation: {{label: {label}, label_value: '{own_value}', clusters: [{others}]}}\n")
}

struct Clusters {
    eu: Varve,
    us: Varve,
    _edge: Oracle,
    oracle: Oracle,
}

fn start(dir: &Path) -> Option<Clusters> {
    let start_oracle = |name: &str| {
        std::fs::create_dir(dir.join(name)).expect("create a directory");
        Oracle::start(&dir.join(name), &OracleOptions::default())
    };
    let (edge, oracle) = (start_oracle("edge")?, start_oracle("oracle")?);
    let [eu, us] = ["eu", "us"].map(|name| Varve::new(BINARY, name, dir));
    let (eu_url, us_url) = (eu.url(""), us.url("/prometheus"));
    let edge_cluster = ("edge", "prometheus", edge.url());
    let eu = eu
        .config(&federation_config("region", "eu", &[edge_cluster, ("us", "varve", &us_url)]))
        .started();
    let us = us
        .config(&federation_config("region", "us", &[edge_cluster, ("eu", "varve", &eu_url)]))
        .started();
    for (index, url) in [edge.write_url(), eu.write_url(), us.write_url()].iter().enumerate() {
        write((url, "anonymous"), index, None);
        write((&oracle.write_url(), "anonymous"), index, Some(("region", REGIONS[index])));
    }
    Some(Clusters { eu, us, _edge: edge, oracle })
}

/// Returns the API time parameter for `seconds` after the first sample.
pub(crate) fn time_param(seconds: i64) -> String {
    (T0 + seconds).to_string()
}

/// Asserts that both Varve clusters return the oracle's result for every query.
fn assert_matches_oracle(clusters: &Clusters) {
    let (start, end) = (time_param(300), time_param(STEP * STEPS));
    let mut mismatches = Vec::new();
    let mut found = 0;
    for query in QUERIES {
        let instant = [("query", query), ("time", end.as_str())];
        let range = [("query", query), ("start", &start), ("end", &end), ("step", "40")];
        for (path, params) in [("/api/v1/query", &instant[..]), ("/api/v1/query_range", &range[..])]
        {
            for varve in [&clusters.eu, &clusters.us] {
                match query_and_compare(&varve.url(""), clusters.oracle.url(), path, params) {
                    Err(e) => mismatches.push(format!("{path} {query}: {e}")),
                    Ok(data) => found += count_samples(&data),
                }
            }
        }
    }
    assert!(
        mismatches.is_empty(),
        "{} results differ:\n{}",
        mismatches.len(),
        mismatches.join("\n")
    );
    assert!(found > 5_000, "only {found} samples were compared");
}

fn get(varve: &Varve, path: &str, params: &[(&str, &str)]) -> Response {
    http::get(&varve.url(path), params)
}

#[test]
fn queries_over_three_clusters_match_a_single_server() {
    let dir = tempfile::tempdir().expect("create a directory");
    let Some(clusters) = start(dir.path()) else { return };
    assert_matches_oracle(&clusters);
    clusters.us.ship();
    assert_matches_oracle(&clusters);
    // Where possible, the remote cluster evaluated subexpressions instead of sending raw samples.
    let metrics = get(&clusters.us, "/metrics", &[]).body;
    let calls = |call: &str| {
        let name = format!("varve_querier_queries_total{{call=\"{call}\",outcome=\"ok\"}} ");
        let line = metrics.lines().find_map(|line| line.strip_prefix(&name));
        line.and_then(|count| count.parse::<u32>().ok()).unwrap_or(0)
    };
    let executed = calls("execute");
    assert!(executed >= 100, "only {executed} subexpressions were evaluated remotely");

    let list =
        |path: &str, params: &[(&str, &str)]| get(&clusters.eu, path, params).json()["data"].take();
    assert_eq!(list("/api/v1/label/region/values", &[]), json!(REGIONS));
    let some = [("match[]", "up{region!=\"eu\"}")];
    assert_eq!(list("/api/v1/label/region/values", &some), json!(["edge", "us"]));
    assert_eq!(list("/api/v1/label/original_region/values", &[]), json!(["x"]));
    let names = json!(["__name__", "instance", "job", "region"]);
    assert_eq!(list("/api/v1/labels", &[("match[]", "temperature")]), names);
    let found = list("/api/v1/series", &[("match[]", "up"), ("match[]", "moved")]);
    assert_eq!(found.as_array().map(Vec::len), Some(7), "{found}");
    let moved = json!({"__name__": "moved", "original_region": "x", "region": "us"});
    assert!(found.as_array().is_some_and(|all| all.contains(&moved)), "{found}");

    let label = |name: &str, value: &str| v1::Label { name: name.into(), value: value.into() };
    let time = (T0 + 60) * 1000;
    let exemplar =
        v1::Exemplar { labels: vec![label("trace_id", "77")], value: 0.5, timestamp: time };
    let mut one = series(&[("__name__", "latency_bucket"), ("le", "1")], &[(time, 1.0)]);
    one.exemplars.push(exemplar);
    let kind = v1::metric_metadata::MetricType::Histogram as i32;
    let (metric_family_name, help) = ("latency".to_owned(), "Time to answer.".to_owned());
    let entry = v1::MetricMetadata { r#type: kind, metric_family_name, help, ..Default::default() };
    let request = v1::WriteRequest { timeseries: vec![one], metadata: vec![entry] };
    let written = send(&clusters.us.write_url(), "anonymous", prompb::compress(&request));
    assert_eq!(written.status, 204, "{}", written.body);
    let exemplar_params = [
        ("query", "latency_bucket{region=~\"eu|us\"}"),
        ("start", &time_param(0)),
        ("end", &time_param(90)),
    ];
    let found = list("/api/v1/query_exemplars", &exemplar_params);
    assert_eq!(found[0]["seriesLabels"]["region"], "us", "{found}");
    assert_eq!(found[0]["exemplars"][0]["labels"], json!({"trace_id": "77"}), "{found}");
    let found = list("/api/v1/metadata", &[]);
    let expected = json!([{"type": "histogram", "help": "Time to answer.", "unit": ""}]);
    assert_eq!(found["latency"], expected, "{found}");
}

/// Random queries over five federated clusters must return the same results as a single server that
/// has all series.
///
/// The series are assigned to clusters by the value of one label. That label is removed before
/// writing, and federation adds it back. Two clusters share a label value and store the same
/// series.
#[test]
fn random_queries_over_five_clusters_match_a_single_server() {
    const LABEL: &str = "a";
    const VALUES: [&str; 5] = ["0", "1", "2", "3", "3"];
    let seed = varve_testkit::seed().unwrap_or(77);
    let dir = tempfile::tempdir().expect("create a directory");
    let data = Data::new(seed).with_label(LABEL);
    let Some(pair) = ServerPair::start(BINARY, dir.path(), &data, false) else { return };
    let all =
        [0, 1, 2, 3, 4].map(|index| Varve::new(BINARY, &format!("cluster-{index}"), dir.path()));
    let urls: Vec<String> = all.iter().map(|varve| varve.url("")).collect();
    let others = VALUES.iter().zip(&urls).skip(1);
    let others: Vec<_> = others.map(|(value, url)| (*value, "varve", url.as_str())).collect();
    let [first, rest @ ..] = all;
    let federation = federation_config(LABEL, VALUES[0], &others);
    let first = first.config(&format!("{federation}querier: {{max_concurrent: 100}}\n")).started();
    let _rest = rest.map(Varve::started);
    for (value, url) in VALUES.iter().zip(&urls) {
        let server = Server { url: url.clone(), write_path: "/api/v1/write".to_owned() };
        server
            .write(&data.without_label(LABEL, value).requests())
            .expect("write the cluster's series");
    }
    pair.oracle().write(&data.requests()).expect("write all series to the oracle");
    let ours = Server { url: first.url(""), write_path: String::new() };
    let targets = Targets::new(ours, pair.oracle(), || pair.start_perturbed_oracles());
    let (numbers, options) = (0..varve_testkit::cases(400, 2000), Options::default());
    let round = Round { seed, numbers, options, broken: false, threads: 3 };
    let mut report = round::run(&targets, &data, &round);
    // Regression cases. For these queries, remote clusters used to return annotations about custom
    // histogram buckets that a single server does not return.
    for number in [16076, 20693, 26674, 30021, 42188] {
        report.merge(round::run(
            &targets,
            &data,
            &Round { numbers: number..number + 1, ..round.clone() },
        ));
    }
    let findings: Vec<String> = report.findings.iter().map(ToString::to_string).collect();
    assert!(findings.is_empty(), "{}\n{}", report.summary(), findings.join("\n\n"));
    assert!(report.with_data * 100 >= report.queries * 50, "{}", report.summary());
}

/// Tests aggregations that cannot be computed by merging one partial result per cluster. Random
/// queries rarely cover these cases.
#[test]
fn aggregations_with_unmergeable_partial_results_are_correct() {
    let dir = tempfile::tempdir().expect("create a directory");
    let us = Varve::new(BINARY, "us", dir.path()).started();
    let config = federation_config("region", "eu", &[("us", "varve", &us.url(""))]);
    let eu = Varve::new(BINARY, "eu", dir.path()).config(&config).started();
    write((&eu.write_url(), "anonymous"), 1, None);
    write((&us.write_url(), "anonymous"), 2, None);
    let end = time_param(STEP * STEPS);
    let point = json!({"timeUnixNano": format!("{end}000000000"), "count": "1", "zeroCount": "1"});
    let histogram = json!({"aggregationTemporality": 2, "dataPoints": [point]});
    let metrics = [json!({"name": "temperature", "exponentialHistogram": histogram})];
    let request = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]});
    let post =
        http::client().post(us.url("/v1/metrics")).header("Content-Type", "application/json");
    assert_eq!(http::send(post.body(request.to_string())).status, 200);

    for (query, expected) in [
        ("count(topk(scalar(count(up)) - 1, up))", json!("3")),
        ("avg(up * 1e308)", json!("1e+308")),
        // One cluster has both floats and a histogram, so the whole sum is dropped, including the
        // other cluster's floats.
        ("sum(temperature)", Value::Null),
    ] {
        let response = get(&eu, "/api/v1/query", &[("query", query), ("time", &end)]);
        assert_eq!(response.status, 200, "{query}: {}", response.body);
        assert_eq!(response.json()["data"]["result"][0]["value"][1], expected, "{}", response.body);
    }
}

/// Tests queries over several tenants. As in Mimir, the `X-Scope-OrgID` header lists the tenants,
/// and the `__tenant_id__` label identifies the tenant of each series.
#[test]
fn multi_tenant_queries_match_a_single_server() {
    let dir = tempfile::tempdir().expect("create a directory");
    let Some(oracle) = Oracle::start(dir.path(), &OracleOptions::default()) else { return };
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    for (region, tenant) in ["a", "b", "c"].iter().enumerate() {
        write((&varve.write_url(), tenant), region, None);
        if region < 2 {
            let label = Some(("__tenant_id__", *tenant));
            write((&oracle.write_url(), "anonymous"), region, label);
        }
    }
    let multi_tenant = Client::new("b|a", Duration::from_secs(20));
    let end = T0 + STEP * STEPS;
    for query in [
        "up",
        "sum by (__tenant_id__) (rate(requests_total[2m]))",
        "topk(3, temperature{__tenant_id__=~\"a|c\"})",
        "sum(up{__tenant_id__!=\"b\"}) / sum(up)",
    ] {
        let ours = multi_tenant.query(&varve.url(""), query, end);
        let ours = ours.unwrap_or_else(|response| panic!("{query}: {}", response.body));
        let theirs = multi_tenant.query(oracle.url(), query, end).expect("query the oracle");
        assert!(count_samples(&ours) > 0, "{query} returned no data");
        compare_data(&ours, &theirs).unwrap_or_else(|e| panic!("{query}: {e}"));
    }
    let values = multi_tenant.get(&varve.url("/api/v1/label/__tenant_id__/values"), &[]);
    assert_eq!(values.json()["data"], json!(["a", "b"]), "{}", values.body);
    let written = send(&varve.write_url(), "a|b", body(Vec::new()));
    assert_eq!(written.status, 400, "a write must have exactly one tenant: {}", written.body);
}

#[test]
fn unavailable_cluster_causes_an_error_or_a_partial_response() {
    let dir = tempfile::tempdir().expect("create a directory");
    let [edge, mut us] = ["edge", "us"].map(|name| Varve::new(BINARY, name, dir.path()).started());
    let (edge_url, us_url) = (edge.url(""), us.url(""));
    let others = [("edge", "varve", &*edge_url), ("us", "varve", &*us_url)];
    let config = federation_config("region", "eu", &others);
    let eu = Varve::new(BINARY, "eu", dir.path()).config(&config).started();
    for (index, varve) in [&edge, &eu, &us].into_iter().enumerate() {
        write((&varve.write_url(), "anonymous"), index, None);
    }
    let (end, query) =
        (time_param(STEP * STEPS), "sum by (region) (up) + sum by (region) (temperature * 0)");
    let params = [("query", query), ("time", end.as_str())];
    let partial = [params[0], params[1], ("partial_response", "true")];
    let regions = |response: &Response| {
        let found = response.json()["data"]["result"].take();
        let region = |one: &Value| one["metric"]["region"].as_str().map(str::to_owned);
        let found = found.as_array().into_iter().flatten().filter_map(region);
        found.collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>()
    };
    us.process().signal("STOP");
    // The cluster is first paused and then killed. A failed probe can also end the call.
    for cause in ["no complete response within 2s", "Connection "] {
        let started_at = Instant::now();
        let strict = get(&eu, "/api/v1/query", &params);
        assert_eq!(strict.status, 503, "{}", strict.body);
        assert!(strict.body.contains("cluster region=\\\"us\\\""), "{}", strict.body);
        let causes = [cause, "health check failed"];
        assert!(causes.iter().any(|cause| strict.body.contains(cause)), "{}", strict.body);
        let response = get(&eu, "/api/v1/query", &partial);
        assert_eq!(regions(&response), ["edge", "eu"], "{}", response.body);
        let warning = response.json()["warnings"][0].as_str().unwrap_or_default().to_owned();
        assert!(warning.contains("is missing from this result"), "{warning}");
        let coverage = response.headers.get("x-varve-coverage").cloned().unwrap_or_default();
        let coverage: Value = serde_json::from_str(&coverage).expect("parse the coverage header");
        assert_eq!(
            (&coverage["complete"], &coverage["missing_clusters"]),
            (&json!(false), &json!(["us"]))
        );
        assert!(started_at.elapsed() < Duration::from_secs(20), "{:?}", started_at.elapsed());
        // Queries that exclude the unavailable cluster are unaffected.
        let other = [("query", "sum(up{region!=\"us\"})"), params[1]];
        assert_eq!(get(&eu, "/api/v1/query", &other).status, 200);
        let values = get(&eu, "/api/v1/label/region/values", &[("partial_response", "1")]);
        assert_eq!(values.json()["data"], json!(["edge", "eu"]), "{}", values.body);
        for list in ["/api/v1/metadata", "/api/v1/query_exemplars"] {
            let response = get(&eu, list, &[("query", "up"), partial[2]]);
            assert!(response.body.contains("is missing from this result"), "{}", response.body);
        }
        us.kill();
        // Queries no longer wait for the cluster.
        wait_for("queries skip the unavailable cluster", Duration::from_secs(20), || {
            let started_at = Instant::now();
            get(&eu, "/api/v1/query", &partial);
            (started_at.elapsed() < Duration::from_millis(500)).then_some(())
        });
    }
    us.start();
    let client = Client::new("anonymous", Duration::from_secs(20));
    wait_for("the cluster is available again", Duration::from_secs(30), || {
        client.query(&eu.url(""), "count by (region) (up)", T0 + STEP * STEPS).ok()
    });
}

/// Starts a fake cluster that truncates every remote read response and does not support remote
/// evaluation. Returns its URL.
fn start_truncating_cluster() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind a free port");
    let url = format!("http://{}", listener.local_addr().expect("get the local address"));
    std::thread::spawn(move || {
        for mut stream in listener.incoming().filter_map(Result::ok) {
            let mut request = vec![0; 64 << 10];
            let read = stream.read(&mut request).unwrap_or(0);
            let is_read = request[..read].starts_with(b"POST /api/v1/read ");
            let response = match is_read {
                true => {
                    "HTTP/1.1 200 OK\r\ncontent-length: 1000\r\ncontent-type: \
                     application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse\r\n\r\n\x7f"
                }
                false => {
                    "HTTP/1.1 501 Not Implemented\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"
                }
            };
            // The client may have disconnected.
            let _ = stream.write_all(response.as_bytes());
        }
    });
    url
}

#[test]
fn truncated_response_of_a_cluster_is_discarded() {
    let dir = tempfile::tempdir().expect("create a directory");
    let other = start_truncating_cluster();
    let config = federation_config("region", "eu", &[("us", "varve", &other)]);
    let varve = Varve::new(BINARY, "eu", dir.path()).config(&config).started();
    write((&varve.write_url(), "anonymous"), 1, None);
    let params = [("query", "sum(up)"), ("time", &*time_param(STEP * STEPS))];
    let strict = get(&varve, "/api/v1/query", &params);
    assert_eq!(strict.status, 503, "{}", strict.body);
    assert!(strict.body.contains("cluster region=\\\"us\\\""), "{}", strict.body);
    let partial = get(&varve, "/api/v1/query", &[params[0], params[1], ("partial_response", "1")]);
    assert_eq!(partial.json()["data"]["result"][0]["value"][1], "2", "{}", partial.body);
    assert!(partial.body.contains("is missing from this result"), "{}", partial.body);
}

/// A remote cluster with different PromQL features must return raw samples instead of evaluating
/// subexpressions, because it might interpret them differently.
#[test]
fn cluster_with_different_promql_features_sends_raw_samples() {
    let dir = tempfile::tempdir().expect("create a directory");
    let features = "querier: {features: [promql-experimental-functions]}\n";
    let us = Varve::new(BINARY, "us", dir.path()).config(features).started();
    let config = federation_config("region", "eu", &[("us", "varve", &us.url(""))]);
    let eu = Varve::new(BINARY, "eu", dir.path()).config(&config).started();
    write((&eu.write_url(), "anonymous"), 1, None);
    write((&us.write_url(), "anonymous"), 2, None);
    for (query, expected) in [("sum(up)", "4"), ("count(up{region=\"us\"})", "2")] {
        let response =
            get(&eu, "/api/v1/query", &[("query", query), ("time", &time_param(STEP * STEPS))]);
        assert_eq!(response.json()["data"]["result"][0]["value"][1], expected, "{}", response.body);
    }
    let metrics = get(&us, "/metrics", &[]).body;
    assert!(
        !metrics.contains("call=\"execute\""),
        "the remote cluster must not evaluate subexpressions"
    );
}

/// A metric that is new in a remote cluster must be visible immediately, even if that cluster's
/// clock is one hour ahead. The remote list of metrics must not be cached.
#[test]
fn new_metric_is_visible_despite_remote_clock_skew() {
    let dir = tempfile::tempdir().expect("create a directory");
    let mut us = Varve::new(BINARY, "us", dir.path());
    us.set_clock_offset(3600);
    us.start();
    let config = federation_config("region", "eu", &[("us", "varve", &us.url(""))]);
    let eu = Varve::new(BINARY, "eu", dir.path()).config(&config).started();
    let result = |varve: &Varve, query: &str| {
        get(varve, "/api/v1/query", &[("query", query)]).json()["data"]["result"].take()
    };
    let [local_time, remote_time] =
        [&eu, &us].map(|varve| result(varve, "1")[0].as_f64().expect("read the server's time"));
    assert!(
        remote_time - local_time > 3599.0,
        "the clocks are not one hour apart: {local_time} and {remote_time}"
    );

    let queries = ["sum(young)", "young{region=\"us\"}", "quantile(1, young)"];
    assert_eq!(queries.map(|query| result(&eu, query)), [json!([]), json!([]), json!([])]);
    let young = series(&[("__name__", "young")], &[(local_time as i64 * 1000, 7.0)]);
    assert_eq!(send(&us.write_url(), "anonymous", body(vec![young])).status, 204);
    assert_eq!(queries.map(|query| result(&eu, query)[0]["value"][1].take()), ["7"; 3]);
}

#[test]
fn credentials_in_a_cluster_url_are_rejected_and_not_printed() {
    let dir = tempfile::tempdir().expect("create a directory");
    let file = dir.path().join("varve.yaml");
    let config =
        federation_config("region", "eu", &[("us", "varve", "http://ann:secret@127.0.0.1:1")]);
    std::fs::write(&file, config).expect("write the configuration");
    let mut check = std::process::Command::new(BINARY);
    let output =
        check.args(["config", "check", "--config-file"]).arg(file).output().expect("run varve");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        stderr.contains("an Authorization entry in its headers") && !stderr.contains("secret"),
        "{stderr}"
    );
}
