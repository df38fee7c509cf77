//! Tests that alerts carry their tenant, and that the labels of a firing alert never change.

use serde_json::Value;
use varve_tests::alertmanager::Receiver;
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use super::setup::{TIMEOUT, config, notified};
use crate::BINARY;

const FIRING: &str = "{alert: Same, expr: vector(1)}";
const INACTIVE: &str = "{alert: Same, expr: vector(1) < 0}";

fn upload(varve: &Varve, tenant: &str, rule: &str) {
    let request = http::client().post(varve.url("/prometheus/config/v1/rules/team"));
    let request = request.header("X-Scope-OrgID", tenant);
    assert_eq!(http::send(request.body(format!("{{name: g, rules: [{rule}]}}"))).status, 202);
}

/// Waits for the next notification of `tenant` with `status`, and returns its tenant label.
fn next_label(receiver: &Receiver, tenant: &str, status: &str) -> Value {
    let known = receiver.alerts().len();
    let is_expected = |alert: &Value| alert["tenant"] == tenant && alert["status"] == status;
    let mut alert = wait_for(&format!("the alert of {tenant} is {status}"), TIMEOUT, || {
        receiver.alerts().into_iter().skip(known).find(is_expected)
    });
    assert_eq!(alert["labels"]["alertname"], "Same");
    alert["labels"]["varve_tenant"].take()
}

/// Asserts that the firing alert of `tenant` has no tenant label until it resolves and fires again.
fn assert_only_the_next_alert_is_labeled(varve: &Varve, receiver: &Receiver, tenant: &str) {
    assert_eq!(next_label(receiver, tenant, "firing"), Value::Null);
    upload(varve, tenant, INACTIVE);
    assert_eq!(next_label(receiver, tenant, "resolved"), Value::Null);
    upload(varve, tenant, FIRING);
    assert_eq!(next_label(receiver, tenant, "firing"), tenant);
}

#[test]
fn equal_alerts_of_two_tenants_stay_separate() {
    let (dir, receiver) = (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let config = config(dir.path(), &receiver, "", "");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    upload(&varve, "a", FIRING);
    assert_eq!(next_label(&receiver, "a", "firing"), Value::Null);
    upload(&varve, "b", FIRING);
    assert_eq!(next_label(&receiver, "b", "firing"), "b");
    upload(&varve, "b", INACTIVE);
    assert_eq!(next_label(&receiver, "b", "resolved"), "b");

    // New alerts still get the label when only one tenant has alerting rules again.
    upload(&varve, "b", "{record: one, expr: vector(1)}");
    varve.terminate();
    varve.start();
    assert_eq!(notified(&receiver, "resolved", "varve_tenant"), ["b"]);
    assert_only_the_next_alert_is_labeled(&varve, &receiver, "a");
}

#[test]
fn alerts_keep_the_labels_of_the_first_release_during_an_upgrade() {
    let (dir, receiver) = (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let config = config(dir.path(), &receiver, "", "");
    let reversible = format!("{config}cluster: {{max_format: 4}}\n");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&reversible).started();
    for tenant in ["a", "b"] {
        upload(&varve, tenant, FIRING);
        assert_eq!(next_label(&receiver, tenant, "firing"), Value::Null);
    }
    varve.terminate();
    varve.set_config(&config);
    varve.start();
    wait_for("the format rises", TIMEOUT, || {
        (varve.metric("varve_cluster_format") > 4.0).then_some(())
    });
    assert_only_the_next_alert_is_labeled(&varve, &receiver, "b");
}
