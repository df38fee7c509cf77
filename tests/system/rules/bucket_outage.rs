//! Tests that evaluation and notification do not depend on the bucket.

use varve_runtime::{Clock, SystemClock};
use varve_testkit::Fault;
use varve_tests::alertmanager::Receiver;
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use super::setup::{TIMEOUT, alerts, config, notified, write, write_rules};
use crate::BINARY;
use crate::bucket_faults::FaultyBucket;

#[test]
fn alerts_survive_a_crash_while_the_bucket_hangs() {
    let (temporary, receiver) =
        (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let (dir, bucket) = (temporary.path(), FaultyBucket::start());
    write_rules(dir, "one", &[("g", &["{alert: InFile, expr: broken > 0, for: 2s}"])]);
    let config = config(dir, &receiver, "", "") + &bucket.config("");
    let mut varve = Varve::new(BINARY, "varve", dir).config(&config).started();
    let group = "{name: g, rules: [{alert: Uploaded, expr: broken > 0, for: 2s}]}";
    let upload = http::client().post(varve.url("/prometheus/config/v1/rules/team")).body(group);
    assert_eq!(http::send(upload).status, 202);
    let set_broken = |varve: &Varve, value: f64| {
        write(varve, &[("__name__", "broken")], &[(SystemClock.now_ms(), value)]);
    };
    let wait_for_notifications = |status: &str| {
        let known = receiver.alerts().len();
        wait_for(&format!("both alerts are sent as {status}"), TIMEOUT, || {
            let new = receiver.alerts().split_off(known);
            let is_sent = |name| {
                new.iter().any(|a| a["labels"]["alertname"] == name && a["status"] == status)
            };
            (is_sent("InFile") && is_sent("Uploaded")).then_some(())
        });
    };
    set_broken(&varve, 0.0);
    wait_for("the rules are evaluated", TIMEOUT, || {
        let rules = http::get(&varve.url("/api/v1/rules"), &[]).body;
        (rules.matches(r#""health":"ok""#).count() == 2).then_some(())
    });

    // The bucket never stores the state of the alerts.
    bucket.proxy.set_rule(|_| Fault::Hang);
    set_broken(&varve, 1.0);
    wait_for_notifications("firing");
    let before = alerts(&varve, "alertname");
    wait_for_notifications("firing");
    varve.kill();
    varve.start();
    wait_for_notifications("firing");
    assert_eq!(alerts(&varve, "alertname"), before);
    assert_eq!(notified(&receiver, "resolved", "alertname"), [""; 0]);

    set_broken(&varve, 0.0);
    wait_for("both alerts are resolved", TIMEOUT, || {
        (notified(&receiver, "resolved", "alertname").len() == 2).then_some(())
    });
}
