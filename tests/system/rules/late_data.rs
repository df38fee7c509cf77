//! Tests that samples that have not arrived yet change neither alerts nor recorded series.

use varve_runtime::{Clock, SystemClock};
use varve_tests::alertmanager::Receiver;
use varve_tests::http;
use varve_tests::varve::Varve;

use super::queue::{Queue, deliver_until};
use super::setup::{alerts, config, groups, notified, value, write_rules};
use crate::BINARY;

/// Returns the inputs that groups are waiting for.
fn awaited(varve: &Varve) -> Vec<String> {
    let input = |group: &serde_json::Value| Some(group["waiting"]["for"].as_str()?.to_owned());
    groups(varve).iter().filter_map(input).collect()
}

#[test]
fn groups_wait_for_all_queues_after_an_outage() {
    const OUTAGE_S: i64 = 100;
    let (temporary, receiver) =
        (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let dir = temporary.path();
    let rules = [
        "{record: targets, expr: 'count(last_over_time(up[1m]))'}",
        "{alert: Complete, expr: targets == 2}",
    ];
    write_rules(dir, "one", &[("g", &rules)]);
    let mut varve = Varve::new(BINARY, "varve", dir).config(&config(dir, &receiver, "", ""));
    // The clock of the first process is set back, so that the restart is a long outage.
    varve.set_clock_offset(-OUTAGE_S);
    varve.start();
    let mut queues = ["a", "b"].map(|instance| Queue::new("up", "eu", instance));
    deliver_until("the alert is resent", &varve, &mut [], || {
        let now = SystemClock.now_ms() - OUTAGE_S * 1_000;
        queues.iter_mut().for_each(|queue| queue.deliver(&varve, now));
        receiver.alerts().len() >= 2
    });
    varve.terminate();
    varve.set_clock_offset(0);
    let (restart_ms, sent) = (SystemClock.now_ms(), receiver.alerts().len());
    varve.start();

    // The second queue stays silent for longer than the resend delay.
    deliver_until("the waiting alert is resent", &varve, &mut queues[..1], || {
        receiver.alerts().len() >= sent + 2
    });
    assert_eq!(awaited(&varve), [r#"the backlog of cluster "eu""#]);
    assert_eq!(varve.metric(r#"varve_ruler_waiting_groups{cause="outage"}"#), 1.0);

    let recorded = |function: &str| {
        value(&varve, &format!("{function}_over_time(targets[80s] @ {})", restart_ms / 1_000))
    };
    deliver_until("the group has caught up", &varve, &mut queues, || {
        recorded("count") == Some(80.0) && awaited(&varve).is_empty()
    });
    assert_eq!(recorded("min"), Some(2.0));
    let after_restart = receiver.alerts().split_off(sent);
    assert!(after_restart.iter().all(|alert| alert["status"] == "firing"), "{after_restart:?}");
}

#[test]
fn silent_cluster_delays_only_its_own_groups() {
    let (temporary, receiver) =
        (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let dir = temporary.path();
    let rules = [
        "{record: scrapes, expr: 'count_over_time(up[8s])'}",
        "{alert: Scraped, expr: scrapes, labels: {id: '{{ $labels.cluster }}'}}",
        "{alert: Gone, expr: 'absent_over_time(up[8s])'}",
    ];
    write_rules(dir, "one", &[("g", &rules)]);
    let config = config(dir, &receiver, "for_each: cluster", "sender_down_after: 50s");
    let varve = Varve::new(BINARY, "varve", dir).config(&config).started();
    let mut queues = ["healthy", "cut-off", "retired"].map(|name| Queue::new("up", name, "a"));
    deliver_until("each cluster has an alert", &varve, &mut queues, || {
        alerts(&varve, "cluster").len() == 3
    });

    let end_s = queues[1].sent_ms / 1_000 + 10;
    let last_evaluation = |cluster: &str| {
        let time_s = value(&varve, &format!("timestamp(scrapes{{cluster='{cluster}'}})"));
        time_s.map_or(0, |time_s| time_s as i64)
    };
    deliver_until("the healthy cluster is evaluated", &varve, &mut queues[..1], || {
        last_evaluation("healthy") > end_s
    });
    assert!(awaited(&varve).contains(&r#"samples from cluster "cut-off""#.to_owned()));
    assert!(varve.metric(r#"varve_ruler_waiting_groups{cause="cluster"}"#) >= 2.0);

    // The groups of a forgotten cluster end without being evaluated again.
    let forget = http::post(&varve.url("/api/v1/admin/senders/forget"), &[("cluster", "retired")]);
    assert_eq!(forget.status, 200, "{}", forget.body);
    let recorded = |function: &str| {
        value(&varve, &format!("{function}_over_time(scrapes{{cluster='cut-off'}}[7s] @ {end_s})"))
    };
    deliver_until("one cluster has caught up, and one has ended", &varve, &mut queues[..2], || {
        recorded("count") == Some(7.0)
            && notified(&receiver, "resolved", "id").contains(&"retired".to_owned())
    });
    assert_eq!(recorded("min"), Some(8.0));
    let mut resolved = notified(&receiver, "resolved", "id");
    resolved.retain(|id| !id.is_empty());
    assert_eq!(resolved, ["retired"]);
    assert!(!notified(&receiver, "firing", "alertname").contains(&"Gone".to_owned()));
}

#[test]
fn rules_api_names_the_input_of_each_waiting_rule() {
    let (temporary, receiver) =
        (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let dir = temporary.path();
    let rules = [
        // The federation label is not stored, and a sender also writes the recorded metric.
        r#"{record: copy, expr: 'up{region="home", cluster="eu"}'}"#,
        r#"{record: load, expr: 'load{cluster="eu", job="api"}', labels: {job: copy}}"#,
        "{alert: Reader, expr: copy}",
        r#"{alert: OnTime, expr: 'up{cluster="us"}'}"#,
        "{alert: Both, expr: up}",
    ];
    write_rules(dir, "one", &[("g", &rules)]);
    let remote = Varve::new(BINARY, "remote", dir).started();
    let config = format!(
        "{}federation: {{label: region, label_value: home, clusters: [{{label_value: far, url: '{}'}}]}}",
        config(dir, &receiver, "", "sender_down_after: 20s"),
        remote.url("")
    );
    let varve = Varve::new(BINARY, "varve", dir).config(&config).started();
    let mut queues =
        [("up", "us"), ("up", "eu"), ("load", "eu")].map(|(name, at)| Queue::new(name, at, "a"));
    deliver_until("the reader fires", &varve, &mut queues, || {
        notified(&receiver, "firing", "alertname").contains(&"Reader".to_owned())
    });

    let inputs = || {
        let rules = groups(&varve)[0]["rules"].as_array().cloned().unwrap_or_default();
        let input = |rule: &serde_json::Value| {
            let text = rule["waiting"]["for"].as_str().unwrap_or_default();
            text.split(" of ").next().unwrap_or_default().to_owned()
        };
        rules.iter().map(input).collect::<Vec<_>>()
    };
    let sender = r#"samples from cluster "eu""#;
    deliver_until("only the rules with late input wait", &varve, &mut queues[..1], || {
        inputs() == [sender, sender, r#"rule "copy" in group "g""#, "", ""]
    });
    deliver_until("no rule waits", &varve, &mut queues, || inputs() == [""; 5]);
}
