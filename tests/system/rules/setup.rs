//! Shared setup for tests that watch the alerts of a running ruler.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use varve_tests::alertmanager::Receiver;
use varve_tests::http;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

pub(super) const TIMEOUT: Duration = Duration::from_secs(90);

/// Returns a configuration that evaluates the `*.rules` files in `dir` every second. `options` are
/// added to the `rule_files` entry, and `settings` to the `ruler` section.
pub(super) fn config(dir: &Path, receiver: &Receiver, options: &str, settings: &str) -> String {
    format!(
        "ruler: {{rule_files: [{{path: '{}/*.rules', {options}}}], evaluation_interval: 1s, \
         query_offset: 0s, resend_delay: 10s, \
         alerting: {{alertmanagers: [{{static_configs: [{{targets: ['{}']}}]}}]}}, {settings}}}\n",
        dir.display(),
        receiver.address()
    )
}

/// Atomically replaces a rule file. Each group is a name and a list of rules in YAML flow style.
pub(super) fn write_rules(dir: &Path, file: &str, groups: &[(&str, &[&str])]) {
    let group = |(name, rules): &(&str, &[&str])| {
        format!("- {{name: {name}, rules: [{}]}}\n", rules.join(", "))
    };
    let temporary = dir.join("new");
    let text = format!("groups:\n{}", groups.iter().map(group).collect::<String>());
    std::fs::write(&temporary, text).expect("write rules");
    std::fs::rename(temporary, dir.join(format!("{file}.rules"))).expect("rename rules");
}

/// Writes the samples of one series.
pub(super) fn write(varve: &Varve, labels: &[(&str, &str)], samples: &[(i64, f64)]) {
    let sent = send(&varve.write_url(), "anonymous", body(vec![series(labels, samples)]));
    assert_eq!(sent.status, 204, "{}", sent.body);
}

/// Returns the current value of a query with one series, or `None` if it has no result.
pub(super) fn value(varve: &Varve, query: &str) -> Option<f64> {
    let response = http::get(&varve.url("/api/v1/query"), &[("query", query)]);
    assert_eq!(response.status, 200, "{}", response.body);
    response.json()["data"]["result"][0]["value"][1].as_str()?.parse().ok()
}

/// Returns the groups of the rules API.
pub(super) fn groups(varve: &Varve) -> Vec<Value> {
    let response = http::get(&varve.url("/api/v1/rules"), &[]);
    assert_eq!(response.status, 200, "{}", response.body);
    response.json()["data"]["groups"].as_array().cloned().unwrap_or_default()
}

/// Returns the state and `activeAt` of each active alert, by the value of `label`.
pub(super) fn alerts(varve: &Varve, label: &str) -> BTreeMap<String, (String, String)> {
    let response = http::get(&varve.url("/api/v1/alerts"), &[]);
    assert_eq!(response.status, 200, "{}", response.body);
    let alerts = response.json()["data"]["alerts"].as_array().cloned().unwrap_or_default();
    let entry = |a: &Value| (text(&a["labels"][label]), (text(&a["state"]), text(&a["activeAt"])));
    let by_label: BTreeMap<_, _> = alerts.iter().map(entry).collect();
    assert_eq!(by_label.len(), alerts.len(), "an alert is listed twice: {}", response.body);
    by_label
}

/// Returns the distinct values of `label` in the notifications with the given status, sorted.
pub(super) fn notified(receiver: &Receiver, status: &str, label: &str) -> Vec<String> {
    let alerts = receiver.alerts().into_iter().filter(|alert| alert["status"] == status);
    let mut values: Vec<String> = alerts.map(|alert| text(&alert["labels"][label])).collect();
    values.sort();
    values.dedup();
    values
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
