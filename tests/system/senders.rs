//! Two clusters whose Prometheus servers have the same external labels, and then fall silent:
//! Varve says so.

use std::time::Duration;

use varve_runtime::{Clock, SystemClock};
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

/// What kube-state-metrics of a cluster says of it, as a stock kube-prometheus-stack writes it.
fn write(varve: &Varve, instance: &str, created: f64) {
    let labels = |name| {
        [
            ("__name__", name),
            ("instance", instance),
            ("namespace", "kube-system"),
            ("prometheus", "monitoring/k8s"),
            ("prometheus_replica", "prometheus-k8s-0"),
        ]
    };
    let sample = |name, value| series(&labels(name), &[(SystemClock.now_ms(), value)]);
    let both = vec![sample("kube_namespace_created", created), sample("up", 1.0)];
    let sent = send(&varve.write_url(), "anonymous", body(both));
    assert!((200..300).contains(&sent.status), "{}", sent.body);
}

#[test]
fn clusters_that_write_under_one_name_are_told_of() {
    let dir = tempfile::tempdir().expect("make a folder");
    let varve = Varve::new(BINARY, "varve", dir.path());
    let varve = varve.config("ruler: {silent_after: 20s}\n").started();
    let alert = |name: &str| {
        let answer = http::get(&varve.url("/api/v1/alerts"), &[]).json();
        let alerts = answer["data"]["alerts"].as_array().cloned().unwrap_or_default();
        alerts.into_iter().find(|alert| alert["labels"]["alertname"] == name)
    };
    let mixed = || alert("SendersMixed");
    // Whom the expression finds that is shown for an alert.
    let found = |name: &str| {
        let rules = http::get(&varve.url("/api/v1/rules"), &[("rule_name[]", name)]).json();
        let query = rules["data"]["groups"][0]["rules"][0]["query"].as_str().expect("a text");
        let answer = http::get(&varve.url("/api/v1/query"), &[("query", query)]).json();
        answer["data"]["result"][0]["metric"].clone()
    };
    let sender = serde_json::json!({"prometheus": "monitoring/k8s"});
    let metric = |line: &str| http::get(&varve.url("/metrics"), &[]).body.contains(line);
    write(&varve, "10.244.0.7:8080", 1_700_000_000.0);
    let labels = r#"{sender_cluster="",sender_prometheus="monitoring/k8s",sender_replica="prometheus-k8s-0",tenant="anonymous"}"#;
    wait_for("the sender is known", Duration::from_secs(30), || {
        metric(&format!("varve_sender_samples_total{labels} 2")).then_some(())
    });
    assert_eq!(mixed(), None);

    write(&varve, "10.244.0.9:8080", 1_710_000_000.0);
    let told = wait_for("both are named", Duration::from_secs(30), mixed);
    let text = told["annotations"]["summary"].as_str().expect("a text");
    for part in ["monitoring/k8s", "10.244.0.7:8080", "10.244.0.9:8080", "externalLabels"] {
        assert!(text.contains(part), "{part} is not in {text}");
    }
    assert!(metric("varve_ruler_mixed_senders 1"));
    assert_eq!(found("SendersMixed"), sender);

    wait_for("it is silent", Duration::from_secs(60), || alert("SenderSilent"));
    assert_eq!(found("SenderSilent"), sender);

    let told = varve.cluster(&["status"]).expect("the cluster's state");
    assert!(told.contains("Nothing has come of Prometheus"), "{told}");

    // As the documentation has it: without the replica.
    let forget = varve.url("/api/v1/admin/senders/forget");
    assert_eq!(http::post(&forget, &[("prometheus", "monitoring/k8s")]).status, 200);
    assert_eq!(http::get(&varve.url("/api/v1/senders"), &[]).body.matches("k8s").count(), 0);
}

#[test]
fn a_sender_that_is_behind_or_refused_is_named() {
    let dir = tempfile::tempdir().expect("make a folder");
    let limits = "{inline: {defaults: {ingestion_rate: 1, ingestion_burst: 5}}}";
    let config = format!("ruler: {{silent_after: 20s}}\nlimits: {limits}\n");
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let write = |samples: &[(i64, f64)]| {
        let up = series(&[("__name__", "up"), ("cluster", "eu")], samples);
        send(&varve.write_url(), "anonymous", body(vec![up])).status
    };
    let now = SystemClock.now_ms();
    let old = now - 600_000;
    assert_eq!(write(&[(now + 86_400_000, 1.0)]), 400);
    assert_eq!([write(&[(old, 1.0)]), write(&[(old, 2.0)])], [204, 204]);
    wait_for("it is behind, and over its rate", Duration::from_secs(60), || {
        write(&[(old, 1.0); 4]);
        let told =
            ["alerts", "senders"].map(|of| http::get(&varve.url(&format!("/api/v1/{of}")), &[]));
        let told = told.map(|answer| answer.body).concat();
        let all = ["SenderBehind", "far_future", "duplicate_timestamp", "rate_limited"];
        all.iter().all(|part| told.contains(part)).then_some(())
    });
}

#[test]
fn a_flood_of_new_series_is_told_of() {
    let dir = tempfile::tempdir().expect("make a folder");
    let varve = Varve::new(BINARY, "varve", dir.path());
    let varve = varve.config("ruler: {silent_after: 20s, flood_series: 1000}\n").started();
    let write = |job: &str, ago_s: i64, size: f64| {
        let name = "scrape_samples_post_metric_relabeling";
        let labels = [("__name__", name), ("cluster", "eu"), ("job", job), ("prometheus", "m/k8s")];
        let sample = series(&labels, &[(SystemClock.now_ms() - ago_s * 1000, size)]);
        assert_eq!(send(&varve.write_url(), "anonymous", body(vec![sample])).status, 204);
    };
    // An hour ago, and now.
    ["shop", "node"].iter().for_each(|job| write(job, 3660, 500.0));
    write("node", 0, 600.0);
    write("shop", 0, 9_000.0);
    let told = wait_for("the cluster has a problem", Duration::from_secs(60), || {
        varve.cluster(&["status"]).ok().filter(|status| status.contains("eu"))
    });
    for part in ["from 1000 to 9600", "8500 of them by job \"shop\"", "write_relabel_configs"] {
        assert!(told.contains(part), "{part}: {told}");
    }
    let metrics = http::get(&varve.url("/metrics"), &[]).body;
    let labels = r#"{sender_cluster="eu",sender_prometheus="m/k8s",tenant="anonymous"}"#;
    assert!(metrics.contains(&format!("varve_sender_flood_series{labels} 8600")), "{metrics}");
    let rules = http::get(&varve.url("/api/v1/rules"), &[("rule_name[]", "SenderGrows")]).json();
    let rule = &rules["data"]["groups"][0]["rules"][0];
    assert_eq!(rule["alerts"][0]["labels"]["cluster"], "eu", "{rules}");
    let query = rule["query"].as_str().expect("a text");
    let found = http::get(&varve.url("/api/v1/query"), &[("query", query)]).json();
    assert_eq!(found["data"]["result"][0]["metric"]["prometheus"], "m/k8s", "{found}");
}
