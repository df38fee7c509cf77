//! Tests alert notifications while rulers are killed and a sender stops writing.

use std::collections::BTreeMap;
use std::time::Duration;

use varve_runtime::{Clock, SystemClock};
use varve_tests::alertmanager::{Alertmanager, Receiver};
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::{BINARY, exclusive_machine};

const TIMEOUT: Duration = Duration::from_secs(90);

/// Writes eight series of the metric `broken` per cluster, using the first node that accepts the
/// request. `state` maps a series' `id` label (0 to 7) to its sample value.
fn write(nodes: &[Varve], clusters: &[&str], state: impl Fn(usize) -> f64) {
    let now = SystemClock.now_ms();
    let alerts_of = |cluster: &&str| {
        let cluster = (*cluster).to_owned();
        (0..8).map(move |id| (cluster.clone(), id.to_string(), id))
    };
    let all = clusters.iter().flat_map(alerts_of).map(|(cluster, id, number)| {
        let labels =
            [("__name__", "broken"), ("cluster", &*cluster), ("id", &*id), ("prometheus", "p")];
        series(&labels, &[(now, state(number))])
    });
    let body = body(all.collect());
    let accepted =
        nodes.iter().any(|node| send(&node.write_url(), "anonymous", body.clone()).status == 204);
    assert!(accepted, "no node accepted the write");
}

/// Returns the number of firing and resolved notifications for each alert.
fn notification_counts(receiver: &Receiver) -> BTreeMap<String, (usize, usize)> {
    let mut notified = BTreeMap::new();
    for alert in receiver.alerts() {
        let labels = &alert["labels"];
        let text = |name: &str| labels[name].as_str().unwrap_or_default().to_owned();
        let name = [text("alertname"), text("cluster"), text("id")].join(" ");
        let counts: &mut (usize, usize) = notified.entry(name.trim_end().to_owned()).or_default();
        match alert["status"].as_str() {
            Some("firing") => counts.0 += 1,
            _ => counts.1 += 1,
        }
    }
    notified
}

/// Returns the `activeAt` time of each `Broken` alert. Querying one node is enough, because every
/// node reports the alerts of all rulers.
fn active_since(nodes: &[Varve]) -> BTreeMap<String, String> {
    let response = http::get(&nodes[0].url("/api/v1/alerts"), &[]).json();
    let alerts = response["data"]["alerts"].as_array().expect("alerts is an array").clone();
    let active = alerts.iter().filter(|alert| alert["labels"]["alertname"] == "Broken");
    active.map(|alert| (alert["labels"].to_string(), alert["activeAt"].to_string())).collect()
}

#[test]
#[ignore = "long tier"]
fn alerts_notify_once_despite_ruler_crashes_and_sender_outage() {
    let _guard = exclusive_machine();
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let receiver = Receiver::start();
    let Some(first) = Alertmanager::start("first", dir.path(), &receiver, &[]) else { return };
    let started = [first];
    let second = Alertmanager::start("second", dir.path(), &receiver, &started)
        .expect("Alertmanager is installed");
    let groups: String = (0..8)
        .map(|id| format!("- {{name: g{id}, interval: 2s, query_offset: 0s, rules: [{{alert: Broken, expr: 'broken{{id=\"{id}\"}} > 0'}}]}}\n"))
        .collect();
    let file = dir.path().join("rules.yml");
    std::fs::write(&file, format!("groups:\n{groups}")).expect("write rules");
    let targets = [started[0].address(), second.address()].join("\", \"");
    let config = format!(
        "ruler:\n  rule_files: [{{path: {}, for_each: cluster}}]\n  sender_down_after: 20s\n  resend_delay: 6s\n  alerting: {{alertmanagers: [{{static_configs: [{{targets: [\"{targets}\"]}}]}}]}}\n",
        file.display()
    );
    let bucket = dir.path().join("bucket").display().to_string();
    let node = |name| Varve::new(BINARY, name, dir.path()).config(&config).bucket(&bucket);
    let mut nodes = ["a", "b", "c"].map(node);
    nodes.iter_mut().for_each(Varve::launch);
    nodes.iter_mut().for_each(Varve::wait_until_ready);

    // All alerts fire in both clusters.
    let both = ["eu", "us"];
    let fire = |_: usize| 1.0;
    wait_for("all alerts are notified", TIMEOUT, || {
        write(&nodes, &both, fire);
        (notification_counts(&receiver).len() == 16).then_some(())
    });
    let since = active_since(&nodes);
    assert_eq!(since.len(), 16, "{since:?}");

    // Kill each node once. The alerts keep firing, without duplicate notifications.
    for victim in 0..3 {
        nodes[victim].kill();
        let until = SystemClock.now_ms() + 12_000;
        while SystemClock.now_ms() < until {
            write(&nodes, &both, fire);
            std::thread::sleep(Duration::from_millis(500));
        }
        nodes[victim].start();
    }
    assert_eq!(active_since(&nodes), since, "the start time of an alert changed");
    let all_fire = |notified: &BTreeMap<String, (usize, usize)>| {
        notified
            .iter()
            .filter(|(name, _)| name.starts_with("Broken"))
            .all(|(_, count)| *count == (1, 0))
    };
    let now = notification_counts(&receiver);
    assert!(all_fire(&now), "{now:?}");

    // One cluster stops sending. `SenderDown` fires, and the cluster's alerts keep firing.
    wait_for("SenderDown is notified", TIMEOUT, || {
        write(&nodes, &["eu"], fire);
        std::thread::sleep(Duration::from_millis(500));
        notification_counts(&receiver).contains_key("SenderDown us").then_some(())
    });
    let until = SystemClock.now_ms() + 25_000;
    while SystemClock.now_ms() < until {
        write(&nodes, &["eu"], fire);
        std::thread::sleep(Duration::from_millis(500));
    }
    let now = notification_counts(&receiver);
    assert!(all_fire(&now), "{now:?}");
    let senders = http::get(&nodes[0].url("/api/v1/senders"), &[]).json()["data"].take();
    let is_down = |cluster: &str| {
        let all = senders.as_array().expect("data is an array");
        all.iter().find(|sender| sender["cluster"] == cluster).map(|sender| sender["down"].clone())
    };
    assert_eq!(
        (is_down("eu"), is_down("us")),
        (Some(false.into()), Some(true.into())),
        "{senders}"
    );

    // The cluster resumes sending, and all alerts resolve.
    wait_for("all alerts are notified as resolved", TIMEOUT, || {
        write(&nodes, &both, |_| 0.0);
        std::thread::sleep(Duration::from_millis(500));
        let notified = notification_counts(&receiver);
        (notified.len() == 17 && notified.values().all(|count| count.1 > 0)).then_some(())
    });
    // Wait longer than `group_interval`. An Alertmanager that missed a resolved alert would send
    // another firing notification during the wait.
    std::thread::sleep(Duration::from_secs(12));
    let now = notification_counts(&receiver);
    assert!(now.values().all(|count| *count == (1, 1)), "{now:?}");
}
