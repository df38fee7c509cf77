//! Tests that the rules of a global endpoint wait for the late senders of a remote Varve cluster.

use std::path::Path;

use serde_json::json;
use varve_runtime::{Clock, SystemClock};
use varve_tests::alertmanager::Receiver;
use varve_tests::process::free_port;
use varve_tests::varve::Varve;

use super::queue::{Queue, deliver_until};
use super::setup::{config, groups, notified, value, write, write_rules};
use crate::BINARY;

/// With this setting, the gap of a test exceeds the normal delay of remote write. That is the case for
/// every gap that rules notice with the default query offset.
const SETTINGS: &str = "sender_down_after: 50s";

/// Starts a remote cluster with the recording rule `remote:up`. Also returns an endpoint whose rules read
/// `metric` and have the given `rule_files` options.
fn start(dir: &Path, receiver: &Receiver, metric: &str, options: &str) -> [Varve; 2] {
    let rules = [
        &*format!("{{record: scrapes, expr: 'count_over_time({metric}[8s])'}}"),
        "{alert: Scraped, expr: scrapes}",
        &format!("{{alert: Gone, expr: 'absent_over_time({metric}[8s])'}}"),
    ];
    write_rules(dir, "one", &[("g", &rules)]);
    let remote_dir = dir.join("remote");
    std::fs::create_dir(&remote_dir).expect("create a directory");
    write_rules(&remote_dir, "one", &[("g", &["{record: 'remote:up', expr: sum(up)}"])]);
    let remote = Varve::new(BINARY, "remote", dir)
        .config(&config(&remote_dir, receiver, "for_each: cluster", SETTINGS))
        .started();
    let federation = json!({"label": "region", "label_value": "home", "clusters": [{"label_value": "far", "url": remote.url("")}]});
    let ruler =
        config(dir, receiver, options, SETTINGS).replace("query_offset: 0s", "query_offset: 3s");
    [remote, Varve::new(BINARY, "global", dir).config(&format!("{ruler}federation: {federation}"))]
}

/// Stops the sender for longer than the range of the rules, and asserts that they miss nothing.
fn assert_rules_follow_the_backlog(metric: &str, options: &str, restarts_remote: bool) {
    let (dir, receiver) = (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let [mut remote, mut global] = start(dir.path(), &receiver, metric, options);
    let mut queues = [Queue { prometheus: "k8s", ..Queue::new("up", "oak", "a") }];
    deliver_until("the remote rule has results", &remote, &mut queues, || {
        value(&remote, "count_over_time(remote:up[1m])") > Some(12.0)
    });
    global.start();
    deliver_until("the alert fires", &remote, &mut queues, || {
        !notified(&receiver, "firing", "alertname").is_empty()
    });

    let end_s = queues[0].sent_ms / 1_000 + 12;
    if restarts_remote {
        remote.terminate();
    }
    deliver_until("the gap exceeds the range", &remote, &mut [], || {
        SystemClock.now_ms() / 1_000 > end_s + 4
    });
    if restarts_remote {
        remote.start();
    }
    deliver_until("a rule waits for the remote sender", &remote, &mut [], || {
        let input = groups(&global)[0]["rules"][0]["waiting"]["for"].to_string();
        input.contains("oak") && input.contains("far")
    });

    let recorded =
        |function: &str| value(&global, &format!("{function}_over_time(scrapes[11s] @ {end_s})"));
    deliver_until("the rules have caught up", &remote, &mut queues, || {
        recorded("count") == Some(11.0)
    });
    assert_eq!(recorded("min"), Some(8.0));
    assert_eq!(notified(&receiver, "firing", "alertname"), ["Scraped"]);
    assert_eq!(notified(&receiver, "resolved", "alertname"), [""; 0]);
}

#[test]
fn group_for_each_cluster_waits_for_a_remote_sender() {
    assert_rules_follow_the_backlog("up", "for_each: cluster", false);
}

#[test]
fn group_waits_for_the_backlog_after_an_outage_of_the_remote_cluster() {
    assert_rules_follow_the_backlog("up", "", true);
}

#[test]
fn group_waits_for_a_remote_rule_that_waits_for_its_sender() {
    assert_rules_follow_the_backlog("remote:up", "for_each: cluster", false);
}

#[test]
fn unreachable_cluster_stops_no_group_of_another_cluster() {
    let (dir, receiver) = (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let dir = dir.path();
    write_rules(dir, "one", &[("g", &[r#"{alert: Scraped, expr: 'up{region="home"}'}"#])]);
    let clusters =
        json!([{"label_value": "far", "url": format!("http://127.0.0.1:{}", free_port())}]);
    let ruler = config(dir, &receiver, "for_each: cluster", "");
    let config =
        format!("{ruler}federation: {{label: region, label_value: home, clusters: {clusters}}}");
    let mut global = Varve::new(BINARY, "global", dir).config(&config).started();
    let mut queues = ["elm", "oak"].map(|cluster| Queue::new("up", cluster, "a"));
    for count in 1..=queues.len() {
        deliver_until("each cluster has an alert", &global, &mut queues[..count], || {
            notified(&receiver, "firing", "cluster").len() == count
        });
        global.terminate();
        global.start();
    }
    assert_eq!(notified(&receiver, "resolved", "cluster"), [""; 0]);
}

#[test]
fn silent_remote_sender_delays_no_rule_over_a_pushed_series() {
    let (dir, receiver) = (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let [remote, mut global] = start(dir.path(), &receiver, "up", "");
    write_rules(dir.path(), "two", &[("pushed", &["{alert: Failed, expr: job_failed, for: 3s}"])]);
    let mut queues = [Queue { prometheus: "k8s", ..Queue::new("up", "oak", "a") }];
    global.start();
    let has_fired =
        |name: &str| notified(&receiver, "firing", "alertname").contains(&name.to_owned());
    deliver_until("the alert fires", &remote, &mut queues, || has_fired("Scraped"));
    deliver_until("a rule waits for the sender", &remote, &mut [], || {
        groups(&global).iter().any(|group| group["waiting"].is_object())
    });
    write(&remote, &[("__name__", "job_failed")], &[(SystemClock.now_ms(), 1.0)]);
    deliver_until("the pushed series pages", &remote, &mut [], || has_fired("Failed"));
}
