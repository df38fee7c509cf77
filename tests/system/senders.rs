//! Tests the monitoring of remote write senders. Covers senders with identical external labels,
//! senders that are down or lagging, refused samples and cardinality spikes.

use std::time::Duration;

use varve_runtime::{Clock, SystemClock};
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

/// Writes the kube-state-metrics series that identify a cluster, with the default external labels
/// of kube-prometheus-stack.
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
fn label_collision_and_sender_down_alerts_fire() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path());
    let varve = varve.config("ruler: {sender_down_after: 20s}\n").started();
    let alert = |name: &str| {
        let response = http::get(&varve.url("/api/v1/alerts"), &[]).json();
        let alerts = response["data"]["alerts"].as_array().cloned().unwrap_or_default();
        alerts.into_iter().find(|alert| alert["labels"]["alertname"] == name)
    };
    let collision_alert = || alert("SenderLabelCollision");
    // Runs the expression that the rules API shows for an alert, and returns the labels of the
    // first result.
    let expression_labels = |name: &str| {
        let rules = http::get(&varve.url("/api/v1/rules"), &[("rule_name[]", name)]).json();
        let query = rules["data"]["groups"][0]["rules"][0]["query"]
            .as_str()
            .expect("the query is a string");
        let response = http::get(&varve.url("/api/v1/query"), &[("query", query)]).json();
        response["data"]["result"][0]["metric"].clone()
    };
    let sender = serde_json::json!({"prometheus": "monitoring/k8s"});
    let has_metric = |line: &str| http::get(&varve.url("/metrics"), &[]).body.contains(line);
    write(&varve, "10.244.0.7:8080", 1_700_000_000.0);
    let labels = r#"{sender_cluster="",sender_prometheus="monitoring/k8s",sender_replica="prometheus-k8s-0",tenant="anonymous"}"#;
    wait_for("the sender is tracked", Duration::from_secs(30), || {
        has_metric(&format!("varve_sender_samples_total{labels} 2")).then_some(())
    });
    assert_eq!(collision_alert(), None);

    write(&varve, "10.244.0.9:8080", 1_710_000_000.0);
    let firing = wait_for("SenderLabelCollision fires", Duration::from_secs(30), collision_alert);
    let text = firing["annotations"]["summary"].as_str().expect("the summary is a string");
    for expected in ["monitoring/k8s", "10.244.0.7:8080", "10.244.0.9:8080", "externalLabels"] {
        assert!(text.contains(expected), "{expected} is not in {text}");
    }
    assert!(has_metric("varve_sender_label_collisions 1"));
    assert_eq!(expression_labels("SenderLabelCollision"), sender);

    wait_for("SenderDown fires", Duration::from_secs(60), || alert("SenderDown"));
    assert_eq!(expression_labels("SenderDown"), sender);

    let output = varve.cluster(&["status"]).expect("run `varve cluster status`");
    assert!(output.contains("No samples have been received from Prometheus"), "{output}");

    // Remove the sender from monitoring as the documentation describes, without specifying the
    // replica label.
    let forget = varve.url("/api/v1/admin/senders/forget");
    assert_eq!(http::post(&forget, &[("prometheus", "monitoring/k8s")]).status, 200);
    assert_eq!(http::get(&varve.url("/api/v1/senders"), &[]).body.matches("k8s").count(), 0);
}

#[test]
fn last_sender_leaves_the_saved_state_when_it_expires() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).started();
    let path = varve.data_dir().join("ruler/senders.json");
    let wait_until_saved = |has_sender: bool| {
        wait_for("the senders are saved", Duration::from_secs(60), || {
            let saved = std::fs::read_to_string(&path).ok()?;
            (saved.contains("monitoring/k8s") == has_sender).then_some(())
        });
    };
    write(&varve, "10.244.0.7:8080", 1_700_000_000.0);
    wait_until_saved(true);
    varve.terminate();
    varve.set_clock_offset(8 * 86_400);
    varve.start();
    wait_until_saved(false);
}

#[test]
fn alternating_process_start_times_raise_the_collision_alert() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path());
    let varve = varve.config("ruler: {sender_down_after: 20s}\n").started();
    // Writes ten minutes of scrapes. `offset` returns the change of the start time in seconds.
    let write = |cluster: &str, offset: fn(i64) -> i64| {
        let now = SystemClock.now_ms();
        let scrape = |n: i64| (now - (40 - n) * 15_000, (1_700_000_000 + offset(n)) as f64);
        let labels =
            [("__name__", "process_start_time_seconds"), ("cluster", cluster), ("job", "node")];
        let scrapes = series(&labels, &(0..=40).map(scrape).collect::<Vec<_>>());
        assert_eq!(send(&varve.write_url(), "anonymous", body(vec![scrapes])).status, 204);
    };
    write("restarting", |n| n / 5 * 75);
    write("drifting", |n| n % 2 + n / 20 * 500);
    write("failover", |n| if (15..25).contains(&n) { -500 } else { 0 });
    write("colliding", |n| n % 2 * 500);

    let timeout = Duration::from_secs(60);
    let rule = wait_for("SenderLabelCollision fires", timeout, || {
        let name = [("rule_name[]", "SenderLabelCollision")];
        let mut rules = http::get(&varve.url("/api/v1/rules"), &name).json();
        rules.pointer_mut("/data/groups/0/rules/0").map(serde_json::Value::take)
    });
    assert_eq!(rule["alerts"].as_array().map(Vec::len), Some(1), "{rule}");
    assert_eq!(rule["alerts"][0]["labels"]["cluster"], "colliding", "{rule}");
    let query = rule["query"].as_str().expect("the query is a string");
    let found = http::get(&varve.url("/api/v1/query"), &[("query", query)]).json();
    assert_eq!(found["data"]["result"][0]["metric"]["cluster"], "colliding", "{found}");
    wait_for("the cluster status reports the collision", timeout, || {
        varve.cluster(&["status"]).ok().filter(|status| status.contains("alternates"))
    });
}

#[test]
fn lagging_sender_and_its_refusal_reasons_are_reported() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let limits = "{inline: {defaults: {ingestion_rate: 1, ingestion_burst: 5}}}";
    let config = format!("ruler: {{sender_down_after: 20s}}\nlimits: {limits}\n");
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let write = |samples: &[(i64, f64)]| {
        let up = series(&[("__name__", "up"), ("cluster", "eu")], samples);
        send(&varve.write_url(), "anonymous", body(vec![up])).status
    };
    let now = SystemClock.now_ms();
    let old = now - 600_000;
    assert_eq!(write(&[(now + 86_400_000, 1.0)]), 400);
    assert_eq!([write(&[(old, 1.0)]), write(&[(old, 2.0)])], [204, 204]);
    wait_for("the sender is reported as behind and rate limited", Duration::from_secs(60), || {
        write(&[(old, 1.0); 4]);
        let responses = ["alerts", "senders"]
            .map(|path| http::get(&varve.url(&format!("/api/v1/{path}")), &[]));
        let responses = responses.map(|response| response.body).concat();
        let all = ["SenderBehind", "far_future", "duplicate_timestamp", "rate_limited"];
        all.iter().all(|expected| responses.contains(expected)).then_some(())
    });
}

#[test]
fn cardinality_spike_is_reported() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path());
    let varve =
        varve.config("ruler: {sender_down_after: 20s, series_growth_threshold: 1000}\n").started();
    let write = |job: &str, ago_s: i64, size: f64| {
        let name = "scrape_samples_post_metric_relabeling";
        let labels = [("__name__", name), ("cluster", "eu"), ("job", job), ("prometheus", "m/k8s")];
        let sample = series(&labels, &[(SystemClock.now_ms() - ago_s * 1000, size)]);
        assert_eq!(send(&varve.write_url(), "anonymous", body(vec![sample])).status, 204);
    };
    // Write the number of scraped series per job, at the current time and one hour earlier.
    ["shop", "node"].iter().for_each(|job| write(job, 3660, 500.0));
    write("node", 0, 600.0);
    write("shop", 0, 9_000.0);
    let output = wait_for("the cluster status reports the spike", Duration::from_secs(60), || {
        varve.cluster(&["status"]).ok().filter(|status| status.contains("eu"))
    });
    for expected in ["from 1000 to 9600", "Job \"shop\" added 8500", "write_relabel_configs"] {
        assert!(output.contains(expected), "{expected}: {output}");
    }
    let metrics = http::get(&varve.url("/metrics"), &[]).body;
    let labels = r#"{sender_cluster="eu",sender_prometheus="m/k8s",tenant="anonymous"}"#;
    assert!(metrics.contains(&format!("varve_sender_series_growth{labels} 8600")), "{metrics}");
    let rules =
        http::get(&varve.url("/api/v1/rules"), &[("rule_name[]", "SenderCardinalitySpike")]).json();
    let rule = &rules["data"]["groups"][0]["rules"][0];
    assert_eq!(rule["alerts"][0]["labels"]["cluster"], "eu", "{rules}");
    let query = rule["query"].as_str().expect("the query is a string");
    let found = http::get(&varve.url("/api/v1/query"), &[("query", query)]).json();
    assert_eq!(found["data"]["result"][0]["metric"]["prometheus"], "m/k8s", "{found}");
}
