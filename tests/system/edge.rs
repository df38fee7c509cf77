//! What users meet first: a proxy that asks for a login, a base URL with a
//! slash at its end, labels of Kubernetes objects as long as they come, a
//! browser at `/`, a linter that reads the flags, and Debian's Prometheus that
//! sends through all of it.

use std::time::Duration;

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

/// What a proxy passes on that has asked for a login: "grafana:secret".
const LOGIN: (&str, &str) = ("Authorization", "Basic Z3JhZmFuYTpzZWNyZXQ=");
const TEAM: (&str, &str) = ("X-Scope-OrgID", "team");

fn now_ms() -> i64 {
    SystemClock.now_ms()
}

fn with(mut request: reqwest::RequestBuilder, headers: &[(&str, &str)]) -> reqwest::RequestBuilder {
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request
}

fn get(varve: &Varve, path: &str, headers: &[(&str, &str)]) -> Response {
    http::send(with(http::client().get(varve.url(path)), headers))
}

fn write(varve: &Varve, path: &str, headers: &[(&str, &str)], body: Vec<u8>) {
    let answer = http::send(with(http::client().post(varve.url(path)).body(body), headers));
    assert_eq!((answer.status, answer.body.as_str()), (204, ""), "{path} {headers:?}");
}

/// Every route that reads data sees the tenant that the header names, whoever
/// has logged in; without the header a login makes no difference.
#[test]
fn a_login_does_not_change_the_tenant() {
    let dir = tempfile::tempdir().expect("make a folder");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    let now = now_ms();
    let one = |name: &str| body(vec![series(&[("__name__", name)], &[(now, 1.0)])]);
    write(&varve, "/api/v1/write", &[TEAM, LOGIN], one("of_team"));
    for odd in [LOGIN.1, "Bearer abc", "Basic %%%", "Digest username=\"x\""] {
        write(&varve, "/api/v1/write", &[("Authorization", odd)], one("of_nobody"));
    }
    for (headers, own, other) in [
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
            let answer = get(&varve, &path, headers);
            let fits = answer.body.contains(own) && !answer.body.contains(other);
            assert!(answer.status == 200 && fits, "{path} {headers:?}: {}", answer.body);
        }
        let ask = request(&[STREAMED], vec![matcher("__name__", "of_.+")], (now - 1, now));
        let ask = http::client().post(varve.url("/api/v1/read")).body(ask);
        let read = format!("{:?}", decode(&exchange(with(ask, headers))).keys());
        assert!(read.contains(own) && !read.contains(other), "{headers:?}: {read}");
    }
}

/// A pod of a hundred labels, an annotation of 10 kB, and one as long as all
/// annotations of an object may be together.
#[test]
fn labels_are_as_long_as_kubernetes_has_them() {
    let dir = tempfile::tempdir().expect("make a folder");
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
    let (ten, most) = (noise(1, 10_000), noise(2, 250_000));
    let all = [
        [&[("__name__", "kube_pod_labels")], &many[..]].concat(),
        vec![("__name__", "kube_pod_annotations"), ("annotation_config", &ten)],
        vec![("__name__", "kube_pod_annotations"), ("annotation_config", &most)],
    ];
    let sent = all.iter().map(|labels| series(labels, &[(now, 1.0)])).collect();
    write(&varve, "/api/v1/write", &[TEAM], body(sent));

    let check = |varve: &Varve, step: &str| {
        let ask = |path: &str, params: &[(&str, &str)]| -> Value {
            let request = http::client().post(varve.url(path)).form(params);
            let answer = http::send(with(request, &[TEAM]));
            assert_eq!(answer.status, 200, "{step}, {path}: {:.300}", answer.body);
            answer.json()["data"].clone()
        };
        let time = (now / 1000 + 1).to_string();
        for labels in &all {
            let matchers: Vec<String> =
                labels.iter().map(|(n, v)| format!("{n}={}", Value::from(*v))).collect();
            let selector = format!("{{{}}}", matchers.join(","));
            let found = ask("/api/v1/query", &[("query", &selector), ("time", &time)]);
            let found = &found["result"];
            assert_eq!(found.as_array().map(Vec::len), Some(1), "{step}: {selector:.100}");
            for (name, value) in labels {
                assert!(found[0]["metric"][name] == *value, "{step}: {name}");
            }
        }
        let found = ask("/api/v1/series", &[("match[]", "{__name__=~\"kube.+\"}")]);
        assert_eq!(found.as_array().map(Vec::len), Some(3), "{step}");
        let values = get(varve, "/api/v1/label/annotation_config/values", &[TEAM]).json();
        let mut expected = [&ten, &most];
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
    check(&varve, "shipped and read anew");
}

#[test]
fn clients_find_the_server_and_what_is_in_force() {
    let dir = tempfile::tempdir().expect("make a folder");
    let config = "limits: {inline: {tenants: {brief: {retention: 14d}}}}\n\
        querier: {timeout: 90s, features: [promql-experimental-functions]}\n";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let now = now_ms();

    // A base URL with a slash at its end: neither a POST nor its body gets lost.
    let client = varve_tests::http::builder().redirect(reqwest::redirect::Policy::none());
    let client = client.build().expect("build a client");
    let paths = ["//api/v1/write", "/prometheus//api/v1/push", "/tenant/team//api/v1/receive/"];
    for (i, path) in paths.into_iter().enumerate() {
        let sent = body(vec![series(&[("__name__", "sent"), ("to", path)], &[(now, i as f64)])]);
        let answer = http::send(with(client.post(varve.url(path)).body(sent), &[TEAM]));
        assert_eq!(answer.status, 204, "{path}: {}", answer.body);
    }
    let count = get(&varve, "//api/v1//query/?query=count(sent)", &[TEAM]).json();
    assert_eq!(count["data"]["result"][0]["value"][1], "3", "{count}");

    // Below each prefix stand pages that find their files, and what probes ask.
    for prefix in ["", "/prometheus", "/tenant/team", "/tenant/team/prometheus"] {
        for path in ["/-/healthy", "/-/ready", "/version", "/metrics"] {
            assert_eq!(get(&varve, &format!("{prefix}{path}"), &[]).status, 200, "{prefix}{path}");
        }
        for slash in ["", "/"] {
            let asked = format!("{prefix}{slash}");
            let page = get(&varve, &asked, &[]);
            assert!(page.headers["content-type"].starts_with("text/html"), "{asked}");
            let base = page.body.split("<base href=\"").nth(1).and_then(|b| b.split('"').next());
            let url = reqwest::Url::parse(&varve.url(&asked)).expect("a URL");
            let url = url.join(base.expect("a folder")).expect("a URL");
            assert_eq!(url.as_str(), varve.url(&format!("{prefix}/")), "{asked}");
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

    // A help text of any length; its first 2,000 bytes or so are kept.
    let help = "é".repeat(5000);
    let metadata = v1::MetricMetadata {
        r#type: 1,
        metric_family_name: "sent".to_owned(),
        help: help.clone(),
        unit: String::new(),
    };
    let sent = v1::WriteRequest { metadata: vec![metadata], ..Default::default() };
    write(&varve, "/api/v1/write", &[TEAM], compress(&prost::Message::encode_to_vec(&sent)));
    let told = get(&varve, "/api/v1/metadata?metric=sent", &[TEAM]).json();
    let told = told["data"]["sent"][0]["help"].as_str().unwrap_or_default().to_owned();
    assert!(help.starts_with(&told) && (2000..=2048).contains(&told.len()), "{}", told.len());
}

/// Debian's Prometheus with a login and slashes too many; and to a tenant that
/// takes no long values, which its log must explain. It names the tenant by the
/// path, because it keeps `headers` to itself.
#[test]
fn a_stock_prometheus_sends_through_it_and_logs_why_it_may_not() {
    let dir = tempfile::tempdir().expect("make a folder");
    let config = "limits: {inline: {tenants: {narrow: {max_label_value_length: 10}}}}\n";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let to = |tenant: &str| {
        let url = varve.url(&format!("//tenant/{tenant}//api/v1/write"));
        format!("{url}\n    basic_auth: {{username: grafana, password: secret}}")
    };
    let Some(mut scraper) = Scraper::start(dir.path(), &[to("team"), to("narrow")]) else { return };
    let deadline = Duration::from_secs(60);
    wait_for("samples of both targets", deadline, || {
        scraper.must_run();
        let answer = get(&varve, "/api/v1/query?query=sum(up)", &[TEAM]).json();
        (answer["data"]["result"][0]["value"][1] == "2").then_some(())
    });
    let line = wait_for("a refusal in the log", deadline, || {
        let log = std::fs::read_to_string(dir.path().join("prometheus.log")).unwrap_or_default();
        log.lines().find(|l| l.contains("refused for good")).map(str::to_owned)
    });
    for part in ["label_value_too_long", "the limit is 10 (max_label_value_length)", "instance="] {
        assert!(line.contains(part), "no {part}: {line}");
    }
}

/// Else a load balancer could never give a sender to a new process.
#[test]
fn old_connections_are_closed_and_no_request_fails() {
    let dir = tempfile::tempdir().expect("make a folder");
    let config = "server: {max_connection_age: 300ms}";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    // curl keeps its connection while it may, and tells how many it has made for each request.
    let mut curl = std::process::Command::new("curl");
    curl.args([
        "--silent",
        "--rate",
        "20/s",
        "--write-out",
        "%{stderr}%{http_code}:%{num_connects} ",
    ]);
    let output = curl.arg(varve.url("/-/ready?n=[1-40]")).output().expect("run curl");
    let told = String::from_utf8_lossy(&output.stderr);
    let [kept, made] = ["200:0", "200:1"].map(|outcome| told.matches(outcome).count());
    assert!(kept + made == 40 && kept > 0 && made > 2, "{told}");
}
