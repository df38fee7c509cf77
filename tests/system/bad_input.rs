//! Tests invalid writes: corrupt or oversized bodies, unsupported protocols, invalid series,
//! invalid tenant IDs and exceeded limits. Each is refused with an HTTP status and a message that
//! names the offending item, the limit and its setting. Valid series in the same request are
//! stored.

use std::path::Path;
use std::time::Duration;

use prost::Message;
use varve_runtime::{Clock, SystemClock};
use varve_tests::http::{self, Response};
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, compress, send, series};
use varve_tests::varve::Varve;
use varve_wire::prompb::{v1, v2};

use crate::BINARY;

const V1: &str = "application/x-protobuf";
const V2: &str = "application/x-protobuf;proto=io.prometheus.write.v2.Request";

/// Timeout for a change of the limits file to take effect.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(30);

fn now_ms() -> i64 {
    SystemClock.now_ms()
}

/// Sends a write request with the given headers.
fn post(varve: &Varve, headers: &[(&str, &str)], body: Vec<u8>) -> Response {
    let mut request = http::client().post(varve.write_url()).body(body);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    http::send(request)
}

/// Returns the sorted values of all series of a metric, for the tenant that the headers select.
fn values(varve: &Varve, headers: &[(&str, &str)], metric: &str) -> Vec<String> {
    let query = format!("last_over_time({metric}[1h])");
    let mut request = http::client().get(varve.url("/api/v1/query")).query(&[("query", query)]);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let response = http::send(request);
    assert_eq!(response.status, 200, "{metric}: {}", response.body);
    let result = response.json()["data"]["result"].as_array().cloned().unwrap_or_default();
    let mut values: Vec<String> =
        result.iter().map(|s| s["value"][1].as_str().unwrap_or_default().to_owned()).collect();
    values.sort();
    values
}

/// Encodes a write request in the given protocol. Each series is a label set and the timestamp of
/// its only sample.
fn request(protocol: &str, all: &[(&Vec<(&str, &str)>, i64)], value: f64) -> Vec<u8> {
    if protocol == V1 {
        let timeseries = all.iter().map(|(labels, at)| {
            let labels = labels.iter().map(|(name, value)| v1::Label {
                name: (*name).to_owned(),
                value: (*value).to_owned(),
            });
            v1::TimeSeries {
                labels: labels.collect(),
                samples: vec![v1::Sample { timestamp: *at, value }],
                ..Default::default()
            }
        });
        let request = v1::WriteRequest { timeseries: timeseries.collect(), ..Default::default() };
        return request.encode_to_vec();
    }
    let mut symbols = vec![String::new()];
    let mut timeseries = Vec::new();
    for (labels, at) in all {
        let mut labels_refs = Vec::new();
        for text in labels.iter().flat_map(|(name, value)| [name, value]) {
            labels_refs.push(u32::try_from(symbols.len()).expect("symbol index fits in u32"));
            symbols.push((*text).to_owned());
        }
        let samples = vec![v2::Sample { timestamp: *at, value: Some(value), ..Default::default() }];
        timeseries.push(v2::TimeSeries { labels_refs, samples, ..Default::default() });
    }
    v2::Request { symbols, timeseries }.encode_to_vec()
}

/// Starts a process with low limits, so that small requests exceed them.
fn start_with_low_limits(dir: &Path) -> Varve {
    let config = "server: {max_write_body: 128KiB}\nlimits: {inline: {defaults: {max_request_bytes: 64KiB, max_decompressed_bytes: 256KiB, max_label_names_per_series: 10, max_label_name_length: 100, max_label_value_length: 200}}}\n";
    Varve::new(BINARY, "varve", dir).config(config).started()
}

/// A write request, its expected status, and substrings that the response body must contain.
struct Case {
    description: String,
    headers: Vec<(&'static str, &'static str)>,
    body: Vec<u8>,
    status: u16,
    fragments: Vec<&'static str>,
}

/// Returns requests that are refused as a whole.
fn invalid_requests(protocol: &'static str) -> Vec<Case> {
    let mut cases = Vec::new();
    let mut case = |description: &str, body: Vec<u8>, status: u16, fragments: &[&'static str]| {
        cases.push(Case {
            description: description.to_owned(),
            headers: vec![("Content-Type", protocol), ("Content-Encoding", "snappy")],
            body,
            status,
            fragments: fragments.to_vec(),
        });
    };
    let labels = vec![("__name__", "never"), ("job", "cut short")];
    let good = request(protocol, &[(&labels, now_ms())], 1.0);
    for at in [1, good.len() / 3, good.len() / 2, good.len() - 9, good.len() - 1] {
        case(&format!("truncated at {at}"), compress(&good[..at]), 400, &["malformed", "at byte"]);
    }
    let compressed = compress(&good);
    for at in [0, 1, compressed.len() / 2, compressed.len() - 1] {
        case(
            &format!("snappy block truncated at {at}"),
            compressed[..at].to_vec(),
            400,
            &["not a snappy block"],
        );
    }
    case("uncompressed body", good, 400, &["not a snappy block"]);
    case("text", b"a_metric 1\n".to_vec(), 400, &["not a snappy block"]);
    let garbage: Vec<u8> = (0..500_u32).map(|i| (i * 151 % 251) as u8).collect();
    case("compressed garbage", compress(&garbage), 400, &["malformed write request"]);

    let too_long = ["decompresses to", "the limit is 262144", "max_decompressed_bytes"];
    let claims_4_gib = [&[0xff, 0xff, 0xff, 0xff, 0x0f][..], &compressed].concat();
    case("a header that claims 4 GiB", claims_4_gib, 413, &too_long);
    let claims_more = [&[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01][..], &compressed].concat();
    case("a header that claims 4 TiB", claims_more, 400, &["not a snappy block"]);
    let claims_enough = [&[0x80, 0x80, 0x0f][..], &compressed].concat();
    case("a header that claims 240 KiB", claims_enough, 400, &["header declares"]);
    case("decompression bomb of zeros", compress(&vec![0; 1 << 20]), 413, &too_long);
    if protocol == V2 {
        // Each symbol takes two bytes in the request, but many times more once decoded.
        let symbols = [0x22, 0x00].repeat(100_000);
        case(
            "decoding bomb of symbols",
            compress(&symbols),
            413,
            &["decoded labels and samples", "max_decompressed_bytes"],
        );
    }
    let noise: Vec<u8> =
        (0..130 << 10).map(|i: u32| (i.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
    let too_large = ["request body is", "the limit", "max_request_bytes"];
    case("body over the tenant's limit", noise[..65 << 10].to_vec(), 413, &too_large);
    case("body over the server's limit", noise, 413, &["the limit", "server.max_write_body"]);

    for (name, value, fragments) in [
        ("Content-Type", "application/json", "content type \"application/json\""),
        ("Content-Type", "application/x-protobuf;proto=prometheus.Other", "content type"),
        ("Content-Encoding", "gzip", "content encoding \"gzip\""),
        ("Content-Encoding", "br", "content encoding \"br\""),
    ] {
        let mut headers = vec![("Content-Type", protocol), ("Content-Encoding", "snappy")];
        headers.retain(|(n, _)| *n != name);
        headers.push((name, value));
        let description = format!("{name}: {value}");
        cases.push(Case {
            description,
            headers,
            body: compressed.clone(),
            status: 415,
            fragments: vec![fragments],
        });
    }
    cases
}

/// A test case for an invalid series: a description, the labels, the timestamp offset from now in
/// milliseconds, and substrings that the error message must contain.
type SeriesCase = (&'static str, Vec<(String, String)>, i64, Vec<&'static str>);

/// Returns test cases in which only the invalid series is refused and the rest of the request is
/// stored.
fn series_cases() -> Vec<SeriesCase> {
    let to_owned_pairs = |pairs: &[(&str, &str)]| -> Vec<(String, String)> {
        pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect()
    };
    let named = |rest: &[(&str, &str)]| {
        let mut all = to_owned_pairs(&[("__name__", "refused")]);
        all.extend(to_owned_pairs(rest));
        all
    };
    let mut many = named(&[]);
    many.extend((0..10).map(|i| (format!("l{i}"), "x".to_owned())));
    vec![
        (
            "missing metric name",
            to_owned_pairs(&[("job", "a")]),
            0,
            vec!["missing_metric_name", "job=\"a\"", "__name__"],
        ),
        ("empty metric name", to_owned_pairs(&[("__name__", "")]), 0, vec!["missing_metric_name"]),
        (
            "duplicate label name",
            named(&[("a", "1"), ("a", "2")]),
            0,
            vec!["duplicate_label", "\"a\""],
        ),
        (
            "invalid UTF-8",
            named(&[("a", "NOT-UTF-8")]),
            0,
            vec!["invalid_labels", "not valid UTF-8"],
        ),
        (
            "label name too long",
            named(&[(&"n".repeat(101), "x")]),
            0,
            vec!["label_name_too_long", "101 bytes", "the limit is 100", "max_label_name_length"],
        ),
        (
            "label value too long",
            named(&[("v", &"x".repeat(201))]),
            0,
            vec![
                "label_value_too_long",
                "\"v\"",
                "201 bytes",
                "the limit is 200",
                "max_label_value_length",
            ],
        ),
        (
            "too many labels",
            many,
            0,
            vec!["too_many_labels", "11 labels", "the limit is 10", "max_label_names_per_series"],
        ),
        (
            "timestamp too far in the future",
            named(&[]),
            3_600_000,
            vec!["far_future", "the limit is 600000 ms", "creation_grace_period"],
        ),
    ]
}

/// Replaces each `NOT-UTF-8` marker with the same number of invalid UTF-8 bytes.
fn corrupt_utf8(mut bytes: Vec<u8>) -> Vec<u8> {
    let marker = b"NOT-UTF-8";
    while let Some(at) = bytes.windows(marker.len()).position(|w| w == marker) {
        bytes[at..at + marker.len()].fill(0xff);
    }
    bytes
}

fn assert_response(description: &str, response: &Response, status: u16, fragments: &[&str]) {
    assert_eq!(response.status, status, "{description}: {}", response.body);
    for fragment in fragments {
        assert!(
            response.body.contains(fragment),
            "{description}: expected {fragment:?} in: {}",
            response.body
        );
    }
}

#[test]
fn invalid_writes_are_refused_and_valid_series_are_stored() {
    let dir = tempfile::tempdir().expect("create a directory");
    let mut varve = start_with_low_limits(dir.path());
    let pid = varve.process().pid();
    let now = now_ms();
    let tenant = [("X-Scope-OrgID", "t")];
    let mut stored_ids = Vec::new();
    let mut valid_writes = 0;
    // Only Linux reports the peak memory. The other assertions apply to all systems.
    let before = cfg!(target_os = "linux").then(|| varve.process().peak_memory());
    for protocol in [V1, V2] {
        let headers = [("Content-Type", protocol), tenant[0]];
        for case in invalid_requests(protocol) {
            let mut headers = case.headers.clone();
            headers.push(tenant[0]);
            let response = post(&varve, &headers, case.body);
            assert_response(
                &format!("{protocol}: {}", case.description),
                &response,
                case.status,
                &case.fragments,
            );
            // A refused request does not affect the next request.
            valid_writes += 1;
            let id = valid_writes.to_string();
            let labels = vec![("__name__", "kept"), ("id", id.as_str())];
            let next = request(protocol, &[(&labels, now)], valid_writes as f64);
            let response = post(&varve, &write_headers(protocol), compress(&next));
            assert_eq!(response.status, 204, "after {}: {}", case.description, response.body);
            stored_ids.push(id);
        }
        for (description, labels, ahead, fragments) in series_cases() {
            valid_writes += 1;
            let id = valid_writes.to_string();
            let mut bad: Vec<(&str, &str)> =
                labels.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
            bad.sort_by_key(|(n, _)| *n);
            let valid = vec![("__name__", "kept"), ("id", id.as_str())];
            let value = valid_writes as f64;
            // The invalid series comes before and after the valid one, because its position must
            // not matter.
            let all = [(&bad, now + ahead), (&valid, now), (&bad, now + ahead)];
            let message = request(protocol, &all, value);
            let response = post(&varve, &headers, compress(&corrupt_utf8(message)));
            let description = format!("{protocol}: {description}");
            assert_response(&description, &response, 400, &fragments);
            assert_response(
                &description,
                &response,
                400,
                &["2 items permanently refused", "all others were written"],
            );
            stored_ids.push(id);
        }
        let response = post(&varve, &headers, compress(&[]));
        assert_eq!(response.status, 204, "{protocol}: an empty request: {}", response.body);
    }
    stored_ids.sort();
    assert_eq!(values(&varve, &tenant, "kept"), stored_ids);
    for metric in ["never", "refused"] {
        assert_eq!(values(&varve, &tenant, metric), Vec::<String>::new(), "{metric}");
    }
    varve.process().assert_running();
    assert_eq!(varve.process().pid(), pid);
    if let Some(before) = before {
        let growth = varve.process().peak_memory().saturating_sub(before) >> 10;
        assert!(growth < 96 << 10, "peak memory grew by {growth} KiB");
        println!("{valid_writes} refusals, peak memory grew by {growth} KiB");
    }
}

fn write_headers(protocol: &'static str) -> [(&'static str, &'static str); 2] {
    [("Content-Type", protocol), ("X-Scope-OrgID", "t")]
}

#[test]
fn tenant_ids_are_validated_and_tenants_are_isolated() {
    let dir = tempfile::tempdir().expect("create a directory");
    let config = "server: {tenant_from_basic_auth: true}\n";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let now = now_ms();
    let one = |value: f64| body(vec![series(&[("__name__", "shared")], &[(now, value)])]);

    let long = "x".repeat(151);
    for (id, fragments) in [
        ("a/b", "unsupported character '/'"),
        ("a b", "unsupported character ' '"),
        ("..", "reserved"),
        ("__own", "reserved"),
        (long.as_str(), "151 bytes long, the limit is 150"),
    ] {
        let response = send(&varve.write_url(), id, one(1.0));
        assert_response(id, &response, 400, &["X-Scope-OrgID", fragments]);
        let query = http::client()
            .get(varve.url("/api/v1/query"))
            .query(&[("query", "1")])
            .header("X-Scope-OrgID", id);
        assert_response(id, &http::send(query), 400, &["X-Scope-OrgID"]);
    }
    let malformed = post(&varve, &[("Authorization", "Basic %%%")], one(1.0));
    assert_response("invalid base64", &malformed, 401, &["basic authentication"]);
    // "beta:" in base64.
    let beta = ("Authorization", "Basic YmV0YTo=");
    let both = http::client().post(varve.url("/tenant/beta/api/v1/write")).body(one(1.0));
    let both = http::send(both.header("X-Scope-OrgID", "alpha"));
    assert_response("conflicting tenants", &both, 400, &["conflicting tenants", "alpha", "beta"]);
    let wrong = http::client().post(varve.url("/tenant/a%2Fb/api/v1/write")).body(one(1.0));
    assert_response(
        "invalid tenant in the path",
        &http::send(wrong),
        400,
        &["unsupported character"],
    );

    // Write to each tenant with a different way of selecting it: the header, the basic auth user,
    // the path or the default. Then read each tenant by header, user and path.
    assert_eq!(send(&varve.write_url(), "alpha", one(1.0)).status, 204);
    assert_eq!(post(&varve, &[beta], one(2.0)).status, 204);
    let by_path = http::client().post(varve.url("/tenant/gamma/api/v1/write")).body(one(3.0));
    assert_eq!(http::send(by_path).status, 204);
    assert_eq!(post(&varve, &[], one(4.0)).status, 204);
    for step in ["recent", "shipped"] {
        if step == "shipped" {
            assert_eq!(varve.ship().len(), 4, "one block per tenant");
        }
        for (user, id, value) in [
            ("YWxwaGE6", "alpha", "1"),
            ("YmV0YTo=", "beta", "2"),
            ("Z2FtbWE6", "gamma", "3"),
            ("YW5vbnltb3VzOg==", "anonymous", "4"),
            ("bm9ib2R5Og==", "nobody", ""),
        ] {
            let expected: Vec<&str> = if value.is_empty() { vec![] } else { vec![value] };
            let description = format!("{step}: {id}");
            assert_eq!(
                values(&varve, &[("X-Scope-OrgID", id)], "shared"),
                expected,
                "{description}"
            );
            let user = format!("Basic {user}");
            assert_eq!(
                values(&varve, &[("Authorization", &user)], "shared"),
                expected,
                "{description}"
            );
            let url = varve.url(&format!("/tenant/{id}/api/v1/query"));
            let response = http::get(&url, &[("query", "sum(last_over_time(shared[1h]))")]).json();
            let found = response["data"]["result"][0]["value"][1].as_str().unwrap_or_default();
            assert_eq!(found, value, "{description} by path: {response}");
        }
    }
}

#[test]
fn limits_are_reloaded_when_their_file_changes() {
    let dir = tempfile::tempdir().expect("create a directory");
    let file = dir.path().join("limits.yaml");
    let put = |text: &str| std::fs::write(&file, text).expect("write limits");
    put("defaults: {max_series: 1000}\n");
    let config = format!("limits: {{file: '{}'}}\n", file.display());
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let now = now_ms();
    let write = |varve: &Varve, tenant: &str, from: i64, to: i64, at: i64| {
        let all = (from..to).map(|id| {
            series(&[("__name__", "limited"), ("id", &id.to_string())], &[(now + at, id as f64)])
        });
        send(&varve.write_url(), tenant, body(all.collect()))
    };
    assert_eq!(write(&varve, "t", 0, 50, 0).status, 204);

    // With the limit below the current count, new series are refused and existing series are
    // accepted.
    put("defaults: {max_series: 20}\n");
    let mut next = 50;
    let refused = wait_for("the lower series limit takes effect", RELOAD_TIMEOUT, || {
        next += 1;
        let response = write(&varve, "t", next - 1, next, 0);
        (response.status != 204).then_some(response)
    });
    assert_response(
        "a new series",
        &refused,
        400,
        &["series_limit", "limited{id=", "20", "max_series"],
    );
    assert_eq!(write(&varve, "t", 0, 50, 1).status, 204, "existing series are accepted");
    let mixed = write(&varve, "t", 49, next, 2);
    assert_eq!(mixed.status, 400, "{}", mixed.body);
    assert_eq!(write(&varve, "other", 0, 20, 0).status, 204, "series are counted per tenant");
    assert_eq!(write(&varve, "other", 20, 21, 0).status, 400);

    // An invalid file is logged, and the previous limits stay in effect.
    put("defaults: {max_serie: 5}\n");
    wait_for("the invalid file is logged", RELOAD_TIMEOUT, || {
        let output = varve.process().output();
        (output.contains("failed to reload limits") && output.contains("max_series")).then_some(())
    });
    assert_eq!(write(&varve, "other", 20, 21, 0).status, 400);

    wait_for("the invalid file is reported as a problem", RELOAD_TIMEOUT, || {
        let status = http::get(&varve.url("/api/v1/admin/cluster"), &[]).body;
        status.contains("failed to reload limits").then_some(())
    });

    // Remove the series limit, and set a rate limit for one tenant.
    put("defaults: {max_series: 0}\ntenants:\n  fast: {ingestion_rate: 10, ingestion_burst: 20}\n");
    wait_for("the series limit is removed", RELOAD_TIMEOUT, || {
        (write(&varve, "other", 20, 21, 0).status == 204).then_some(())
    });
    assert_eq!(write(&varve, "fast", 0, 20, 0).status, 204);
    let limited = write(&varve, "fast", 0, 20, 1);
    assert_response(
        "rate limit exceeded",
        &limited,
        503,
        &["20 samples", "10 samples per second", "ingestion_rate"],
    );
    let after: u64 = limited.headers["retry-after"].parse().expect("parse Retry-After");
    assert!((1..=2).contains(&after), "{after} s");
    assert_eq!(write(&varve, "t", 0, 50, 3).status, 204, "other tenants are not rate limited");
    wait_for("the rate limit admits another write", RELOAD_TIMEOUT, || {
        (write(&varve, "fast", 0, 20, 1).status == 204).then_some(())
    });

    let mut expected: Vec<String> = (0..next - 1).map(|id| id.to_string()).collect();
    expected.sort();
    assert_eq!(values(&varve, &[("X-Scope-OrgID", "t")], "limited"), expected);
    assert_eq!(values(&varve, &[("X-Scope-OrgID", "fast")], "limited").len(), 20);
    assert_eq!(varve.process().output().matches("reloaded limits").count(), 2);
}
