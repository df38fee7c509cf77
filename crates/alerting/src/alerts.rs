//! The state of an alerting rule's alerts across evaluations.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use varve_model::Labels;
use varve_wire::v1;

/// The label that distinguishes the alerts of different tenants.
pub(crate) const TENANT_LABEL: &str = "varve_tenant";
/// Time for which a resolved alert is retained and resent.
const RESOLVED_RETENTION_MS: i64 = 15 * 60_000;

/// One alert. Times are in milliseconds since the epoch.
///
/// This type is stored in the bucket as JSON, so its serialized field names must not change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Alert {
    /// The labels that identify the alert, including `alertname`.
    #[serde(serialize_with = "serialize_labels", deserialize_with = "deserialize_labels")]
    pub labels: Labels,
    /// The expanded annotations.
    pub annotations: BTreeMap<String, String>,
    /// The latest sample value, formatted as Go formats it.
    pub value: String,
    /// The time at which the condition began to hold.
    pub active_ms: i64,
    /// The time at which the alert began to fire, or `None` while it is pending.
    pub fired_ms: Option<i64>,
    /// The time at which the alert was resolved.
    pub resolved_ms: Option<i64>,
    /// The time at which the condition stopped holding, if the alert still fires because of
    /// `keep_firing_for`.
    #[serde(rename = "kept_ms")]
    pub keep_firing_since_ms: Option<i64>,
    /// The time at which the alert was last sent to the Alertmanagers in its current state.
    pub sent_ms: Option<i64>,
    /// Whether the alert is sent with its tenant as a label, or `None` before the alert is first sent.
    /// The choice is final, because Alertmanager would resolve the alert with the previous labels.
    #[serde(default = "without_tenant_label")]
    pub has_tenant_label: Option<bool>,
}

/// The result of one evaluation for an alert whose condition holds.
#[derive(Clone, Debug, PartialEq)]
pub struct Condition {
    /// The expanded annotations.
    pub annotations: BTreeMap<String, String>,
    /// The sample value, formatted as Go formats it.
    pub value: String,
}

/// The alert conditions that hold in one evaluation, by alert labels.
pub type Conditions = BTreeMap<Labels, Condition>;

/// The alerts of a rule, by alert labels.
pub type Alerts = BTreeMap<Labels, Alert>;

/// The `for` and `keep_firing_for` durations of a rule, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Durations {
    /// Time for which the condition must hold before the alert fires (`for`).
    pub for_ms: i64,
    /// Time for which the alert keeps firing after the condition ends (`keep_firing_for`).
    pub keep_firing_for_ms: i64,
}

impl Alert {
    /// Returns whether the alert is pending or firing.
    pub fn is_active(&self) -> bool {
        self.resolved_ms.is_none()
    }

    /// Returns whether the alert is waiting for its `for` duration to pass.
    pub fn is_pending(&self) -> bool {
        self.fired_ms.is_none()
    }

    /// Returns whether the alert is firing.
    pub fn is_firing(&self) -> bool {
        self.fired_ms.is_some() && self.is_active()
    }

    /// Resolves the alert, and makes it due. A late evaluation can precede the last resend.
    fn resolve(&mut self, at: i64) {
        (self.resolved_ms, self.sent_ms) = (Some(at), None);
    }

    /// Returns whether the alert must be sent at `at`. Pending alerts are never sent.
    pub(crate) fn is_due(&self, at: i64, resend_delay: i64) -> bool {
        let Some(sent) = self.sent_ms else { return self.fired_ms.is_some() };
        let is_outdated = self.resolved_ms.is_some_and(|ms| at - ms > RESOLVED_RETENTION_MS);
        self.resolved_ms.is_some_and(|resolved| resolved > sent)
            || (sent + resend_delay < at && !is_outdated)
    }
}

impl From<Alert> for v1::Alert {
    fn from(alert: Alert) -> Self {
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        Self {
            firing: alert.is_firing(),
            labels: alert.labels.iter().map(owned).collect(),
            annotations: alert.annotations.into_iter().collect(),
            active_at_ms: alert.active_ms,
            keep_firing_since_ms: alert.keep_firing_since_ms.unwrap_or(0),
            value: alert.value,
        }
    }
}

/// Updates `alerts` with the `conditions` that hold in the evaluation at `at`.
///
/// A new condition creates a pending alert, which fires after `durations.for_ms`. If the condition
/// ends, a pending alert is removed and a firing alert is resolved after
/// `durations.keep_firing_for_ms`.
pub fn update(alerts: &mut Alerts, conditions: &Conditions, at: i64, durations: Durations) {
    for (labels, condition) in conditions {
        let existing = alerts.get_mut(labels).filter(|alert| alert.is_active());
        if let Some(alert) = existing {
            alert.annotations.clone_from(&condition.annotations);
            alert.value.clone_from(&condition.value);
            alert.keep_firing_since_ms = None;
            continue;
        }
        let alert = Alert {
            labels: labels.clone(),
            annotations: condition.annotations.clone(),
            value: condition.value.clone(),
            active_ms: at,
            fired_ms: None,
            resolved_ms: None,
            keep_firing_since_ms: None,
            sent_ms: None,
            has_tenant_label: None,
        };
        alerts.insert(labels.clone(), alert);
    }
    alerts.retain(|labels, alert| {
        if conditions.contains_key(labels) {
            if alert.fired_ms.is_none() && at - alert.active_ms >= durations.for_ms {
                (alert.fired_ms, alert.has_tenant_label) = (Some(at), None);
            }
            return true;
        }
        if let Some(resolved) = alert.resolved_ms {
            return at - resolved <= RESOLVED_RETENTION_MS;
        }
        if alert.fired_ms.is_none() {
            return false;
        }
        if durations.keep_firing_for_ms == 0
            || at - *alert.keep_firing_since_ms.get_or_insert(at) >= durations.keep_firing_for_ms
        {
            alert.resolve(at);
        }
        true
    });
}

/// Returns the conditions of the active alerts named `name`.
pub fn active_conditions(alerts: &Alerts, name: &str) -> Conditions {
    let active = alerts.values().filter(|alert| alert.is_active());
    let named = active.filter(|alert| alert.labels.get("alertname") == name);
    let condition = |alert: &Alert| Condition {
        annotations: alert.annotations.clone(),
        value: alert.value.clone(),
    };
    named.map(|alert| (alert.labels.clone(), condition(alert))).collect()
}

/// Resolves all firing alerts and removes pending ones. Used when a rule is deleted or exceeds its
/// limit.
pub fn resolve_all(alerts: &mut Alerts, at: i64) {
    alerts.retain(|_, alert| alert.fired_ms.is_some());
    for alert in alerts.values_mut().filter(|alert| alert.is_active()) {
        alert.resolve(at);
    }
}

/// Release 0.1.0 sent all alerts without the tenant label.
fn without_tenant_label() -> Option<bool> {
    Some(false)
}

pub(crate) fn serialize_labels<S: Serializer>(labels: &Labels, to: S) -> Result<S::Ok, S::Error> {
    to.collect_map(labels)
}

fn deserialize_labels<'de, D: Deserializer<'de>>(from: D) -> Result<Labels, D::Error> {
    let pairs = BTreeMap::<String, String>::deserialize(from)?;
    Labels::from_pairs(pairs).map_err(serde::de::Error::custom)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;

    /// Simulates one evaluation per minute. `holds` has one character per minute, which is `1` if
    /// the condition holds. Returns two strings in the same layout: the alert state (pending,
    /// firing or resolved), and the minutes in which a notification is sent.
    fn simulate(holds: &str, durations: Durations) -> (String, String) {
        let labels = Labels::from_pairs([("alertname", "A")]).unwrap();
        let condition = Condition { annotations: BTreeMap::new(), value: "1".to_owned() };
        let (mut alerts, mut states, mut sent) = (Alerts::new(), String::new(), String::new());
        for (i, holds) in (0..).zip(holds.chars()) {
            let at = i * MINUTE;
            let condition = (holds == '1').then(|| (labels.clone(), condition.clone()));
            update(&mut alerts, &condition.into_iter().collect(), at, durations);
            let alert = alerts.get_mut(&labels);
            states.push(match &alert {
                None => '-',
                Some(alert) if alert.is_firing() => 'f',
                Some(alert) if alert.is_active() => 'p',
                Some(_) => 'r',
            });
            let due = alert.filter(|alert| alert.is_due(at, MINUTE));
            sent.push(if due.is_some() { 's' } else { '-' });
            due.into_iter().for_each(|alert| alert.sent_ms = Some(at));
        }
        (states, sent)
    }

    #[test]
    fn alert_goes_from_pending_to_firing_to_resolved_and_is_resent() {
        let minutes = |pending: i64, firing: i64| Durations {
            for_ms: pending * MINUTE,
            keep_firing_for_ms: firing * MINUTE,
        };
        let (states, sent) = simulate("111110000000000000000000", minutes(2, 0));
        assert_eq!(states, "ppfffrrrrrrrrrrrrrrrr---");
        // An alert is resent only when strictly more than the resend delay has passed.
        assert_eq!(sent, "--s-ss-s-s-s-s-s-s-s----");
        assert_eq!(simulate("0100", minutes(0, 0)).0, "-frr");
        assert_eq!(
            simulate("0100", minutes(1, 0)).0,
            "-p--",
            "an alert that never fired is removed"
        );
        assert_eq!(simulate("1000010000", minutes(0, 3)).0, "ffffrffffr");
        assert_eq!(simulate("10011", minutes(0, 0)), ("frrff".to_owned(), "ss-s-".to_owned()));
    }

    #[test]
    fn alerts_round_trip_through_json() {
        let labels = Labels::from_pairs([("alertname", "A"), ("a.b", "ü")]).unwrap();
        let condition = Condition { annotations: BTreeMap::new(), value: "1e+06".to_owned() };
        let mut alerts = Alerts::new();
        update(&mut alerts, &[(labels, condition)].into(), 5, Durations::default());
        let all: Vec<&Alert> = alerts.values().collect();
        let json = serde_json::to_string(&all).unwrap();
        let read: Vec<Alert> = serde_json::from_str(&json).unwrap();
        assert_eq!(read.iter().collect::<Vec<_>>(), all, "{json}");
    }
}
