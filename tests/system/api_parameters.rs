//! Sends unusual and invalid parameters to Varve and to Prometheus (the oracle). The status, error
//! type, error text, annotations and data must match.
//!
//! This file has a list of test values for each parameter type, such as times and durations. Every
//! parameter of every read endpoint is tested with all values for its type.

use std::time::Duration;

use serde_json::Value;
use varve_runtime::{Clock, SystemClock};
use varve_tests::compare::compare_data;
use varve_tests::http::{self, Response};
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use crate::BINARY;

const STEP: i64 = 4000;

const TIMES: &[&str] = &[
    "",
    "0",
    "-1",
    "1.5",
    "1.0005",
    "1e3",
    "+5",
    ".5",
    "5.",
    "x",
    "5m",
    "now",
    "1 ",
    " 1",
    "1,5",
    "2015-06-03T13:21:58.555Z",
    "2015-06-03T13:21:58+07:00",
    "2015-06-03T13:21:58",
    "2015-02-30T00:00:00Z",
    "2015-06-03",
    "2015-06-03t13:21:58z",
    "9999999999",
    "-9999999999",
    "-292273086-05-16T16:47:06Z",
    "292277025-08-18T07:12:54.999999999Z",
];
const DURATIONS: &[&str] = &[
    "",
    "0",
    "-1",
    "5",
    "1.5",
    "0.0005",
    "1e3",
    "5m",
    "1h30m",
    "30m1h",
    "-5m",
    "5x",
    "m",
    "5 m",
    "1e30",
    "-1e30",
    "9223372036.854775807",
    "NaN",
    "Inf",
    "1y",
    "1ms",
    "0s",
    "100000d",
    "300000000y",
];
const LIMITS: &[&str] = &[
    "",
    "0",
    "1",
    "2",
    "-1",
    "x",
    "1.5",
    "1e3",
    "+1",
    "0x1",
    "9223372036854775807",
    "9223372036854775808",
    "-9223372036854775809",
    " 1",
    "1_0",
];
const QUERIES: &[&str] = &[
    "",
    " ",
    "gen_gauge",
    "1",
    "\"text\"",
    "1+",
    "((1)",
    "foo bar",
    "sum(",
    "rate(gen_gauge)",
    "gen_gauge[5m]",
    "gen_gauge[5m:",
    "{}",
    "{job=~\"(\"}",
    "{job=\"job-0\"}",
    "a{b=c}",
    "1/0",
    "-1/0",
    "0/0",
    "1e21",
    "1e-7",
    "topk(1, gen_gauge{job=\"job-0\"})",
    "sum(gen_gauge) by",
    "absent(nope)",
    "scalar(gen_gauge)",
    "vector(1e300*1e10)",
    "rate(gen_gauge[1m])",
    "gen_exponential",
    "quantile(2, gen_gauge)",
    "# only a comment",
    "sort_by_label(gen_gauge, \"job\")",
    "gen_gauge offset -1d",
    "gen_gauge @ end()",
    "last_over_time(gen_gauge[60.9996] offset 1.0009)",
    "é",
    "histogram_quantile(0.5, gen_custom)",
    "gen_gauge == bool 1",
    "gen_gauge and on(",
    "limitk(1, gen_gauge)",
    "info(gen_gauge)",
    "last_over_time(gen_gauge[range():4s])",
    "last_over_time(gen_gauge[step():])",
    "rate(gen_gauge[1m] anchored)",
    "gen_gauge smoothed",
    "gen_gauge[min_of(1s-1s, 2s)]",
    "http.requests",
    "sum by (a:b, k8s.pod, bitor) (température{k8s.pod=\"a\", A=\"b\"})",
    "1 + 7 BITAND 6 bitor 8 bitxor 2 ^ 2",
    "bitand bitand on (bitxor) bitor",
    "inf ^ 2",
    "gen_gauge offset (1s1ms)",
];
const SELECTORS: &[&str] = &[
    "",
    "gen_gauge",
    "{job=\"job-0\"}",
    "{}",
    "{job=~\".*\"}",
    "{job=~\".+\"}",
    "{job!=\"x\"}",
    "gen_gauge{job=\"job-1\"}",
    "gen_gauge[5m]",
    "rate(gen_gauge[5m])",
    "1",
    "gen_gauge + 1",
    "{job=~\"(\"}",
    "{__name__=~\"gen_.*\"}",
    "{\"gen_gauge\"}",
    "nothing",
    "gen_gauge{",
    "up up",
    "gen_gauge offset 5m",
    "gen_gauge @ 5",
];
const STATS: &[&str] = &["", "x", "false", "none"];

/// Returns the values to test for a parameter.
fn test_values(parameter: &str) -> &'static [&'static str] {
    match parameter {
        "time" | "start" | "end" => TIMES,
        "step" | "timeout" | "lookback_delta" => DURATIONS,
        "limit" => LIMITS,
        "match[]" => SELECTORS,
        "stats" => STATS,
        _ => QUERIES,
    }
}

/// Returns the response body with lists sorted and implementation-specific content removed.
fn normalized(response: &Response) -> Value {
    let mut body = response.json();
    if let Some(data) = body["data"].as_object_mut() {
        data.remove("stats");
    }
    // A limit may keep any subset of the results, so only their number is compared.
    let truncated = body["warnings"].to_string().contains("truncated due to limit");
    let lists =
        [body["data"].as_array().map(Vec::len), body["data"]["result"].as_array().map(Vec::len)];
    if let (true, Some(len)) = (truncated, lists.into_iter().flatten().next()) {
        body["data"] = len.into();
    }
    if let Some(list) = body["data"].as_array_mut() {
        list.sort_by_key(Value::to_string);
    }
    body
}

/// Describes the difference between two responses, or returns `None` if they match.
fn difference(ours: &Response, oracle: &Response) -> Option<String> {
    let (a, b) = (normalized(ours), normalized(oracle));
    let fields = ["status", "errorType", "error", "warnings", "infos"];
    let field = fields.iter().find(|f| a[**f] != b[**f]);
    if ours.status != oracle.status || field.is_some() {
        let summary =
            |r: &Response| format!("{} {}", r.status, r.body.chars().take(400).collect::<String>());
        return Some(format!("{}\n    differs from {}", summary(ours), summary(oracle)));
    }
    let equal = match b["data"]["resultType"].is_string() {
        true => compare_data(&a["data"], &b["data"]),
        false if a["data"] == b["data"] => Ok(()),
        false => Err(format!("{} differs from {}", a["data"], b["data"])),
    };
    equal.err()
}

#[test]
fn unusual_parameters_are_handled_like_prometheus() {
    let dir = tempfile::tempdir().expect("create a directory");
    let varve = Varve::new(BINARY, "varve", dir.path())
        .config("ingester: {shipped_retention: 0}\n")
        .started();
    let options =
        OracleOptions { forward: Some((varve.write_url(), "v2")), ..OracleOptions::default() };
    let Some(mut oracle) = Oracle::start(dir.path(), &options) else { return };
    // Queries without a `time` reach the two servers at different moments. The data starts in the
    // future so that these queries return nothing. Past data would not work, because the oracle
    // does not forward samples that are older than its own start.
    let begin = (SystemClock.now_ms() / STEP + 75) * STEP;
    // The generated staleness marker comes after `end`.
    let end = begin + 27 * STEP;
    oracle.generate(begin, end, STEP);
    let (from, to) = ((begin / 1000).to_string(), (end / 1000).to_string());
    let last = [("query", "count(last_over_time({__name__=~\"gen_.+\"}[1s]))"), ("time", &*to)];
    wait_for("the last samples are ingested", Duration::from_secs(60), || {
        let response = http::get(&varve.url("/api/v1/query"), &last).json();
        (response["data"]["result"][0]["value"][1] == "18").then_some(())
    });

    /// A path, its base parameters, and the names of the parameters to vary.
    type Route<'a> = (&'a str, &'a [(&'a str, &'a str)], &'a [&'a str]);

    let instant = [("query", "gen_gauge"), ("time", &*to)];
    let range = [("query", "gen_gauge"), ("start", &*from), ("end", &*to), ("step", "8")];
    let exemplars = [("query", "gen_counter_total"), ("start", &*from), ("end", &*to)];
    let series = [("match[]", "gen_gauge"), ("start", &*from), ("end", &*to)];
    let labels = [("start", &*from), ("end", &*to)];
    let routes: [Route<'_>; 8] = [
        ("query", &instant, &["query", "time", "timeout", "limit", "lookback_delta", "stats"]),
        (
            "query_range",
            &range,
            &["query", "start", "end", "step", "timeout", "limit", "lookback_delta", "stats"],
        ),
        ("query_exemplars", &exemplars, &["query", "start", "end"]),
        ("format_query", &[], &["query"]),
        ("parse_query", &[], &["query"]),
        ("series", &series, &["match[]", "start", "end", "limit"]),
        ("labels", &labels, &["match[]", "start", "end", "limit"]),
        ("label/job/values", &labels, &["match[]", "start", "end", "limit"]),
    ];
    let (mut requests, mut mismatches) = (0, Vec::new());
    let mut check = |name: String, ours: Response, theirs: Response| {
        requests += 1;
        if let Some(reason) = difference(&ours, &theirs) {
            mismatches.push(format!("{name}: {reason}"));
        }
    };
    for (route, base, parameters) in routes {
        for parameter in parameters {
            for value in test_values(parameter) {
                // Whether a query finishes within these timeouts is nondeterministic.
                if *parameter == "timeout" && ["0.0005", "1ms"].contains(value) {
                    continue;
                }
                let mut params: Vec<(&str, &str)> = base.to_vec();
                params.retain(|(name, _)| name != parameter);
                if !base.iter().any(|(name, _)| *name == "query") {
                    // Send no other time bound, so that the start is never after the end. Varve
                    // handles that case differently from Prometheus
                    // (docs/reference/known-limitations.md).
                    params.retain(|(name, _)| !matches!(*name, "start" | "end"));
                }
                params.push((parameter, value));
                let send = |url: &str| http::get(&format!("{url}/api/v1/{route}"), &params);
                check(format!("{route} {params:?}"), send(&varve.url("")), send(oracle.url()));
            }
        }
        if !route.starts_with("label/") {
            let send = |url: &str| http::post(&format!("{url}/api/v1/{route}"), base);
            check(format!("POST {route} {base:?}"), send(&varve.url("")), send(oracle.url()));
        }
    }
    for value in ["true", "F", "", "maybe"] {
        let send = |url: &str| {
            let request = http::client().get(format!("{url}/api/v1/query")).query(&instant);
            http::send(request.header("X-Prometheus-Use-Start-Timestamps", value))
        };
        check(format!("start timestamps: {value}"), send(&varve.url("")), send(oracle.url()));
    }
    let subquery_uri = format!(
        "query_range?query=sum_over_time(gen_gauge[20s:4s])&start={from}&end={to}&step=8&lookback_delta=0.0005"
    );
    // These URIs are sent verbatim, without further encoding.
    for uri in [
        &*subquery_uri,
        "query?query=1%2",
        "query?query=%zz1&query=2&time=5",
        "query?query=1;2",
        "query?query=1&query=2&time=5",
        "query?query=1&timeout=0&lookback_delta=x",
        "query?query=1%2B&timeout=0",
        "query?&&=&query=1&time=5",
        "series?match[]=gen_gauge&x=%zz",
        "series?match[]=gen_gauge;x",
        "series?match[]=gen_gauge;x&match[]=gen_gauge&y=%q",
        "series?x=%f&match[]=gen_gauge",
        "series",
        "series?match[]=gen_gauge&match[]=gen_decimal",
        "labels?match[]=gen_gauge;&limit=1",
        "labels?start=10&end=5",
        "label/U__j_6f_b/values",
        "label/U__j_6f/values",
        "label/nothing/values",
        "label/%FF/values",
        "label/a%FF%22b/values",
        "label/U__/values",
        "label/job/values?match[]=gen_gauge&match[]=gen_decimal&limit=1",
        "status/tsdb?limit=0",
        "status/tsdb?limit=x",
        "status/tsdb?limit=10001",
        "status/self_metrics?metric_name_pattern=nothing",
        "status/self_metrics?metric_name_pattern=[x",
        "admin/tsdb/snapshot",
    ] {
        let send = |url: &str| http::get(&format!("{url}/api/v1/{uri}"), &[]);
        check(uri.to_owned(), send(&varve.url("")), send(oracle.url()));
    }
    for route in ["admin/tsdb/snapshot", "admin/tsdb/delete_series", "admin/tsdb/clean_tombstones"]
    {
        let send = |url: &str| http::post(&format!("{url}/api/v1/{route}"), &[("match[]", "up")]);
        check(format!("POST {route}"), send(&varve.url("")), send(oracle.url()));
    }
    let long = format!("count(gen_gauge{{job!~\"{}\"}})", "no-such-job|".repeat(8000));
    let (form_type, multipart_type) =
        ("application/x-www-form-urlencoded", "multipart/form-data; boundary=cut");
    let part = |name: &str, value: &str| {
        format!("--cut\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
    };
    let parts = part("query", "count(gen_gauge)") + &part("time", &to) + "--cut--\r\n";
    let form = format!("query=count(gen_gauge)&time={to}");
    let padded = format!("1{}", " ".repeat(3 << 20));
    for (target, content_type, body) in [
        (format!("query?time={to}&query={long}"), "", ""),
        (format!("query?time={to}"), form_type, "query=1%2B1"),
        ("query".to_owned(), &form_type.to_uppercase(), &form),
        ("query".to_owned(), "text/plain", &form),
        ("query".to_owned(), multipart_type, &parts),
        (format!("query?time={to}"), multipart_type, &part("query", "1")),
        (format!("query?time={to}"), multipart_type, &(part("query", &padded) + "--cut--\r\n")),
    ] {
        let send = |url: &str| http::raw(url, &format!("/api/v1/{target}"), content_type, body);
        let start = |text: &str| text.chars().take(200).collect::<String>();
        let name = format!("{content_type} {} {}", start(body), start(&target));
        check(name, send(&varve.url("")), send(oracle.url()));
    }
    assert!(requests > 400, "only {requests} requests");
    assert!(
        mismatches.is_empty(),
        "{} of {requests} responses differ:\n{}",
        mismatches.len(),
        mismatches.join("\n")
    );
}
