//! Tests which label values get `for_each` groups and count as senders.

use varve_runtime::{Clock, SystemClock};
use varve_tests::alertmanager::Receiver;
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use super::queue::{Queue, deliver_until};
use super::setup::{TIMEOUT, alerts, config, notified, write, write_rules};
use crate::BINARY;

#[test]
fn label_names_and_values_may_need_quotes() {
    let (temporary, receiver) =
        (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let (dir, label, value) = (temporary.path(), "app.kubernetes.io/instance", "eu\u{a0}\"1\"");
    write_rules(dir, "one", &[("g", &["{alert: Always, expr: vector(1)}"])]);
    let config = config(dir, &receiver, &format!("for_each: {label}"), "");
    let varve = Varve::new(BINARY, "varve", dir).config(&config).started();
    write(&varve, &[("__name__", "up"), (label, value)], &[(SystemClock.now_ms(), 1.0)]);
    wait_for("the alert is sent", TIMEOUT, || {
        (notified(&receiver, "firing", label) == [value]).then_some(())
    });
}

#[test]
fn only_senders_are_clusters() {
    let (temporary, receiver) =
        (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let dir = temporary.path();
    let rules = ["{record: 'always.on', expr: vector(1)}", "{alert: Always, expr: vector(1)}"];
    write_rules(dir, "one", &[("g", &rules)]);
    let config = config(dir, &receiver, "for_each: cluster", "sender_down_after: 100s");
    let mut varve = Varve::new(BINARY, "varve", dir).config(&config).started();
    let scrape = |varve: &Varve, name, cluster, instance| {
        let labels = [
            ("__name__", name),
            ("cluster", cluster),
            ("instance", instance),
            ("job", "search"),
            ("prometheus", "k8s"),
        ];
        write(varve, &labels, &[(SystemClock.now_ms(), 1.0)]);
    };
    scrape(&varve, "up", "eu", "a");
    // An exporter of the cluster `eu` sets its own label, and arrives in a separate request.
    scrape(&varve, "health", "exporter", "a");
    // This sender has the same name and job, but drops `up`.
    scrape(&varve, "health", "filtered", "b");
    // This sender also drops `up`, and its target has the same name as the target of `eu`.
    scrape(&varve, "scrape_duration_seconds", "eu", "a");
    scrape(&varve, "scrape_duration_seconds", "twin", "a");
    // Rule output does not create a cluster.
    write(
        &varve,
        &[("__name__", "always.on"), ("cluster", "gone")],
        &[(SystemClock.now_ms(), 1.0)],
    );

    let wait_for_clusters = |varve: &Varve, expected: &[&str]| {
        wait_for(&format!("the clusters are {expected:?}"), TIMEOUT, || {
            alerts(varve, "cluster").keys().eq(expected).then_some(())
        });
    };
    wait_for_clusters(&varve, &["eu", "filtered", "twin"]);
    wait_for("the exporter is not listed as a sender", TIMEOUT, || {
        let senders = http::get(&varve.url("/api/v1/senders"), &[]).body;
        (senders.contains("filtered") && !senders.contains("exporter")).then_some(())
    });

    let sender = [("cluster", "filtered"), ("prometheus", "k8s")];
    assert_eq!(http::post(&varve.url("/api/v1/admin/senders/forget"), &sender).status, 200);
    wait_for("the forgotten cluster's alert is resolved", TIMEOUT, || {
        (notified(&receiver, "resolved", "cluster") == ["filtered"]).then_some(())
    });
    varve.terminate();
    varve.start();
    let rules = http::get(&varve.url("/api/v1/rules"), &[]).body;
    assert!(rules.contains("Always") && !rules.contains("filtered"), "{rules}");

    scrape(&varve, "health", "filtered", "b");
    wait_for_clusters(&varve, &["eu", "filtered", "twin"]);
    assert_eq!(notified(&receiver, "firing", "cluster"), ["eu", "filtered", "twin"]);
}

#[test]
fn cluster_without_up_gets_groups_although_another_cluster_has_its_targets() {
    let (temporary, receiver) =
        (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let dir = temporary.path();
    write_rules(dir, "one", &[("g", &["{alert: Always, expr: vector(1)}"])]);
    let config = config(dir, &receiver, "for_each: cluster", "");
    let varve = Varve::new(BINARY, "varve", dir).config(&config).started();
    // Only its separate requests distinguish the second cluster from an exporter of the first.
    let mut queues = [Queue::new("up", "eu", "a"), Queue::new("health", "filtered", "a")];
    deliver_until("both clusters have groups", &varve, &mut queues, || {
        alerts(&varve, "cluster").keys().eq(["eu", "filtered"])
    });
}
