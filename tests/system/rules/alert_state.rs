//! Tests that alert state follows its rule across edits, moves and outages.

use std::time::Duration;

use varve_runtime::{Clock, SystemClock};
use varve_tests::alertmanager::Receiver;
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use super::setup::{TIMEOUT, alerts, config, notified, write, write_rules};
use crate::BINARY;

/// Returns a rule named `Same` whose only alert has the label `id`.
fn same_name(id: &str) -> String {
    format!(r#"{{alert: Same, for: 2s, expr: 'label_replace(vector(1), "id", "{id}", "", "")'}}"#)
}

#[test]
fn alerts_follow_rules_that_are_reordered_or_moved() {
    let (temporary, receiver) =
        (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let dir = temporary.path();
    let rules = ["a", "b", "c", "d", "e"].map(same_name);
    let [a, b, c, d, e] = rules.each_ref().map(String::as_str);
    write_rules(dir, "one", &[("first", &[a, b, c, e]), ("second", &[d])]);
    let mut varve =
        Varve::new(BINARY, "varve", dir).config(&config(dir, &receiver, "", "")).started();
    wait_for("all alerts fire", TIMEOUT, || {
        (notified(&receiver, "firing", "id").len() == 5).then_some(())
    });
    let mut expected = alerts(&varve, "id");

    // While no ruler runs, two rules swap places, and one moves to an existing group.
    varve.terminate();
    write_rules(dir, "one", &[("first", &[b, a, e]), ("second", &[c, d])]);
    varve.start();
    assert_eq!(alerts(&varve, "id"), expected);

    // One group is copied to another file and then deleted. One rule is deleted.
    write_rules(dir, "two", &[("renamed", &[d, c])]);
    write_rules(dir, "one", &[("first", &[a, b])]);
    wait_for("the deleted rule's alert is resolved", TIMEOUT, || {
        (!notified(&receiver, "resolved", "id").is_empty()).then_some(())
    });
    expected.remove("e");
    assert_eq!(alerts(&varve, "id"), expected);

    std::fs::remove_file(dir.join("one.rules")).expect("delete rules");
    wait_for("the deleted group's alerts are resolved", TIMEOUT, || {
        notified(&receiver, "resolved", "id").contains(&"b".to_owned()).then_some(())
    });
    assert_eq!(notified(&receiver, "resolved", "id"), ["a", "b", "e"]);
}

#[test]
fn pending_alerts_reflect_the_samples_of_an_outage() {
    let (temporary, receiver) =
        (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let dir = temporary.path();
    // The alert reads a recorded series, which must be caught up first.
    let rules = ["{record: copy, expr: load}", "{alert: Busy, expr: copy > 0, for: 1h}"];
    write_rules(dir, "one", &[("g", &rules)]);
    let mut varve =
        Varve::new(BINARY, "varve", dir).config(&config(dir, &receiver, "", "")).started();
    let load = |varve: &Varve, id: &str, samples: &[(i64, f64)]| {
        write(varve, &[("__name__", "load"), ("id", id)], samples);
    };
    for id in ["steady", "interrupted"] {
        load(&varve, id, &[(SystemClock.now_ms(), 1.0)]);
    }
    let before = wait_for("both alerts are pending", TIMEOUT, || {
        Some(alerts(&varve, "id")).filter(|alerts| alerts.len() == 2)
    });
    // These samples are in the future, so that only the catch-up can see the changes.
    let start = SystemClock.now_ms() + 8_000;
    load(&varve, "interrupted", &[(start, 0.0), (start + 2_000, 1.0)]);
    load(&varve, "late", &[(start, 1.0)]);
    varve.terminate();
    wait_for("the outage has passed", TIMEOUT, || {
        (SystemClock.now_ms() > start + 5_000).then_some(())
    });
    varve.start();

    // Returns whether an alert has been active since the first slot at or after `since`.
    let is_active_since = |id: &str, since: i64| {
        let query = format!("ALERTS_FOR_STATE{{id='{id}'}}");
        let response = http::get(&varve.url("/api/v1/query"), &[("query", &query)]).json();
        let seconds = response["data"]["result"][0]["value"][1].as_str().map(str::parse::<i64>);
        seconds.is_some_and(|s| s.is_ok_and(|s| (0..=1).contains(&(s - since / 1_000))))
    };
    let after = wait_for("the alerts are caught up", Duration::from_secs(30), || {
        let after = alerts(&varve, "id");
        let is_live = after.len() == 3 && after["interrupted"] != before["interrupted"];
        (is_live && is_active_since("interrupted", start + 2_000) && is_active_since("late", start))
            .then_some(after)
    });
    assert_eq!(after["steady"], before["steady"]);
}
