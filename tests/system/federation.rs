//! One endpoint over three clusters: two of Varve, which name each other, and a
//! Prometheus. The judge has all their series, each with the label that tells clusters
//! apart, and must be answered alike.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use varve_promql::parse::Options;
use varve_tests::client::Client;
use varve_tests::compare::{ask_both, same, samples};
use varve_tests::differ::court::{Court, Pair, Server};
use varve_tests::differ::data::Data;
use varve_tests::differ::round::{self, Round};
use varve_tests::http::{self, Response};
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::seed;
use varve_tests::varve::Varve;
use varve_wire::prompb::{self, v1};

use crate::BINARY;

/// The first sample, in seconds.
const T0: i64 = 1_700_000_000;
const STEP: i64 = 15;
const STEPS: i64 = 80;
pub(crate) const REGIONS: [&str; 3] = ["edge", "eu", "us"];

/// What people ask of several clusters.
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

/// Labels, and samples with their times in milliseconds.
type Written = (Vec<(&'static str, String)>, Vec<(i64, f64)>);

/// The series of a region with their samples. One has the label already.
pub(crate) fn region(at: usize) -> Vec<Written> {
    let mut all = Vec::new();
    let mut add = |name: &str, more: &[(&'static str, &str)], value: &dyn Fn(i64) -> f64| {
        let mut labels = vec![("__name__", name.to_owned())];
        labels.extend(more.iter().map(|(name, value)| (*name, (*value).to_owned())));
        let samples = (0..STEPS).map(|i| ((T0 + i * STEP) * 1000, value(i)));
        all.push((labels, samples.collect()));
    };
    for (n, instance) in ["a", "b"].iter().enumerate() {
        let (n, shift) = ((at * 2 + n) as f64, at as f64);
        let target = [("job", "app"), ("instance", instance)];
        add("up", &target, &|i| f64::from(i % 40 != 7 + at as i64));
        add("temperature", &target, &|i| 18.0 + 3.0 * n + (i as f64 / (5.0 + shift)).sin());
        for (code, rate) in [("200", 7.0), ("500", 0.25)] {
            // One restarts half way.
            let value = move |i: i64| (i % (50 + at as i64)) as f64 * (rate + n);
            add("requests_total", &[target[0], target[1], ("code", code)], &value);
        }
        for (le, part) in [("0.1", 0.3), ("1", 0.8), ("+Inf", 1.0)] {
            let value = move |i: i64| (i as f64 * (10.0 + n) * part).floor();
            add("latency_bucket", &[target[0], target[1], ("le", le)], &value);
        }
    }
    if at == 2 {
        add("moved", &[("region", "x")], &|i| i as f64);
    }
    all
}

/// Writes the series of a region, with another label if one is given.
fn write((url, tenant): (&str, &str), at: usize, label: Option<(&'static str, &str)>) {
    let all = region(at).into_iter().map(|(mut labels, samples)| {
        if let Some((name, value)) = label {
            let there = labels.iter_mut().find(|(there, _)| *there == name);
            there.into_iter().for_each(|(name, _)| *name = "original_region");
            labels.push((name, value.to_owned()));
        }
        let labels: Vec<(&str, &str)> = labels.iter().map(|(n, v)| (*n, v.as_str())).collect();
        series(&labels, &samples)
    });
    let answer = send(url, tenant, body(all.collect()));
    assert_eq!(answer.status / 100, 2, "{url}: {}", answer.body);
}

fn section(label: &str, own: &str, others: &[(&str, &str, &str)]) -> String {
    let cluster = |(value, kind, url): &(&str, &str, &str)| {
        format!("{{value: '{value}', kind: {kind}, url: '{url}', deadline: 2s}}")
    };
    let others: Vec<String> = others.iter().map(cluster).collect();
    let others = others.join(", ");
    format!("federation: {{label: {label}, value: '{own}', clusters: [{others}]}}\n")
}

struct Clusters {
    eu: Varve,
    us: Varve,
    _edge: Oracle,
    judge: Oracle,
}

fn start(dir: &Path) -> Option<Clusters> {
    let oracle = |name: &str| {
        std::fs::create_dir(dir.join(name)).expect("make a folder");
        Oracle::start(&dir.join(name), &OracleOptions::default())
    };
    let (edge, judge) = (oracle("edge")?, oracle("judge")?);
    let [eu, us] = ["eu", "us"].map(|name| Varve::new(BINARY, name, dir));
    let (eu_url, us_url) = (eu.url(""), us.url("/prometheus"));
    let edge_there = ("edge", "prometheus", edge.url());
    let eu = eu.config(&section("region", "eu", &[edge_there, ("us", "varve", &us_url)])).started();
    let us = us.config(&section("region", "us", &[edge_there, ("eu", "varve", &eu_url)])).started();
    for (at, url) in [edge.write_url(), eu.write_url(), us.write_url()].iter().enumerate() {
        write((url, "anonymous"), at, None);
        write((&judge.write_url(), "anonymous"), at, Some(("region", REGIONS[at])));
    }
    Some(Clusters { eu, us, _edge: edge, judge })
}

pub(crate) fn at(seconds: i64) -> String {
    (T0 + seconds).to_string()
}

/// Asks both endpoints and the judge.
fn check(clusters: &Clusters) {
    let (start, end) = (at(300), at(STEP * STEPS));
    let mut wrong = Vec::new();
    let mut found = 0;
    for query in QUERIES {
        let instant = [("query", query), ("time", end.as_str())];
        let range = [("query", query), ("start", &start), ("end", &end), ("step", "40")];
        for (path, params) in [("/api/v1/query", &instant[..]), ("/api/v1/query_range", &range[..])]
        {
            for varve in [&clusters.eu, &clusters.us] {
                match ask_both(&varve.url(""), clusters.judge.url(), path, params) {
                    Err(e) => wrong.push(format!("{path} {query}: {e}")),
                    Ok(data) => found += samples(&data),
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{} answers differ:\n{}", wrong.len(), wrong.join("\n"));
    assert!(found > 5_000, "{found} samples show little");
}

fn ask(varve: &Varve, path: &str, params: &[(&str, &str)]) -> Response {
    http::get(&varve.url(path), params)
}

#[test]
fn three_clusters_answer_as_one() {
    let dir = tempfile::tempdir().expect("make a folder");
    let Some(clusters) = start(dir.path()) else { return };
    check(&clusters);
    clusters.us.ship();
    check(&clusters);
    // Results have travelled, where they could, and not samples.
    let metrics = ask(&clusters.us, "/metrics", &[]).body;
    let calls = |call: &str| {
        let name = format!("varve_querier_queries_total{{call=\"{call}\",outcome=\"ok\"}} ");
        let line = metrics.lines().find_map(|line| line.strip_prefix(&name));
        line.and_then(|count| count.parse::<u32>().ok()).unwrap_or(0)
    };
    let executed = calls("execute");
    assert!(executed >= 100, "{executed} parts were evaluated there");

    let list =
        |path: &str, params: &[(&str, &str)]| ask(&clusters.eu, path, params).json()["data"].take();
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
    let said = v1::MetricMetadata { r#type: kind, metric_family_name, help, ..Default::default() };
    let request = v1::WriteRequest { timeseries: vec![one], metadata: vec![said] };
    let written = send(&clusters.us.write_url(), "anonymous", prompb::compress(&request));
    assert_eq!(written.status, 204, "{}", written.body);
    let over =
        [("query", "latency_bucket{region=~\"eu|us\"}"), ("start", &at(0)), ("end", &at(90))];
    let found = list("/api/v1/query_exemplars", &over);
    assert_eq!(found[0]["seriesLabels"]["region"], "us", "{found}");
    assert_eq!(found[0]["exemplars"][0]["labels"], json!({"trace_id": "77"}), "{found}");
    let found = list("/api/v1/metadata", &[]);
    let said = json!([{"type": "histogram", "help": "Time to answer.", "unit": ""}]);
    assert_eq!(found["latency"], said, "{found}");
}

/// Series dealt out to five clusters by one of their labels, which each cluster's get back; two
/// have the same. Random queries of the whole language are answered as by one that has them all.
#[test]
fn random_queries_over_five_clusters_are_answered_as_over_one() {
    const LABEL: &str = "a";
    const VALUES: [&str; 5] = ["0", "1", "2", "3", "3"];
    let seed = seed::given().unwrap_or(77);
    let dir = tempfile::tempdir().expect("make a folder");
    let data = Data::new(seed).with_label(LABEL);
    let Some(pair) = Pair::start(BINARY, dir.path(), &data, false) else { return };
    let all = [0, 1, 2, 3, 4].map(|at| Varve::new(BINARY, &format!("cluster-{at}"), dir.path()));
    let urls: Vec<String> = all.iter().map(|varve| varve.url("")).collect();
    let others = VALUES.iter().zip(&urls).skip(1);
    let others: Vec<_> = others.map(|(value, url)| (*value, "varve", url.as_str())).collect();
    let [first, rest @ ..] = all;
    let section = section(LABEL, VALUES[0], &others);
    let first = first.config(&format!("{section}querier: {{max_concurrent: 100}}\n")).started();
    let _rest = rest.map(Varve::started);
    for (value, url) in VALUES.iter().zip(&urls) {
        let server = Server { url: url.clone(), write_path: "/api/v1/write".to_owned() };
        server.write(&data.without_label(LABEL, value).requests()).expect("it takes its series");
    }
    pair.judge().write(&data.requests()).expect("the judge takes all");
    let ours = Server { url: first.url(""), write_path: String::new() };
    let court = Court::new(ours, pair.judge(), || pair.jury());
    let (numbers, options) = (0..varve_testkit::cases(2000), Options::default());
    let round = Round { seed, numbers, options, broken: false, threads: 3 };
    let mut report = round::ask(&court, &data, &round);
    // Other clusters told of custom buckets at which the whole query does not look.
    for number in [16076, 20693, 26674, 30021, 42188] {
        report.merge(round::ask(
            &court,
            &data,
            &Round { numbers: number..number + 1, ..round.clone() },
        ));
    }
    let findings: Vec<String> = report.findings.iter().map(ToString::to_string).collect();
    assert!(findings.is_empty(), "{}\n{}", report.summary(), findings.join("\n\n"));
    assert!(report.with_data * 100 >= report.asked * 50, "{}", report.summary());
}

/// Random queries seldom have these, and each goes wrong when results are put together.
#[test]
fn what_does_not_add_up_is_made_of_samples() {
    let dir = tempfile::tempdir().expect("make a folder");
    let us = Varve::new(BINARY, "us", dir.path()).started();
    let config = section("region", "eu", &[("us", "varve", &us.url(""))]);
    let eu = Varve::new(BINARY, "eu", dir.path()).config(&config).started();
    write((&eu.write_url(), "anonymous"), 1, None);
    write((&us.write_url(), "anonymous"), 2, None);
    let end = at(STEP * STEPS);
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
        // Floats meet a histogram in one cluster: of the other nothing is left either.
        ("sum(temperature)", Value::Null),
    ] {
        let answer = ask(&eu, "/api/v1/query", &[("query", query), ("time", &end)]);
        assert_eq!(answer.status, 200, "{query}: {}", answer.body);
        assert_eq!(answer.json()["data"]["result"][0]["value"][1], expected, "{}", answer.body);
    }
}

/// As in Mimir: the header names several, and a label tells them apart.
#[test]
fn several_tenants_answer_as_one() {
    let dir = tempfile::tempdir().expect("make a folder");
    let Some(judge) = Oracle::start(dir.path(), &OracleOptions::default()) else { return };
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    for (region, tenant) in ["a", "b", "c"].iter().enumerate() {
        write((&varve.write_url(), tenant), region, None);
        if region < 2 {
            let label = Some(("__tenant_id__", *tenant));
            write((&judge.write_url(), "anonymous"), region, label);
        }
    }
    let several = Client::new("b|a", Duration::from_secs(20));
    let end = T0 + STEP * STEPS;
    for query in [
        "up",
        "sum by (__tenant_id__) (rate(requests_total[2m]))",
        "topk(3, temperature{__tenant_id__=~\"a|c\"})",
        "sum(up{__tenant_id__!=\"b\"}) / sum(up)",
    ] {
        let ours = several.query(&varve.url(""), query, end);
        let ours = ours.unwrap_or_else(|answer| panic!("{query}: {}", answer.body));
        let theirs = several.query(judge.url(), query, end).expect("the judge answers");
        assert!(samples(&ours) > 0, "{query} finds nothing");
        same(&ours, &theirs).unwrap_or_else(|e| panic!("{query}: {e}"));
    }
    let values = several.get(&varve.url("/api/v1/label/__tenant_id__/values"), &[]);
    assert_eq!(values.json()["data"], json!(["a", "b"]), "{}", values.body);
    let written = send(&varve.write_url(), "a|b", body(Vec::new()));
    assert_eq!(written.status, 400, "a write is of one tenant: {}", written.body);
}

#[test]
fn a_cluster_that_is_away_is_an_error_or_told_of() {
    let dir = tempfile::tempdir().expect("make a folder");
    let Some(mut clusters) = start(dir.path()) else { return };
    let (end, query) =
        (at(STEP * STEPS), "sum by (region) (up) + sum by (region) (temperature * 0)");
    let params = [("query", query), ("time", end.as_str())];
    let lacking = [params[0], params[1], ("partial_response", "true")];
    let regions = |answer: &Response| {
        let found = answer.json()["data"]["result"].take();
        let region = |one: &Value| one["metric"]["region"].as_str().map(str::to_owned);
        let found = found.as_array().into_iter().flatten().filter_map(region);
        found.collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>()
    };
    clusters.us.process().signal("STOP");
    for _ in 0..2 {
        let begun = Instant::now();
        let strict = ask(&clusters.eu, "/api/v1/query", &params);
        assert_eq!(strict.status, 503, "{}", strict.body);
        assert!(strict.body.contains("cluster region=\\\"us\\\""), "{}", strict.body);
        assert!(strict.body.contains("no whole answer within 2s"), "{}", strict.body);
        let answer = ask(&clusters.eu, "/api/v1/query", &lacking);
        assert_eq!(regions(&answer), ["edge", "eu"], "{}", answer.body);
        let warning = answer.json()["warnings"][0].as_str().unwrap_or_default().to_owned();
        assert!(warning.contains("is missing from this answer"), "{warning}");
        let coverage = answer.headers.get("x-varve-coverage").cloned().unwrap_or_default();
        let coverage: Value = serde_json::from_str(&coverage).expect("a coverage object");
        assert_eq!(
            (&coverage["complete"], &coverage["missing_clusters"]),
            (&json!(false), &json!(["us"]))
        );
        assert!(begun.elapsed() < Duration::from_secs(20), "{:?}", begun.elapsed());
        // What does not concern it is not touched by that.
        let other = [("query", "sum(up{region!=\"us\"})"), params[1]];
        assert_eq!(ask(&clusters.eu, "/api/v1/query", &other).status, 200);
        let values = ask(&clusters.eu, "/api/v1/label/region/values", &[("partial_response", "1")]);
        assert_eq!(values.json()["data"], json!(["edge", "eu"]), "{}", values.body);
        for list in ["/api/v1/metadata", "/api/v1/query_exemplars"] {
            let answer = ask(&clusters.eu, list, &[("query", "up"), lacking[2]]);
            assert!(answer.body.contains("is missing from this answer"), "{}", answer.body);
        }
        clusters.us.kill();
        // After some failures nobody waits for it.
        wait_for("it is away", Duration::from_secs(20), || {
            let begun = Instant::now();
            ask(&clusters.eu, "/api/v1/query", &lacking);
            (begun.elapsed() < Duration::from_millis(500)).then_some(())
        });
    }
    clusters.us.start();
    let client = Client::new("anonymous", Duration::from_secs(20));
    wait_for("it is there again", Duration::from_secs(30), || {
        client.query(&clusters.eu.url(""), "count by (region) (up)", T0 + STEP * STEPS).ok()
    });
}

/// A cluster that evaluates nothing, and of which each read breaks off half way.
fn breaks_off() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    std::thread::spawn(move || {
        for mut stream in listener.incoming().filter_map(Result::ok) {
            let mut request = vec![0; 64 << 10];
            let read = stream.read(&mut request).unwrap_or(0);
            let is_read = request[..read].starts_with(b"POST /api/v1/read ");
            let answer = match is_read {
                true => {
                    "HTTP/1.1 200 OK\r\ncontent-length: 1000\r\ncontent-type: \
                     application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse\r\n\r\n\x7f"
                }
                false => {
                    "HTTP/1.1 501 Not Implemented\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"
                }
            };
            // Whoever has gone need not be answered.
            let _ = stream.write_all(answer.as_bytes());
        }
    });
    url
}

#[test]
fn nothing_is_used_of_a_cluster_that_breaks_off() {
    let dir = tempfile::tempdir().expect("make a folder");
    let other = breaks_off();
    let config = section("region", "eu", &[("us", "varve", &other)]);
    let varve = Varve::new(BINARY, "eu", dir.path()).config(&config).started();
    write((&varve.write_url(), "anonymous"), 1, None);
    let params = [("query", "sum(up)"), ("time", &*at(STEP * STEPS))];
    let strict = ask(&varve, "/api/v1/query", &params);
    assert_eq!(strict.status, 503, "{}", strict.body);
    assert!(strict.body.contains("cluster region=\\\"us\\\""), "{}", strict.body);
    let lacking = ask(&varve, "/api/v1/query", &[params[0], params[1], ("partial_response", "1")]);
    assert_eq!(lacking.json()["data"]["result"][0]["value"][1], "2", "{}", lacking.body);
    assert!(lacking.body.contains("is missing from this answer"), "{}", lacking.body);
}

/// One of another build, or with other features, may read a query otherwise.
#[test]
fn a_cluster_with_another_language_sends_samples() {
    let dir = tempfile::tempdir().expect("make a folder");
    let features = "querier: {features: [promql-experimental-functions]}\n";
    let us = Varve::new(BINARY, "us", dir.path()).config(features).started();
    let config = section("region", "eu", &[("us", "varve", &us.url(""))]);
    let eu = Varve::new(BINARY, "eu", dir.path()).config(&config).started();
    write((&eu.write_url(), "anonymous"), 1, None);
    write((&us.write_url(), "anonymous"), 2, None);
    for (query, expected) in [("sum(up)", "4"), ("count(up{region=\"us\"})", "2")] {
        let answer = ask(&eu, "/api/v1/query", &[("query", query), ("time", &at(STEP * STEPS))]);
        assert_eq!(answer.json()["data"]["result"][0]["value"][1], expected, "{}", answer.body);
    }
    let metrics = ask(&us, "/metrics", &[]).body;
    assert!(!metrics.contains("call=\"execute\""), "it has evaluated nothing");
}

/// No clock of an asked cluster takes part, and nothing is remembered of what it has.
#[test]
fn a_cluster_whose_clock_is_ahead_answers_with_its_newest_metric() {
    if !varve_tests::parts::require("faketime") {
        return;
    }
    let dir = tempfile::tempdir().expect("make a folder");
    let us = Varve::new(BINARY, "us", dir.path())
        .env("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1")
        .env("FAKETIME", "+1h")
        .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
        .started();
    let config = section("region", "eu", &[("us", "varve", &us.url(""))]);
    let eu = Varve::new(BINARY, "eu", dir.path()).config(&config).started();
    let result = |varve: &Varve, query: &str| {
        ask(varve, "/api/v1/query", &[("query", query)]).json()["data"]["result"].take()
    };
    let [here, there] = [&eu, &us].map(|varve| result(varve, "1")[0].as_f64().expect("a time"));
    assert!(there - here > 3599.0, "{here} and {there}");

    let queries = ["sum(young)", "young{region=\"us\"}", "quantile(1, young)"];
    assert_eq!(queries.map(|query| result(&eu, query)), [json!([]), json!([]), json!([])]);
    let young = series(&[("__name__", "young")], &[(here as i64 * 1000, 7.0)]);
    assert_eq!(send(&us.write_url(), "anonymous", body(vec![young])).status, 204);
    assert_eq!(queries.map(|query| result(&eu, query)[0]["value"][1].take()), ["7"; 3]);
}

#[test]
fn a_login_in_the_url_of_a_cluster_is_refused_unseen() {
    let dir = tempfile::tempdir().expect("make a folder");
    let file = dir.path().join("varve.yaml");
    let config = section("region", "eu", &[("us", "varve", "http://ann:secret@127.0.0.1:1")]);
    std::fs::write(&file, config).expect("write the configuration");
    let mut check = std::process::Command::new(BINARY);
    let output = check.args(["config", "check", "--config-file"]).arg(file).output().expect("run");
    let told = String::from_utf8_lossy(&output.stderr);
    assert!(told.contains("headers.Authorization") && !told.contains("secret"), "{told}");
}
