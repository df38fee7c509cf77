//! Rule groups, rules and alerts in the JSON format of the Prometheus API.

use std::collections::BTreeMap;

use serde::Serialize;
use varve_wire::v1;

use crate::response::json::push_utc;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Group {
    name: String,
    file: String,
    rules: Vec<Rule>,
    interval: f64,
    limit: i64,
    evaluation_time: f64,
    last_evaluation: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    waiting: Option<Waiting>,
}

/// The input that the next evaluation of a rule waits for. Prometheus has no such field. A group
/// repeats the value of the rule that has waited longest.
#[derive(Serialize)]
struct Waiting {
    #[serde(rename = "for")]
    input: String,
    since: String,
}

#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum Rule {
    Alerting(AlertingRule),
    Recording(RecordingRule),
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct AlertingRule {
    state: &'static str,
    name: String,
    query: String,
    duration: f64,
    keep_firing_for: f64,
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
    alerts: Option<Vec<Alert>>,
    health: &'static str,
    #[serde(skip_serializing_if = "String::is_empty")]
    last_error: String,
    evaluation_time: f64,
    last_evaluation: String,
    r#type: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    waiting: Option<Waiting>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RecordingRule {
    name: String,
    query: String,
    labels: BTreeMap<String, String>,
    health: &'static str,
    #[serde(skip_serializing_if = "String::is_empty")]
    last_error: String,
    evaluation_time: f64,
    last_evaluation: String,
    r#type: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    waiting: Option<Waiting>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Alert {
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
    state: &'static str,
    active_at: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    keep_firing_since: Option<String>,
    value: String,
}

/// Formats a time as RFC 3339. 0 means never and becomes Go's zero time.
pub(crate) fn time(ms: i64) -> String {
    if ms == 0 {
        return "0001-01-01T00:00:00Z".to_owned();
    }
    let mut text = String::new();
    push_utc(&mut text, ms);
    text
}

impl Waiting {
    fn new(input: String, since_ms: i64) -> Option<Self> {
        (!input.is_empty()).then(|| Self { input, since: time(since_ms) })
    }
}

impl Group {
    pub(super) fn new(group: v1::RuleGroup, include_alerts: bool) -> Self {
        Self {
            name: group.name,
            file: group.file,
            rules: group.rules.into_iter().map(|rule| Rule::new(rule, include_alerts)).collect(),
            interval: group.interval,
            limit: group.limit,
            evaluation_time: group.evaluation_time,
            last_evaluation: time(group.last_evaluation_ms),
            waiting: Waiting::new(group.waiting_for, group.waiting_since_ms),
        }
    }
}

impl Rule {
    fn new(rule: v1::Rule, include_alerts: bool) -> Self {
        let health = match (rule.last_evaluation_ms, &*rule.last_error) {
            (0, _) => "unknown",
            (_, "") => "ok",
            _ => "err",
        };
        let (labels, last_evaluation) =
            (rule.labels.into_iter().collect(), time(rule.last_evaluation_ms));
        let waiting = Waiting::new(rule.waiting_for, rule.waiting_since_ms);
        if !rule.alerting {
            return Self::Recording(RecordingRule {
                name: rule.name,
                query: rule.query,
                labels,
                health,
                last_error: rule.last_error,
                evaluation_time: rule.evaluation_time,
                last_evaluation,
                r#type: "recording",
                waiting,
            });
        }
        let state = match &rule.alerts[..] {
            [] => "inactive",
            alerts if alerts.iter().any(|alert| alert.firing) => "firing",
            _ => "pending",
        };
        Self::Alerting(AlertingRule {
            state,
            name: rule.name,
            query: rule.query,
            duration: rule.duration,
            keep_firing_for: rule.keep_firing_for,
            labels,
            annotations: rule.annotations.into_iter().collect(),
            alerts: include_alerts.then(|| rule.alerts.into_iter().map(Alert::from).collect()),
            health,
            last_error: rule.last_error,
            evaluation_time: rule.evaluation_time,
            last_evaluation,
            r#type: "alerting",
            waiting,
        })
    }
}

impl From<v1::Alert> for Alert {
    fn from(alert: v1::Alert) -> Self {
        Self {
            labels: alert.labels.into_iter().collect(),
            annotations: alert.annotations.into_iter().collect(),
            state: if alert.firing { "firing" } else { "pending" },
            active_at: time(alert.active_at_ms),
            keep_firing_since: Some(alert.keep_firing_since_ms).filter(|ms| *ms != 0).map(time),
            value: alert.value,
        }
    }
}
