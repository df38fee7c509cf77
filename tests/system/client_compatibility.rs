//! Tests compatibility with common clients and setups: authenticating proxies, base URLs with a
//! trailing slash, long Kubernetes labels, browsers, linters that read the flags API, and Debian's
//! Prometheus.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use prost::Message;
use serde_json::Value;
use varve_runtime::{Clock, SystemClock};
use varve_tests::http::{self, Response};
use varve_tests::process::wait_for;
use varve_tests::remote_read::{STREAMED, decode, exchange, matcher, request};
use varve_tests::remote_write::{body, compress, series};
use varve_tests::scrape::Scraper;
use varve_tests::varve::Varve;
use varve_wire::prompb::v1;

use crate::BINARY;

/// The header that an authenticating proxy forwards for the credentials "grafana:secret".
const LOGIN: (&str, &str) = ("Authorization", "Basic Z3JhZmFuYTpzZWNyZXQ=");
const TEAM: (&str, &str) = ("X-Scope-OrgID", "team");

fn now_ms() -> i64 {
    SystemClock.now_ms()
}

fn with_headers(
    mut request: reqwest::RequestBuilder,
    headers: &[(&str, &str)],
) -> reqwest::RequestBuilder {
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request
}

fn get(varve: &Varve, path: &str, headers: &[(&str, &str)]) -> Response {
    http::send(with_headers(http::client().get(varve.url(path)), headers))
}

fn write(varve: &Varve, path: &str, headers: &[(&str, &str)], body: Vec<u8>) {
    let response =
        http::send(with_headers(http::client().post(varve.url(path)).body(body), headers));
    assert_eq!((response.status, response.body.as_str()), (204, ""), "{path} {headers:?}");
}

/// Every read route uses the tenant from `X-Scope-OrgID`, or the default tenant without that
/// header. The `Authorization` header has no effect on the tenant.
#[test]
fn authorization_header_does_not_change_the_tenant() {
    let dir = tempfile::tempdir().expect("create a directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    let now = now_ms();
    let one = |name: &str| body(vec![series(&[("__name__", name)], &[(now, 1.0)])]);
    write(&varve, "/api/v1/write", &[TEAM, LOGIN], one("of_team"));
    for authorization in [LOGIN.1, "Bearer abc", "Basic %%%", "Digest username=\"x\""] {
        write(&varve, "/api/v1/write", &[("Authorization", authorization)], one("of_nobody"));
    }
    for (headers, visible, hidden) in [
        (&[TEAM, LOGIN][..], "of_team", "of_nobody"),
        (&[LOGIN], "of_nobody", "of_team"),
        (&[("Authorization", "Bearer abc")], "of_nobody", "of_team"),
    ] {
        let all = "%7B__name__%3D~%22of_.%2B%22%7D";
        for path in [
            format!("/api/v1/query?query={all}"),
            format!("/api/v1/series?match[]={all}"),
            "/api/v1/label/__name__/values".to_owned(),
            "/api/v1/status/tsdb".to_owned(),
            format!("/federate?match[]={all}"),
        ] {
            let response = get(&varve, &path, headers);
            let is_correct = response.body.contains(visible) && !response.body.contains(hidden);
            assert!(response.status == 200 && is_correct, "{path} {headers:?}: {}", response.body);
        }
        let read_request = request(&[STREAMED], vec![matcher("__name__", "of_.+")], (now - 1, now));
        let read_request = http::client().post(varve.url("/api/v1/read")).body(read_request);
        let read = format!("{:?}", decode(&exchange(with_headers(read_request, headers))).keys());
        assert!(read.contains(visible) && !read.contains(hidden), "{headers:?}: {read}");
    }
}

/// Stores a pod with 100 labels, a 10 kB annotation, and a 250 kB annotation, which is close to the
/// Kubernetes limit for all annotations of an object.
#[test]
fn largest_kubernetes_labels_are_stored() {
    let dir = tempfile::tempdir().expect("create a directory");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).started();
    let now = now_ms();
    let noise = |seed: u64, len: usize| -> String {
        let mut state = seed;
        let mut next = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            char::from(b' ' + (state >> 57) as u8 % 95)
        };
        (0..len).map(|_| next()).collect()
    };
    let names: Vec<String> = (0..100).map(|i| format!("label_{i:03}")).collect();
    let many: Vec<(&str, &str)> = names.iter().map(|n| (n.as_str(), "x")).collect();
    let (annotation_10k, annotation_250k) = (noise(1, 10_000), noise(2, 250_000));
    let all = [
        [&[("__name__", "kube_pod_labels")], &many[..]].concat(),
        vec![("__name__", "kube_pod_annotations"), ("annotation_config", &annotation_10k)],
        vec![("__name__", "kube_pod_annotations"), ("annotation_config", &annotation_250k)],
    ];
    let sent = all.iter().map(|labels| series(labels, &[(now, 1.0)])).collect();
    write(&varve, "/api/v1/write", &[TEAM], body(sent));

    let check = |varve: &Varve, step: &str| {
        let post = |path: &str, params: &[(&str, &str)]| -> Value {
            let request = http::client().post(varve.url(path)).form(params);
            let response = http::send(with_headers(request, &[TEAM]));
            assert_eq!(response.status, 200, "{step}, {path}: {:.300}", response.body);
            response.json()["data"].clone()
        };
        let time = (now / 1000 + 1).to_string();
        for labels in &all {
            let matchers: Vec<String> =
                labels.iter().map(|(n, v)| format!("{n}={}", Value::from(*v))).collect();
            let selector = format!("{{{}}}", matchers.join(","));
            let found = post("/api/v1/query", &[("query", &selector), ("time", &time)]);
            let found = &found["result"];
            assert_eq!(found.as_array().map(Vec::len), Some(1), "{step}: {selector:.100}");
            for (name, value) in labels {
                assert!(found[0]["metric"][name] == *value, "{step}: {name}");
            }
        }
        let found = post("/api/v1/series", &[("match[]", "{__name__=~\"kube.+\"}")]);
        assert_eq!(found.as_array().map(Vec::len), Some(3), "{step}");
        let values = get(varve, "/api/v1/label/annotation_config/values", &[TEAM]).json();
        let mut expected = [&annotation_10k, &annotation_250k];
        expected.sort();
        assert!(values["data"] == serde_json::json!(expected), "{step}: values");
    };
    check(&varve, "recent");
    varve.kill();
    varve.start();
    check(&varve, "after a crash");
    assert_eq!(varve.ship().len(), 1);
    check(&varve, "shipped");
    varve.kill();
    varve.start();
    check(&varve, "after shipping and a restart");
}

#[test]
fn path_variants_flags_and_long_help_texts_are_supported() {
    let dir = tempfile::tempdir().expect("create a directory");
    let config = "limits: {inline: {tenants: {brief: {retention: 14d}}}}\n\
        querier: {timeout: 90s, features: [promql-experimental-functions]}\n";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let now = now_ms();

    // A base URL with a trailing slash produces double slashes. The server must handle them without
    // a redirect, which could lose the POST method or the body.
    let client = varve_tests::http::builder().redirect(reqwest::redirect::Policy::none());
    let client = client.build().expect("build a client");
    let paths = ["//api/v1/write", "/prometheus//api/v1/push", "/tenant/team//api/v1/receive/"];
    for (i, path) in paths.into_iter().enumerate() {
        let sent = body(vec![series(&[("__name__", "sent"), ("to", path)], &[(now, i as f64)])]);
        let response = http::send(with_headers(client.post(varve.url(path)).body(sent), &[TEAM]));
        assert_eq!(response.status, 204, "{path}: {}", response.body);
    }
    let count = get(&varve, "//api/v1//query/?query=count(sent)", &[TEAM]).json();
    assert_eq!(count["data"]["result"][0]["value"][1], "3", "{count}");

    // Under each prefix, the probe endpoints respond and the UI has the correct base URL.
    for prefix in ["", "/prometheus", "/tenant/team", "/tenant/team/prometheus"] {
        for path in ["/-/healthy", "/-/ready", "/version"] {
            assert_eq!(get(&varve, &format!("{prefix}{path}"), &[]).status, 200, "{prefix}{path}");
        }
        for slash in ["", "/"] {
            let page_path = format!("{prefix}{slash}");
            let page = get(&varve, &page_path, &[]);
            assert!(page.headers["content-type"].starts_with("text/html"), "{page_path}");
            let base = page.body.split("<base href=\"").nth(1).and_then(|b| b.split('"').next());
            let url = reqwest::Url::parse(&varve.url(&page_path)).expect("parse the URL");
            let url = url.join(base.expect("find the base URL")).expect("resolve the base URL");
            assert_eq!(url.as_str(), varve.url(&format!("{prefix}/")), "{page_path}");
        }
    }

    for (tenant, retention) in [("brief", "2w"), ("team", "100y")] {
        let flags = get(&varve, "/api/v1/status/flags", &[("X-Scope-OrgID", tenant)]).json();
        for (flag, want) in [
            ("storage.tsdb.retention.time", retention),
            ("query.timeout", "1m30s"),
            ("query.lookback-delta", "5m"),
            ("query.max-samples", "50000000"),
            ("enable-feature", "promql-experimental-functions"),
            ("web.enable-remote-write-receiver", "true"),
            ("web.enable-admin-api", "false"),
        ] {
            assert_eq!(flags["data"][flag], want, "{tenant}: {flag}");
        }
    }

    // A help text of any length is accepted and truncated to about 2,000 bytes.
    let help = "é".repeat(5000);
    let metadata = v1::MetricMetadata {
        r#type: 1,
        metric_family_name: "sent".to_owned(),
        help: help.clone(),
        unit: String::new(),
    };
    let sent = v1::WriteRequest { metadata: vec![metadata], ..Default::default() };
    write(&varve, "/api/v1/write", &[TEAM], compress(&sent.encode_to_vec()));
    let stored = get(&varve, "/api/v1/metadata?metric=sent", &[TEAM]).json();
    let stored = stored["data"]["sent"][0]["help"].as_str().unwrap_or_default().to_owned();
    assert!(help.starts_with(&stored) && (2000..=2048).contains(&stored.len()), "{}", stored.len());
}

/// Debian's Prometheus writes with basic auth to URLs with extra slashes. One tenant refuses long
/// label values, and the Prometheus log must show the reason. The path selects the tenant, because
/// this Prometheus version does not send the configured `headers`.
#[test]
fn stock_prometheus_writes_and_logs_refusal_reasons() {
    let dir = tempfile::tempdir().expect("create a directory");
    let config = "limits: {inline: {tenants: {narrow: {max_label_value_length: 10}}}}\n";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let to = |tenant: &str| {
        let url = varve.url(&format!("//tenant/{tenant}//api/v1/write"));
        format!("{url}\n    basic_auth: {{username: grafana, password: secret}}")
    };
    let Some(mut scraper) = Scraper::start(dir.path(), &[to("team"), to("narrow")]) else { return };
    let deadline = Duration::from_secs(60);
    wait_for("samples of both targets are ingested", deadline, || {
        scraper.assert_running();
        let response = get(&varve, "/api/v1/query?query=sum(up)", &[TEAM]).json();
        (response["data"]["result"][0]["value"][1] == "2").then_some(())
    });
    let line = wait_for("Prometheus logs the refusal", deadline, || {
        let log = std::fs::read_to_string(dir.path().join("prometheus.log")).unwrap_or_default();
        log.lines().find(|l| l.contains("permanently refused")).map(str::to_owned)
    });
    for part in ["label_value_too_long", "the limit is 10 (max_label_value_length)", "instance="] {
        assert!(line.contains(part), "expected {part} in: {line}");
    }
}

/// Replays the kinds of requests that `docs/send-data/other-senders.md` describes.
#[test]
fn requests_of_other_senders_get_the_documented_responses() {
    let dir = tempfile::tempdir().expect("create a directory");
    let varve =
        Varve::new(BINARY, "varve", dir.path()).config("ingester: {cut_delay: 100y}").started();

    // vmagent would stop using zstd after a 400. Other senders get the status of the specification.
    let zstd = [("Content-Encoding", "zstd"), ("X-VictoriaMetrics-Remote-Write-Version", "1")];
    for (name, headers, status) in
        [("__name__", &zstd[..], 204), ("job", &zstd[..], 409), ("job", &zstd[..1], 400)]
    {
        let timeseries = vec![series(&[(name, "from_vmagent")], &[(1_700_000_000_000, 1.0)])];
        let plain = v1::WriteRequest { timeseries, ..Default::default() }.encode_to_vec();
        // A frame with one uncompressed block and no content size.
        let block_header = ((plain.len() << 3) | 1).to_le_bytes();
        let frame = [&b"\x28\xb5\x2f\xfd\0\0"[..], &block_header[..3], &plain].concat();
        let request = with_headers(http::client().post(varve.write_url()).body(frame), headers);
        assert_eq!(http::send(request).status, status, "{name} {headers:?}");
    }

    // Vector's default health check, and the recommended one.
    assert_eq!(["/api/v1/write", "/-/ready"].map(|path| get(&varve, path, &[]).status), [405, 200]);

    // Fluent Bit sends unsorted and empty labels, and repeats the last sample of an idle series.
    let bound = "0.10000000000000001";
    let labels = [("__name__", "idle_bucket"), ("empty", ""), ("le", bound)];
    let mut idle = series(&labels, &[(1_700_000_000_000, 7.0)]);
    idle.labels.reverse();
    let send = || write(&varve, "/api/v1/write", &[], body(vec![idle.clone()]));
    send();
    send();
    assert_eq!(varve.ship().len(), 1);
    send();

    // vmalert sends a POST request whose parameters are in the URL.
    let query = |expression: &str| {
        let path = format!("/api/v1/query?query={expression}&step=300s&time=2023-11-14T22:14:00Z");
        http::send(http::client().post(varve.url(&path)))
    };
    let expected = serde_json::json!([{
        "metric": {"__name__": "idle_bucket", "le": bound},
        "values": [[1_700_000_000, "7"]],
    }]);
    assert_eq!(query("idle_bucket[1h]").json()["data"]["result"], expected);
    assert_eq!(query("from_vmagent").json()["data"]["result"][0]["value"][1], "1");
    assert_eq!(query("default_rollup(ALERTS_FOR_STATE[1h])").status, 400);
}

/// Varve closes connections that are older than `server.max_connection_age`, without failing any
/// request. Otherwise, a load balancer could never move a sender to a new process.
#[test]
fn old_connections_are_closed_without_failing_requests() {
    let dir = tempfile::tempdir().expect("create a directory");
    let config = "server: {max_connection_age: 300ms}";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let address = varve.url("").replace("http://", "");
    let (mut kept, mut opened) = (None, 0);
    for _ in 0..40 {
        let mut stream = kept.take().unwrap_or_else(|| {
            opened += 1;
            TcpStream::connect(&address).expect("connect")
        });
        stream.write_all(b"HEAD /-/ready HTTP/1.1\r\nHost: test\r\n\r\n").expect("send a request");
        let lines = BufReader::new(&stream).lines().map(|line| line.expect("read the response"));
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        assert_eq!(head.first().map(String::as_str), Some("HTTP/1.1 200 OK"));
        if !head.iter().any(|line| line.eq_ignore_ascii_case("connection: close")) {
            kept = Some(stream);
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    assert!((3..40).contains(&opened), "40 requests used {opened} connections");
}
