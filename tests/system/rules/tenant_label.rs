//! Tests that alerts carry their tenant.

use serde_json::{Value, json};
use varve_tests::alertmanager::Receiver;
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use super::setup::{TIMEOUT, config, notified, write_rules};
use crate::BINARY;

#[test]
fn equal_alerts_of_two_tenants_stay_separate() {
    let (temporary, receiver) =
        (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let dir = temporary.path();
    let rule = "{alert: Same, expr: vector(1)}";
    write_rules(dir, "one", &[("g", &[rule])]);
    let config = config(dir, &receiver, "tenant: a", "");
    let mut varve = Varve::new(BINARY, "varve", dir).config(&config).started();
    let first = wait_for("the alert fires", TIMEOUT, || receiver.alerts().pop());
    assert_eq!((&first["labels"], &first["tenant"]), (&json!({"alertname": "Same"}), &json!("a")));

    let upload = |varve: &Varve, rule: &str| {
        let request = http::client().post(varve.url("/prometheus/config/v1/rules/team"));
        let request = request.header("X-Scope-OrgID", "b");
        assert_eq!(http::send(request.body(format!("{{name: g, rules: [{rule}]}}"))).status, 202);
    };
    let wait_for_alert = |known: usize, tenant: &str, status: &str| {
        let is_expected = |alert: &Value| alert["tenant"] == tenant && alert["status"] == status;
        let alert = wait_for(&format!("the alert of {tenant} is {status}"), TIMEOUT, || {
            receiver.alerts().into_iter().skip(known).find(is_expected)
        });
        assert_eq!(alert["labels"], json!({"alertname": "Same", "varve_tenant": tenant}));
    };
    upload(&varve, rule);
    wait_for_alert(0, "b", "firing");
    upload(&varve, "{alert: Same, expr: vector(1) < 0}");
    wait_for_alert(0, "b", "resolved");

    // The label stays when only one tenant has alerting rules again.
    upload(&varve, "{record: one, expr: vector(1)}");
    varve.terminate();
    let known = receiver.alerts().len();
    varve.start();
    wait_for_alert(known, "a", "firing");
    assert_eq!(notified(&receiver, "resolved", "varve_tenant"), ["b"]);
}
