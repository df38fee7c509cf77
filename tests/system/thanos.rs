//! Thanos beside Varve, each an endpoint of the other: sidecars of an HA pair, a store
//! gateway over exported blocks, and a querier. And its ruler, which asks and writes to Varve.
//!
//! ```text
//! Varve (eu) ◀──▶ querier of Thanos ──▶ two sidecars (edge), a store gateway (us)
//! ```

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use varve_runtime::{Clock, SystemClock};
use varve_tests::client::Client;
use varve_tests::compare::{same, samples};
use varve_tests::http;
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::parts;
use varve_tests::process::{Process, free_port, wait_for};
use varve_tests::remote_write::{body, send, series};
use varve_tests::thanos::Thanos;
use varve_tests::varve::Varve;

use crate::BINARY;
use crate::federation::{QUERIES, REGIONS, at, region};

/// The last sample, in seconds after the first.
const END: i64 = 1200;

/// Writes the series of a region with some more labels, which take the place of their own.
fn write(url: &str, number: usize, more: &[(&str, &str)]) {
    let all = region(number).into_iter().map(|(labels, samples)| {
        let own = labels.iter().map(|(name, value)| (*name, value.as_str()));
        let labels: BTreeMap<&str, &str> = own.chain(more.iter().copied()).collect();
        series(&labels.into_iter().collect::<Vec<_>>(), &samples)
    });
    let answer = send(url, "anonymous", body(all.collect()));
    assert_eq!(answer.status / 100, 2, "{url}: {}", answer.body);
}

/// One of an HA pair, with its sidecar.
fn prometheus(dir: &Path, replica: &str) -> Option<(Process, Thanos)> {
    let (port, name) = (free_port(), format!("prometheus-{replica}"));
    let config = dir.join(format!("{name}.yml"));
    let labels = format!("global:\n  external_labels: {{region: edge, replica: {replica}}}\n");
    std::fs::write(&config, labels).expect("write configuration");
    let mut command = Command::new(parts::built("prometheus-3")?);
    command.arg(format!("--config.file={}", config.display()));
    command.arg(format!("--storage.tsdb.path={}", dir.join(&name).display()));
    command.arg(format!("--web.listen-address=127.0.0.1:{port}"));
    command.arg("--web.enable-remote-write-receiver");
    let server = Process::start(&name, dir, &mut command);
    let url = format!("http://127.0.0.1:{port}");
    wait_for("prometheus is ready", Duration::from_secs(60), || {
        (http::get(&format!("{url}/-/ready"), &[]).status == 200).then_some(())
    });
    write(&format!("{url}/api/v1/write"), 0, &[]);
    let sidecar = format!("sidecar-{replica}");
    let flags = [format!("--prometheus.url={url}"), format!("--tsdb.path={}", dir.display())];
    let sidecar = Thanos::start(&sidecar, dir, "sidecar", &flags.each_ref().map(String::as_str))?;
    Some((server, sidecar))
}

/// A store gateway over what a Varve has shipped, exported.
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

/// The answers of a server over a range, against those of a judge.
fn check(url: &str, judge: &Oracle, queries: impl IntoIterator<Item = &'static str>) {
    let (start, end) = (at(300), at(END));
    let (mut wrong, mut found) = (Vec::new(), 0);
    for query in queries {
        let range = [("query", query), ("start", &start), ("end", &end), ("step", "40")];
        let ask = |url: &str| http::get(&format!("{url}/api/v1/query_range"), &range);
        let (ours, judged) = (ask(url), ask(judge.url()));
        if (ours.status, judged.status) != (200, 200) {
            let text = format!("{query}: {} against {}", ours.body, judged.body);
            wrong.extend((ours.status != judged.status).then_some(text));
            continue;
        }
        let (ours, judged) = (ours.json()["data"].take(), judged.json()["data"].take());
        found += samples(&judged);
        wrong.extend(same(&ours, &judged).err().map(|e| format!("{query}: {e}")));
    }
    assert!(wrong.is_empty(), "{} answers of {url} differ:\n{}", wrong.len(), wrong.join("\n"));
    assert!(found > 1_000, "{found} samples show little");
}

#[test]
fn thanos_and_varve_are_endpoints_of_each_other() {
    let dir = tempfile::tempdir().expect("make a folder");
    let dir = dir.path();
    let pair = ["a", "b"].map(|replica| prometheus(dir, replica));
    let [Some((_a, a)), Some((_b, b))] = pair else { return };
    let Some(store) = store_gateway(dir) else { return };
    let judge = |name: &str| {
        std::fs::create_dir(dir.join(name)).expect("make a folder");
        Oracle::start(&dir.join(name), &OracleOptions::default())
    };
    let (Some(theirs), Some(ours)) = (judge("thanos-judge"), judge("judge")) else { return };

    let port = free_port();
    let endpoints = [a.address(), b.address(), store.address(), format!("127.0.0.1:{port}")];
    let endpoints = endpoints.map(|address| format!("--endpoint={address}"));
    let mut flags: Vec<&str> = endpoints.iter().map(String::as_str).collect();
    flags.extend(["--query.replica-label=replica", "--no-query.partial-response"]);
    let querier = Thanos::start("querier", dir, "query", &flags).expect("it is installed");
    let other = format!("{{value: thanos, kind: thanos, url: 'http://{}'}}", querier.address());
    let config = format!(
        "federation: {{label: region, value: eu, replica_labels: [replica], clusters: [{other}], \
         store_api: {{listen: '127.0.0.1:{port}'}}}}\n"
    );
    let varve = Varve::new(BINARY, "eu", dir).config(&config).started();
    write(&varve.write_url(), 1, &[]);
    for (number, name) in REGIONS.iter().enumerate() {
        write(&theirs.write_url(), number, &[("region", name)]);
        // What comes by way of Thanos has its label already; what is ours does not come.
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
    check(&varve.url(""), &ours, QUERIES);
    // It refuses a selector of nothing but external labels, and from a counter that was
    // reset it extrapolates further than Prometheus, as it adds up the values before.
    let is_alike =
        |query: &&str| *query != "{region=\"edge\"}" && !query.contains("requests_total");
    check(&querier.url(), &theirs, QUERIES.into_iter().filter(is_alike));

    let list = |url: String, params: &[(&str, &str)]| http::get(&url, params).json()["data"].take();
    let names = list(varve.url("/api/v1/labels"), &[("match[]", "temperature")]);
    let expected = json!(["__name__", "instance", "job", "original_region", "region"]);
    assert_eq!(names, expected, "those that tell replicas apart are none");
    let values = |url: String, label: &str| {
        list(format!("{url}/api/v1/label/{label}/values"), &[("match[]", "up")])
    };
    assert_eq!(values(querier.url(), "region"), json!(REGIONS));
    assert_eq!(values(varve.url(""), "region"), json!(["eu", "thanos"]));
    assert_eq!(values(varve.url(""), "original_region"), json!(["edge", "us"]));
    check_rules(&varve, &querier);
}

/// Thanos' querier shows the rules and alerts of Varve.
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
    let firing = wait_for("it fires", Duration::from_secs(60), || {
        Some(rules("alert")[0].clone()).filter(|rule| rule["state"] == "firing")
    });
    assert_eq!(firing["alerts"][0]["labels"], json!({"alertname": "Always", "region": "eu"}));
    assert_eq!(firing["alerts"][0]["annotations"], json!({"summary": "1"}));
    let recording = rules("record");
    assert_eq!(recording.as_array().map(Vec::len), Some(1), "{recording}");
    assert_eq!([&recording[0]["name"], &recording[0]["health"]], ["one", "ok"]);
}

#[test]
fn a_ruler_of_thanos_keeps_its_results_in_varve() {
    let dir = tempfile::tempdir().expect("make a folder");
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
    let to = json!({"remote_write": [{"url": varve.write_url()}]});
    // One after the other, with folders of their own, as pods without a volume have them.
    let mut since = Value::Null;
    for name in ["first", "second"] {
        let flags = [
            format!("--data-dir={}", dir.join(name).display()),
            format!("--rule-file={}", dir.join("rules.yml").display()),
            format!("--query={}", varve.url("")),
            format!("--remote-write.config={to}"),
            format!("--label=replica=\"{name}\""),
        ];
        let mut flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        flags.extend(["--restore-ignored-label=replica", "--for-grace-period=0s"]);
        let Some(_ruler) = Thanos::start(name, dir, "rule", &flags) else { return };
        let value = |selector: &str| {
            let query = selector.replace('}', &format!(",replica=\"{name}\"}}"));
            // It sends what it has every 15 s.
            wait_for(&query, Duration::from_secs(90), || {
                let answer = http::get(&varve.url("/api/v1/query"), &[("query", &query)]).json();
                answer["data"]["result"][0]["value"].get(1).cloned()
            })
        };
        assert_eq!(value("job:up:sum{job=\"node\"}"), "1");
        let alert = "{alertname=\"Down\",instance=\"b\",severity=\"page\"}";
        assert_eq!(value(&format!("ALERTS{}", alert.replace('}', ",alertstate=\"firing\"}"))), "1");
        let begun = value(&format!("ALERTS_FOR_STATE{alert}"));
        assert!(since.is_null() || since == begun, "{since} became {begun}");
        since = begun;
    }
}
