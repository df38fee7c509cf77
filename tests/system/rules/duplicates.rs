//! Tests the report about metrics that both a sender and a rule record.

use std::time::{Duration, Instant};

use varve_model::stale_nan;
use varve_runtime::{Clock, SystemClock};
use varve_tests::alertmanager::Receiver;
use varve_tests::client::Client;
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::{Varve, status};

use super::setup::{TIMEOUT, config, value, write, write_rules};
use crate::BINARY;

const BY_CLUSTER: &str = "expr: 'sum by (cluster) (up)'";
const EU: &str = "cluster=eu prometheus=k8s prometheus_replica=a";
const US: &str = "cluster=us prometheus=k8s";

/// Sends one sample for each metric name and list of labels.
fn send_all(varve: &Varve, tenant: &str, metrics: &[(&str, &str)], sample: (i64, f64)) {
    let all = metrics.iter().map(|(name, labels)| {
        let labels = labels.split(' ').filter_map(|label| label.split_once('='));
        series(&labels.chain([("__name__", *name)]).collect::<Vec<_>>(), &[sample])
    });
    let response = send(&varve.write_url(), tenant, body(all.collect()));
    assert!(matches!(response.status, 204 | 503), "{}", response.body);
}

fn upload(varve: &Varve, tenant: &str, fields: &str, rules: &[String]) {
    let group = format!("{{{fields}, rules: [{}]}}", rules.join(","));
    let url = varve.url("/config/v1/rules/ns");
    let response = Client::new(tenant, TIMEOUT).write(&url, "application/yaml", group);
    assert_eq!(response.status, 202, "{}", response.body);
}

fn rule(name: &str, fields: &str) -> String {
    format!("{{record: {name}, {fields}}}")
}

/// Returns the reported metrics as `tenant/metric`, sorted.
fn reported(varve: &Varve) -> Option<Vec<String>> {
    let problems = status(varve)?.problems;
    let all = problems.iter().flat_map(|problem| problem.members.iter().chain([problem]));
    let names = all.filter_map(|problem| {
        let subject = problem.summary.strip_suffix(" is recorded by both a sender and a rule")?;
        let (metric, tenant) = subject.strip_prefix("metric \"")?.split_once("\" of tenant ")?;
        Some(format!("{tenant}/{metric}"))
    });
    let mut names: Vec<String> = names.collect();
    names.sort();
    Some(names)
}

#[test]
fn metric_of_a_sender_and_a_rule_is_reported_until_one_of_them_stops() {
    report_and_clear(1);
}

#[test]
#[ignore = "long tier"]
fn several_rulers_report_each_metric_once() {
    report_and_clear(3);
}

fn report_and_clear(rulers: usize) {
    let (temporary, receiver) =
        (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let dir = temporary.path();
    let each = ["{record: each, expr: sum(up)}", "{record: global, expr: sum(up)}"];
    write_rules(dir, "each", &[("g", &each)]);
    let config = config(dir, &receiver, "for_each: cluster", "")
        + "limits: {inline: {tenants: {a: {write_relabel_configs: [{target_label: env, replacement: prod}]}}}}";
    let bucket = format!("file://{}/bucket", dir.display());
    let start =
        |i| Varve::new(BINARY, &format!("n{i}"), dir).bucket(&bucket).config(&config).started();
    let nodes: Vec<Varve> = (0..rulers).map(start).collect();
    let varve = &nodes[0];

    let rules = |edited: &str| {
        [
            rule("plain", BY_CLUSTER),
            rule("same_labels", BY_CLUSTER),
            rule("history", BY_CLUSTER),
            rule("edited", edited),
            rule("shared", BY_CLUSTER),
            rule("shared", &format!("{BY_CLUSTER}, labels: {{verb: read}}")),
            rule("other_cluster", r#"expr: 'sum by (cluster) (up{cluster="eu"})'"#),
            rule("unselected", r#"expr: 'sum(up{cluster="eu"})'"#),
        ]
    };
    upload(varve, "anonymous", "name: main, interval: 1100ms", &rules("expr: up"));
    upload(varve, "anonymous", "name: second", &[rule("shared", "expr: up")]);
    let aligned = "name: g, align_evaluation_time_on_interval: true";
    upload(varve, "a", aligned, &[rule("aligned", BY_CLUSTER), rule("plain", BY_CLUSTER)]);
    let history = [40_000, 20_000, 0].map(|age| (SystemClock.now_ms() - age, 1.0));
    write(varve, &[("__name__", "history"), ("cluster", "eu"), ("prometheus", "k8s")], &history);

    let duplicates = [
        ("each", EU),
        ("each", US),
        ("global", "thanos_ruler_replica=0"),
        ("plain", US),
        ("same_labels", "cluster=eu"),
    ];
    let expected = [
        "a/aligned",
        "anonymous/each",
        "anonymous/global",
        "anonymous/plain",
        "anonymous/same_labels",
    ];
    let send_until = |condition: &str,
                      sent: &[(&str, &str)],
                      is_done: &dyn Fn(&[String]) -> bool| {
        wait_for(condition, TIMEOUT, || {
            std::thread::sleep(Duration::from_millis(300));
            let now = SystemClock.now_ms();
            let harmless = [("up", EU), ("up", US), ("other_cluster", US), ("unselected", US)];
            send_all(varve, "anonymous", &[&harmless[..], sent].concat(), (now, 1.0));
            // This sender has the same timestamps as the rule.
            send_all(varve, "a", &[("up", US), ("aligned", US)], ((now / 1_000 + 1) * 1_000, 1.0));
            let names = reported(varve)?;
            assert!(names.iter().all(|name| expected.contains(&name.as_str())), "{names:?}");
            is_done(&names).then_some(())
        });
    };
    let gauge =
        || nodes.iter().map(|node| node.metric("varve_ruler_duplicate_metrics")).sum::<f64>();
    send_until("all duplicates are reported", &duplicates, &|names| {
        names == expected && gauge() >= 5.0
    });
    let output = varve.cluster(&["status"]).expect("get the status");
    assert!(
        output.contains("5 metrics are recorded twice") && output.contains("\"plain\""),
        "{output}"
    );

    let usage = http::get(&varve.url("/tenant/a/api/v1/status/usage"), &[]).json();
    let metrics = usage["data"]["values"].as_array().expect("the usage has values");
    let queried = metrics.iter().filter(|metric| !metric["lastQueriedMs"].is_null());
    assert!(queried.map(|metric| &metric["value"]).all(|name| name == "up"), "{usage}");

    // The edit changes the timestamps of all rules in the group, and the labels of one rule.
    upload(varve, "anonymous", "name: main", &rules(BY_CLUSTER));
    upload(varve, "a", aligned, &[rule("plain", BY_CLUSTER)]);
    // Prometheus ends the series of a removed rule. Otherwise, rules would wait for more samples.
    send_all(varve, "anonymous", &duplicates, (SystemClock.now_ms(), stale_nan()));
    let edited = Instant::now();
    send_until("the reports end", &[], &|names| {
        names.is_empty() && gauge() == 0.0 && edited.elapsed() > Duration::from_secs(8)
    });
    assert_eq!(value(varve, "count(shared)"), Some(6.0));
}
