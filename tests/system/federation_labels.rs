//! Tests the labels that federation does not read from storage as usual: the external labels of a
//! Prometheus server, and the federation label of rule results. The oracle stores each series with
//! the labels that a user should see.

use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use varve_testkit::dependency;
use varve_tests::compare::{count_samples, query_and_compare};
use varve_tests::http;
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::process::{Process, free_port, wait_for};
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

/// The timestamp of all samples, in seconds.
const TIME: i64 = 1_700_000_000;

/// Writes one sample for each line, such as `up job=node 1`.
fn write(url: &str, lines: &[&str]) {
    let one = |line: &&str| {
        let words: Vec<&str> = line.split(' ').collect();
        let mut labels: Vec<_> = words.iter().filter_map(|word| word.split_once('=')).collect();
        labels.push(("__name__", words[0]));
        labels.sort_unstable();
        let value = words[words.len() - 1].parse().expect("parse the value");
        series(&labels, &[(TIME * 1000, value)])
    };
    let response = send(url, "anonymous", body(lines.iter().map(one).collect()));
    assert_eq!(response.status / 100, 2, "{url}: {}", response.body);
}

/// Starts a Varve cluster with the label `region="eu"` that federates one other cluster.
fn start_federation(dir: &Path, cluster: &str) -> Varve {
    let config = format!("federation: {{label: region, label_value: eu, clusters: [{cluster}]}}\n");
    Varve::new(BINARY, "eu", dir).config(&config).started()
}

/// Asserts that queries, series lists, label names and the values of `labels` equal the oracle's.
fn assert_matches_oracle(varve: &Varve, oracle: &Oracle, selectors: &[&str], labels: &[&str]) {
    let (url, time, mut samples) = (varve.url(""), TIME.to_string(), 0);
    let mut paths: Vec<_> = labels.iter().map(|name| format!("label/{name}/values")).collect();
    paths.extend(["labels", "series"].map(str::to_owned));
    let compare_list = |path: &str, selector: Option<&str>| {
        let mut params = vec![("start", time.as_str()), ("end", time.as_str())];
        params.extend(selector.map(|selector| ("match[]", selector)));
        let [ours, theirs] = [url.as_str(), oracle.url()].map(|server| {
            let response = http::get(&format!("{server}/api/v1/{path}"), &params);
            assert_eq!(response.status, 200, "{path} {selector:?}: {}", response.body);
            let items = response.json()["data"].as_array().cloned().unwrap_or_default();
            let mut items: Vec<String> = items.iter().map(Value::to_string).collect();
            items.sort();
            items
        });
        assert_eq!(ours, theirs, "{path} {selector:?}");
    };
    paths.iter().filter(|path| *path != "series").for_each(|path| compare_list(path, None));
    for selector in selectors {
        paths.iter().for_each(|path| compare_list(path, Some(selector)));
        for query in [(*selector).to_owned(), format!("sum by (region) ({selector})")] {
            let params = [("query", query.as_str()), ("time", time.as_str())];
            let data = query_and_compare(&url, oracle.url(), "/api/v1/query", &params);
            samples += count_samples(&data.unwrap_or_else(|e| panic!("{query}: {e}")));
        }
    }
    assert!(samples > selectors.len(), "only {samples} samples were compared");
}

#[test]
fn external_labels_of_prometheus_behave_like_stored_labels() {
    let dir = tempfile::tempdir().expect("create a directory");
    let Some(oracle) = Oracle::start(dir.path(), &OracleOptions::default()) else { return };
    let Some(prometheus) = dependency::PROMETHEUS_2.require() else { return };
    let (config, address) = (dir.path().join("edge.yml"), format!("127.0.0.1:{}", free_port()));
    let labels = "global: {external_labels: {site: berlin, rack: '007', prometheus_replica: a}}";
    std::fs::write(&config, labels).expect("write the configuration");
    let mut command = prometheus.command();
    command
        .arg(format!("--config.file={}", config.display()))
        .arg(format!("--storage.tsdb.path={}", dir.path().join("edge").display()))
        .args(["--web.enable-remote-write-receiver", "--web.listen-address", &address]);
    let edge = Process::start("edge", dir.path(), &mut command);
    wait_for("Prometheus is ready", Duration::from_secs(60), || {
        edge.output().contains("ready to receive web requests").then_some(())
    });
    let cluster = format!("{{label_value: edge, kind: prometheus, url: 'http://{address}'}}");
    let varve = start_federation(dir.path(), &cluster);

    let stored = ["up job=a 1", "up job=b site=paris 2", "up job=c site=berlin 3", "load rack=9 4"];
    write(&format!("http://{address}/api/v1/write"), &stored);
    let expected = [
        "up job=a rack=007 region=edge site=berlin 1",
        "up job=b rack=007 region=edge site=paris 2",
        "up job=c rack=007 region=edge site=berlin 3",
        "load rack=9 region=edge site=berlin 4",
    ];
    write(&oracle.write_url(), &expected);
    let selectors = [
        "up",
        r#"{site="berlin"}"#,
        r#"{site="paris"}"#,
        r#"{site=~"berlin|paris"}"#,
        r#"{site!="", rack=~"0.*"}"#,
        r#"{site=~".+", site!="paris", rack!="007"}"#,
        r#"up{site!="berlin"}"#,
        r#"up{site!~"p.*"}"#,
        r#"up{site=~"|paris"}"#,
        r#"up{site=""}"#,
    ];
    assert_matches_oracle(&varve, &oracle, &selectors, &["site", "rack", "job", "region"]);
}

#[test]
fn rule_results_keep_their_value_of_the_federation_label() {
    let dir = tempfile::tempdir().expect("create a directory");
    let Some(oracle) = Oracle::start(dir.path(), &OracleOptions::default()) else { return };
    let us = Varve::new(BINARY, "us", dir.path()).started();
    let eu = start_federation(dir.path(), &format!("{{label_value: us, url: '{}'}}", us.url("")));
    // Both clusters record `both:errors` for the cluster `us`.
    write(&us.write_url(), &["errors job=a 7", "both:errors 7"]);
    let results = [
        "region:errors job=b region=eu 1",
        "region:errors job=c region=us 7",
        "all:errors region=global 8",
        "errors_by_region region=us 7",
        "both:errors region=us 7",
        "ALERTS alertname=Errors region=global 1",
    ];
    write(&eu.write_url(), &results);
    write(&eu.write_url(), &["errors job=d 1", "errors job=e region=west 2"]);
    write(&oracle.write_url(), &results);
    let scraped = [
        "errors job=a region=us 7",
        "errors job=d region=eu 1",
        "errors job=e original_region=west region=eu 2",
    ];
    write(&oracle.write_url(), &scraped);
    let selectors = [
        "region:errors",
        r#"region:errors{region="us"}"#,
        r#"region:errors{region!="us"}"#,
        r#"region:errors{original_region="us"}"#,
        "both:errors",
        "errors",
        r#"errors{region="us"}"#,
        r#"errors_by_region{region="us"}"#,
        r#"{region="global"}"#,
        r#"{region="eu"}"#,
        r#"{region="us"}"#,
        r#"{original_region="west"}"#,
    ];
    let labels = ["region", "original_region", "job", "__name__"];
    assert_matches_oracle(&eu, &oracle, &selectors, &labels);
}
