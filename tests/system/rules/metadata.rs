//! Compares the metadata and the reserved labels of rule results with Prometheus.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use varve_runtime::{Clock, SystemClock};
use varve_tests::alertmanager::Receiver;
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::prometheus::Prometheus;
use varve_tests::remote_write::{body, send, series, write_histogram};
use varve_tests::varve::Varve;

use super::setup::{TIMEOUT, config, notified, write_rules};
use crate::BINARY;

/// The rules without their names. Each rule records one series.
const RECORDING_RULES: [&str; 24] = [
    "expr: typed",
    "expr: typed, metadata: {}",
    "expr: typed, metadata: {help: Only help.}",
    "expr: typed, metadata: {type: unknown, unit: seconds}",
    "expr: typed * 2, metadata: {type: stateset, unit: seconds, help: All fields.}",
    "expr: a_total, labels: {__type__: info, __unit__: meters}",
    "expr: a_bucket",
    "expr: (a_info)",
    "expr: 1",
    "expr: 'sort_desc(topk(1, 0 < typed))'",
    "expr: typed > bool 0",
    "expr: typed == a_total",
    "expr: a_total and vector(1)",
    "expr: a_total or a_info",
    "expr: a_total or vector(1)",
    "expr: 'last_over_time(typed[5m])'",
    "expr: sum by (__name__) (a_total)",
    r#"expr: 'label_replace(typed, "a", "b", "", "")'"#,
    r#"expr: 'label_join(typed, "__unit__", "", "__name__")'"#,
    "expr: native",
    "expr: native - native",
    "expr: sum(native) * 2",
    "expr: native, metadata: {type: counter}",
    "expr: native, metadata: {type: gaugehistogram}",
];
const ALERTING_RULES: [&str; 2] = [
    "{alert: Inherited, expr: typed, labels: {unit: '{{ $labels.__unit__ }}'}}",
    "{alert: Explicit, expr: a_total, labels: {__type__: gauge, __unit__: meters}}",
];

fn write_inputs(url: &str) {
    let time = SystemClock.now_ms() - 1000;
    let sample = [(time, 1.0)];
    let typed = [("__name__", "typed"), ("__type__", "summary"), ("__unit__", "bytes")];
    let mut all = vec![series(&typed, &sample)];
    all.extend(
        ["a_total", "a_bucket", "a_info"].map(|name| series(&[("__name__", name)], &sample)),
    );
    assert_eq!(send(url, "anonymous", body(all)).status, 204);
    write_histogram(url, "native", time, [1.0, 2.0], 3.0);
}

fn data(base: &str, route: &str) -> Value {
    http::get(&format!("{base}/api/v1/{route}"), &[]).json()["data"].take()
}

fn label_sets(list: &Value, field: &str) -> BTreeSet<String> {
    list.as_array().into_iter().flatten().map(|item| item[field].to_string()).collect()
}

/// Waits until every rule has a result, and returns the label sets of the results.
fn rule_results(base: &str) -> BTreeSet<String> {
    wait_for("all rules have results", TIMEOUT, || {
        let result = data(base, "query?query={__name__=~'rule_.*|ALERTS.*'}");
        let all = label_sets(&result["result"], "metric");
        (all.len() == RECORDING_RULES.len() + 2 * ALERTING_RULES.len()).then_some(all)
    })
}

/// Prometheus' metadata API lists only scraped metrics. Prometheus therefore sends its results to
/// another tenant, whose metadata is the reference.
fn assert_results_match_prometheus(features: &str) {
    let temporary = tempfile::tempdir().expect("create a temporary directory");
    let (dir, receiver) = (temporary.path(), Receiver::start());
    let named = |(i, rule)| format!("{{record: rule_{i}, {rule}}}");
    let recording: Vec<String> = RECORDING_RULES.iter().enumerate().map(named).collect();
    let rules: Vec<&str> = recording.iter().map(String::as_str).chain(ALERTING_RULES).collect();
    write_rules(dir, "all", &[("g", &rules)]);
    let features = format!("metadata-wal-records,{features}");
    let varve = Varve::new(BINARY, "varve", dir).config(&config(dir, &receiver, "", ""));
    let varve = varve.env("VARVE_ENABLE_FEATURE", &features).started();
    let forwarded = varve.url("/tenant/forwarded");
    let config = json!({
        "global": {"evaluation_interval": "1s"},
        "rule_files": ["all.rules"],
        "remote_write": [{
            "url": format!("{forwarded}/api/v1/write"),
            "protobuf_message": "io.prometheus.write.v2.Request",
            "send_native_histograms": true,
            "queue_config": {"batch_send_deadline": "100ms"},
        }],
    });
    let Some(prometheus) = Prometheus::start("prometheus", dir, &config.to_string(), &features)
    else {
        return;
    };
    write_inputs(&varve.write_url());
    write_inputs(&prometheus.write_url());

    let (ours, theirs) = (varve.url(""), prometheus.url(""));
    assert_eq!(rule_results(&ours), rule_results(&theirs));
    rule_results(&forwarded);
    let (actual, expected) = (data(&ours, "metadata"), data(&forwarded, "metadata"));
    assert_eq!(expected["rule_4"][0]["help"], "All fields.");
    for (i, rule) in RECORDING_RULES.iter().enumerate() {
        let name = format!("rule_{i}");
        assert_eq!(actual[&name], expected[&name], "{rule}");
    }
    let alerts = |base| label_sets(&data(base, "alerts")["alerts"], "labels");
    assert_eq!(alerts(&ours), alerts(&theirs));
    wait_for("both alerts are sent", TIMEOUT, || {
        (notified(&receiver, "firing", "alertname").len() == 2).then_some(())
    });
    assert_eq!(notified(&receiver, "firing", "__type__"), [""]);
    assert_eq!(data(&ours, "features")["rules"], data(&theirs, "features")["rules"]);
}

#[test]
fn configured_metadata_matches_prometheus() {
    assert_results_match_prometheus("");
}

#[test]
fn inferred_metadata_matches_prometheus() {
    assert_results_match_prometheus("auto-recording-metadata");
}

#[test]
fn configured_type_and_unit_labels_match_prometheus() {
    assert_results_match_prometheus("type-and-unit-labels");
}

#[test]
fn inferred_type_and_unit_labels_match_prometheus() {
    assert_results_match_prometheus("auto-recording-metadata,type-and-unit-labels");
}
