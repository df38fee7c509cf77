//! Tests interoperability with Thanos.
//!
//! In the first test, Varve and a Thanos querier query each other. The querier also reads from the
//! sidecars of an HA pair, and from a store gateway that serves blocks exported from Varve:
//!
//! ```text
//! Varve (eu) ◀──▶ Thanos querier ──▶ two sidecars (edge), a store gateway (us)
//! ```
//!
//! The second test runs a Thanos ruler that queries Varve and writes its results to Varve.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use varve_runtime::{Clock, SystemClock};
use varve_tests::client::Client;
use varve_tests::compare::{compare_data, count_samples};
use varve_tests::http;
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::process::{free_port, wait_for};
use varve_tests::prometheus::Prometheus;
use varve_tests::remote_write::{body, send, series};
use varve_tests::thanos::Thanos;
use varve_tests::varve::Varve;

use crate::BINARY;
use crate::federation::{QUERIES, REGIONS, region, time_param};

/// Time of the last sample, in seconds after the first.
const END: i64 = 1200;

/// Writes the series of a region with `extra` labels, which override labels of the same name.
fn write(url: &str, number: usize, extra: &[(&str, &str)]) {
    let all = region(number).into_iter().map(|(labels, samples)| {
        let own = labels.iter().map(|(name, value)| (*name, value.as_str()));
        let labels: BTreeMap<&str, &str> = own.chain(extra.iter().copied()).collect();
        series(&labels.into_iter().collect::<Vec<_>>(), &samples)
    });
    let response = send(url, "anonymous", body(all.collect()));
    assert_eq!(response.status / 100, 2, "{url}: {}", response.body);
}

/// Starts one Prometheus server of an HA pair and its sidecar.
fn prometheus(dir: &Path, replica: &str) -> Option<(Prometheus, Thanos)> {
    let config = format!("global:\n  external_labels: {{region: edge, replica: {replica}}}\n");
    let server = Prometheus::start(&format!("prometheus-{replica}"), dir, &config, "")?;
    write(&server.write_url(), 0, &[]);
    let url = server.url("");
    let sidecar = format!("sidecar-{replica}");
    let flags = [format!("--prometheus.url={url}"), format!("--tsdb.path={}", dir.display())];
    let sidecar = Thanos::start(&sidecar, dir, "sidecar", &flags.each_ref().map(String::as_str))?;
    Some((server, sidecar))
}

/// Starts a Thanos store gateway over blocks that are exported from Varve.
fn store_gateway(dir: &Path) -> Option<Thanos> {
    let varve = Varve::new(BINARY, "us", dir)
        .bucket(&format!("file://{}", dir.join("us-bucket").display()));
    let varve = varve.started();
    write(&varve.write_url(), 2, &[]);
    varve.ship();
    let exported = dir.join("exported");
    let mut command = Command::new(BINARY);
    command.args(["tools", "export"]).arg(&exported).arg("--bucket-url");
    command.arg(format!("file://{}", dir.join("us-bucket").display()));
    command.args(["--external-label", "region=us", "--data-dir"]).arg(dir.join("tools"));
    let output = command.output().expect("run the export");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let bucket = format!("{{type: FILESYSTEM, config: {{directory: '{}'}}}}", exported.display());
    let (cache, bucket) = (dir.join("store"), format!("--objstore.config={bucket}"));
    Thanos::start("store", dir, "store", &[&format!("--data-dir={}", cache.display()), &bucket])
}

/// Asserts that range queries return the same results from `url` and from the oracle.
fn assert_results_match(
    url: &str,
    oracle: &Oracle,
    queries: impl IntoIterator<Item = &'static str>,
) {
    let (start, end) = (time_param(300), time_param(END));
    let (mut mismatches, mut found) = (Vec::new(), 0);
    for query in queries {
        let range = [("query", query), ("start", &start), ("end", &end), ("step", "40")];
        let query_range = |url: &str| http::get(&format!("{url}/api/v1/query_range"), &range);
        let (ours, expected) = (query_range(url), query_range(oracle.url()));
        if (ours.status, expected.status) != (200, 200) {
            let text = format!("{query}: got {}, expected {}", ours.body, expected.body);
            mismatches.extend((ours.status != expected.status).then_some(text));
            continue;
        }
        let (ours, expected) = (ours.json()["data"].take(), expected.json()["data"].take());
        found += count_samples(&expected);
        mismatches.extend(compare_data(&ours, &expected).err().map(|e| format!("{query}: {e}")));
    }
    assert!(
        mismatches.is_empty(),
        "{} results from {url} differ:\n{}",
        mismatches.len(),
        mismatches.join("\n")
    );
    assert!(found > 1_000, "only {found} samples were compared");
}

#[test]
fn thanos_and_varve_query_each_other() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let dir = dir.path();
    let pair = ["a", "b"].map(|replica| prometheus(dir, replica));
    let [Some((_a, a)), Some((_b, b))] = pair else { return };
    let Some(store) = store_gateway(dir) else { return };
    let start_oracle = |name: &str| {
        std::fs::create_dir(dir.join(name)).expect("create a directory");
        Oracle::start(&dir.join(name), &OracleOptions::default())
    };
    let (Some(theirs), Some(ours)) = (start_oracle("thanos-oracle"), start_oracle("oracle")) else {
        return;
    };

    let port = free_port();
    let endpoints = [a.address(), b.address(), store.address(), format!("127.0.0.1:{port}")];
    let endpoints = endpoints.map(|address| format!("--endpoint={address}"));
    let mut flags: Vec<&str> = endpoints.iter().map(String::as_str).collect();
    flags.extend(["--query.replica-label=replica", "--no-query.partial-response"]);
    let querier = Thanos::start("querier", dir, "query", &flags).expect("Thanos is installed");
    let other =
        format!("{{label_value: thanos, kind: thanos, url: 'http://{}'}}", querier.address());
    let config = format!(
        "federation: {{label: region, label_value: eu, replica_labels: [replica], clusters: [{other}], \
         store_api: {{listen: '127.0.0.1:{port}'}}}}\n"
    );
    let varve = Varve::new(BINARY, "eu", dir).config(&config).started();
    write(&varve.write_url(), 1, &[]);
    for (number, name) in REGIONS.iter().enumerate() {
        write(&theirs.write_url(), number, &[("region", name)]);
        // Series from Thanos already have a `region` label, which Varve renames to
        // `original_region`. Varve must not receive its own series a second time through Thanos.
        let labels = [("region", "thanos"), ("original_region", name)];
        let labels = if number == 1 { &[("region", "eu")][..] } else { &labels };
        write(&ours.write_url(), number, labels);
    }
    wait_for("the querier has found all endpoints", Duration::from_secs(60), || {
        let stores = http::get(&format!("{}/api/v1/stores", querier.url()), &[]).json();
        let stores = stores["data"].as_object()?.values().filter_map(Value::as_array);
        let all: Vec<&Value> = stores.flatten().collect();
        (all.len() == 4 && all.iter().all(|one| one["lastError"].is_null())).then_some(())
    });
    assert_results_match(&varve.url(""), &ours, QUERIES);
    // Skip the queries that Thanos handles differently from Prometheus. Thanos rejects selectors
    // that match only on external labels. After a counter reset, it also extrapolates further,
    // because it adds the values from before the reset.
    let is_comparable =
        |query: &&str| *query != "{region=\"edge\"}" && !query.contains("requests_total");
    assert_results_match(&querier.url(), &theirs, QUERIES.into_iter().filter(is_comparable));

    let list = |url: String, params: &[(&str, &str)]| http::get(&url, params).json()["data"].take();
    let names = list(varve.url("/api/v1/labels"), &[("match[]", "temperature")]);
    let expected = json!(["__name__", "instance", "job", "original_region", "region"]);
    assert_eq!(names, expected, "replica labels must be removed");
    let values = |url: String, label: &str| {
        list(format!("{url}/api/v1/label/{label}/values"), &[("match[]", "up")])
    };
    assert_eq!(values(querier.url(), "region"), json!(REGIONS));
    assert_eq!(values(varve.url(""), "region"), json!(["eu", "thanos"]));
    assert_eq!(values(varve.url(""), "original_region"), json!(["edge", "us"]));
    check_rules(&varve, &querier);
}

/// Asserts that the Thanos querier lists Varve's rules and alerts.
fn check_rules(varve: &Varve, querier: &Thanos) {
    let group = json!({"name": "g", "interval": "1s", "rules": [
        {"record": "one", "expr": "vector(1)"},
        {"alert": "Always", "expr": "vector(1)", "annotations": {"summary": "{{ $value }}"}},
    ]});
    let url = varve.url("/prometheus/config/v1/rules/shown");
    let client = Client::new("anonymous", Duration::from_secs(20));
    assert_eq!(client.write(&url, "application/yaml", group.to_string()).status, 202);
    let rules = |kind: &str| {
        let params = [("type", kind), ("rule_group[]", "g")];
        let found = http::get(&format!("{}/api/v1/rules", querier.url()), &params);
        assert_eq!(found.status, 200, "{}", found.body);
        found.json()["data"]["groups"][0]["rules"].clone()
    };
    let firing = wait_for("the alert fires", Duration::from_secs(60), || {
        Some(rules("alert")[0].clone()).filter(|rule| rule["state"] == "firing")
    });
    assert_eq!(firing["alerts"][0]["labels"], json!({"alertname": "Always", "region": "eu"}));
    assert_eq!(firing["alerts"][0]["annotations"], json!({"summary": "1"}));
    let recording = rules("record");
    assert_eq!(recording.as_array().map(Vec::len), Some(1), "{recording}");
    assert_eq!([&recording[0]["name"], &recording[0]["health"]], ["one", "ok"]);
}

#[test]
fn thanos_ruler_stores_results_and_alert_state_in_varve() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let dir = dir.path();
    let varve = Varve::new(BINARY, "varve", dir).started();
    let now = SystemClock.now_ms();
    let up = |instance, value| {
        series(&[("__name__", "up"), ("instance", instance), ("job", "node")], &[(now, value)])
    };
    let written = send(&varve.write_url(), "anonymous", body(vec![up("a", 1.0), up("b", 0.0)]));
    assert_eq!(written.status / 100, 2, "{}", written.body);
    let rules = json!({"groups": [{"name": "g", "interval": "1s", "rules": [
        {"record": "job:up:sum", "expr": "sum by (job) (up)"},
        {"alert": "Down", "expr": "up == 0", "for": "2s", "labels": {"severity": "page"}},
    ]}]});
    std::fs::write(dir.join("rules.yml"), rules.to_string()).expect("write rules");
    let remote_write = json!({"remote_write": [{"url": varve.write_url()}]});
    // Run two rulers in sequence with separate data directories, like pods without a persistent
    // volume.
    let mut since = Value::Null;
    for name in ["first", "second"] {
        let flags = [
            format!("--data-dir={}", dir.join(name).display()),
            format!("--rule-file={}", dir.join("rules.yml").display()),
            format!("--query={}", varve.url("")),
            format!("--remote-write.config={remote_write}"),
            format!("--label=replica=\"{name}\""),
        ];
        let mut flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        flags.extend(["--restore-ignored-label=replica", "--for-grace-period=0s"]);
        let Some(_ruler) = Thanos::start(name, dir, "rule", &flags) else { return };
        let value = |selector: &str| {
            let query = selector.replace('}', &format!(",replica=\"{name}\"}}"));
            // The ruler sends its samples every 15 s.
            wait_for(&query, Duration::from_secs(90), || {
                let response = http::get(&varve.url("/api/v1/query"), &[("query", &query)]).json();
                response["data"]["result"][0]["value"].get(1).cloned()
            })
        };
        assert_eq!(value("job:up:sum{job=\"node\"}"), "1");
        let alert = "{alertname=\"Down\",instance=\"b\",severity=\"page\"}";
        assert_eq!(value(&format!("ALERTS{}", alert.replace('}', ",alertstate=\"firing\"}"))), "1");
        let active_at = value(&format!("ALERTS_FOR_STATE{alert}"));
        assert!(
            since.is_null() || since == active_at,
            "the alert's start time changed from {since} to {active_at}"
        );
        since = active_at;
    }
}

#[test]
fn distributed_thanos_querier_reads_varve_only_through_another_querier() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let (dir, address) = (dir.path(), format!("127.0.0.1:{}", free_port()));
    let config = format!(
        "federation: {{label: region, label_value: eu, store_api: {{listen: '{address}'}}}}"
    );
    let varve = Varve::new(BINARY, "eu", dir).config(&config).started();
    write(&varve.write_url(), 1, &[]);
    let start = |name: &str, mode: &str, endpoint: &str| {
        let flags = [
            &*format!("--query.mode={mode}"),
            "--query.promql-engine=thanos",
            &format!("--endpoint={endpoint}"),
        ];
        let querier = Thanos::start(name, dir, "query", &flags)?;
        wait_for("the querier has found its endpoint", Duration::from_secs(60), || {
            http::get(&format!("{}/api/v1/stores", querier.url()), &[])
                .body
                .contains("region")
                .then_some(())
        });
        Some(querier)
    };
    let Some(leaf) = start("leaf", "local", &address) else { return };
    for (name, endpoint, series) in [("direct", address, 0), ("root", leaf.address(), 1)] {
        let querier = start(name, "distributed", &endpoint).expect("Thanos is installed");
        let params = [("query", "count(up)"), ("time", &time_param(END))];
        let response = http::get(&format!("{}/api/v1/query", querier.url()), &params).json();
        let result =
            (response["data"]["result"].as_array().map(Vec::len), response.get("warnings"));
        assert_eq!(result, (Some(series), None), "{name}: {response}");
    }
}
