//! Tests the effects of removing rules, targets and namespaces on purpose.

use varve_runtime::{Clock, SystemClock};
use varve_tests::alertmanager::Receiver;
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use super::queue::{Queue, deliver_until};
use super::setup::{TIMEOUT, alerts, config, notified, value, write, write_rules};
use crate::BINARY;

#[test]
fn rules_that_are_deleted_while_no_ruler_runs_end_their_alerts_and_series() {
    let (temporary, receiver) =
        (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let dir = temporary.path();
    let rules = |id: &str| {
        let record = format!("{{record: made, expr: vector(1), labels: {{id: {id}}}}}");
        format!("{record}, {{alert: A, expr: vector(1), labels: {{id: {id}}}}}")
    };
    let [kept, rule, group] = ["kept", "rule", "group"].map(rules);
    write_rules(dir, "one", &[("first", &[&kept, &rule]), ("second", &[&group])]);
    let mut varve =
        Varve::new(BINARY, "varve", dir).config(&config(dir, &receiver, "", "")).started();
    let series = |varve: &Varve, id: &str| {
        value(varve, &format!("count({{__name__=~'made|ALERTS|ALERTS_FOR_STATE', id=~'{id}'}})"))
    };
    wait_for("all series are stored", TIMEOUT, || {
        (series(&varve, ".+") == Some(9.0)).then_some(())
    });

    varve.terminate();
    write_rules(dir, "one", &[("first", &[&kept])]);
    varve.start();
    // Without stale markers, the series would be visible for five more minutes.
    wait_for("the alerts and series have ended", TIMEOUT, || {
        (notified(&receiver, "resolved", "id").len() >= 2 && series(&varve, "rule|group").is_none())
            .then_some(())
    });
    assert_eq!(notified(&receiver, "resolved", "id"), ["group", "rule"]);
    assert_eq!(series(&varve, "kept"), Some(3.0));
}

#[test]
fn removed_target_with_its_own_cluster_label_is_not_a_sender_that_is_down() {
    let (temporary, receiver) =
        (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let dir = temporary.path();
    let config = config(dir, &receiver, "", "sender_down_after: 5s");
    let varve = Varve::new(BINARY, "varve", dir).config(&config).started();
    let mut queues = ["eu", "dead", "database"].map(|cluster| Queue::new("up", cluster, "a"));
    deliver_until("the target is listed as a sender", &varve, &mut queues, || {
        http::get(&varve.url("/api/v1/senders"), &[]).body.contains("database")
    });

    let [eu, mut dead, database] = queues;
    database.end(&varve);
    // This sender stops after the target, so its alert cannot be the earlier one.
    dead.deliver(&varve, SystemClock.now_ms() + 2_000);
    deliver_until("only the sender without stale markers is down", &varve, &mut [eu], || {
        alerts(&varve, "cluster").keys().eq(["dead"])
    });
}

#[test]
fn for_each_value_expires_after_an_hour_despite_restarts() {
    let (temporary, receiver) =
        (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let dir = temporary.path();
    let rules = ["{record: evaluated, expr: vector(1)}", "{alert: Always, expr: vector(1)}"];
    write_rules(dir, "one", &[("g", &rules)]);
    let settings = "catch_up_window: 0s, max_sender_wait: 1s";
    let config = config(dir, &receiver, "for_each: namespace", settings);
    let mut varve = Varve::new(BINARY, "varve", dir).config(&config);
    let (both, one): (&[&str], &[&str]) = (&["deleted", "kept"], &["kept"]);
    for (minutes, written, expected) in [(0, both, both), (50, one, both), (70, one, one)] {
        varve.set_clock_offset(minutes * 60);
        varve.start();
        for namespace in written {
            let sample = (SystemClock.now_ms() + minutes * 60_000, 1.0);
            write(&varve, &[("__name__", "pods"), ("namespace", namespace)], &[sample]);
        }
        wait_for(&format!("{expected:?} are evaluated after {minutes} minutes"), TIMEOUT, || {
            let has_results = value(&varve, "count(evaluated)") == Some(expected.len() as f64);
            (has_results && alerts(&varve, "namespace").keys().eq(expected)).then_some(())
        });
        varve.terminate();
    }
}
