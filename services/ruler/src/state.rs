//! The persistent state of a group: its alerts and its last evaluation time.
//!
//! The state is kept in the state store, so that the next owner of the group can continue from it.

use std::collections::{BTreeMap, BTreeSet};

use futures::stream::{self, StreamExt, TryStreamExt};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use varve_alerting::alerts::{Alert, Alerts};
use varve_bucket::Bucket;
use varve_bucket::paths::{self, ObjectPath};
use varve_model::{Error, TenantId};
use xxhash_rust::xxh64::xxh64;

use crate::checkpoint::Backlog;
use crate::rules::{Group, Signature};

/// Maximum size of a state object, enough for several hundred thousand alerts.
const MAX_BYTES: u64 = 256 << 20;
/// Maximum number of state objects that are read concurrently to find a tenant's objects.
const READ_CONCURRENCY: usize = 8;

/// The part of a [`SavedState`] that is fast to parse, because it has no alerts.
pub(crate) type StateSummary = SavedState<IgnoredAny>;

/// The saved state of a group. Times are in milliseconds since the epoch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct SavedState<A = BTreeMap<String, Vec<Alert>>> {
    /// The ID of the group's key. The object name is only a hash of it.
    pub(crate) group: String,
    /// The last evaluated slot, or 0.
    pub(crate) evaluated_ms: i64,
    /// The alerts, by the key of their rule.
    pub(crate) alerts: A,
    /// The alerting rules, including removed rules whose alerts are not resolved yet.
    pub(crate) rules: Vec<SavedRule>,
    /// The first missed slot that has not been caught up.
    pub(crate) missed_since_ms: Option<i64>,
    /// The output of the last evaluation. Release 0.1.0 does not save it.
    pub(crate) output: Option<Output>,
    /// The rules that are behind. Release 0.2.0 saves only `missed_since_ms`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) backlogs: Vec<Backlog>,
    /// The time at which outdated alerts were discarded. Earlier slots send no notifications.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) alerts_restart_ms: Option<i64>,
}

/// An alerting rule in a [`SavedState`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SavedRule {
    #[serde(flatten)]
    pub(crate) signature: Signature,
    /// The rule's key in [`SavedState::alerts`], if the rule has alerts.
    key: Option<String>,
    /// The time at which the rule was removed from the group.
    pub(crate) removed_ms: Option<i64>,
}

/// A description of the samples that one evaluation has written.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Output {
    pub(crate) metrics: BTreeSet<String>,
    /// The timestamp of the samples.
    pub(crate) time_ms: i64,
    /// The timing of the group. Release 0.2.0 does not save it.
    pub(crate) timing: Option<Timing>,
}

/// The evaluation interval and the query offset of a group.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Timing {
    pub(crate) interval_ms: i64,
    pub(crate) offset_ms: i64,
}

impl Output {
    pub(crate) fn new(group: &Group, metrics: BTreeSet<String>, time_ms: i64) -> Self {
        let timing = Timing { interval_ms: group.interval, offset_ms: group.offset };
        Self { metrics, time_ms, timing: Some(timing) }
    }
}

impl SavedState {
    /// Appends a rule with a copy of its alerts.
    pub(crate) fn push(&mut self, signature: Signature, removed_ms: Option<i64>, alerts: &Alerts) {
        let identity = &signature.identity;
        let key = (!alerts.is_empty()).then(|| match self.alerts.contains_key(identity) {
            true => format!("{identity} {}", self.rules.len()),
            false => identity.clone(),
        });
        self.alerts.extend(key.clone().map(|key| (key, alerts.values().cloned().collect())));
        self.rules.push(SavedRule { signature, key, removed_ms });
    }

    /// Removes and returns all rules with their alerts.
    pub(crate) fn take_rules(&mut self) -> impl Iterator<Item = RuleAlerts> {
        self.rules.drain(..).map(|SavedRule { signature, key, removed_ms }| {
            let alerts = key.and_then(|key| self.alerts.remove(&key)).unwrap_or_default();
            let alerts = alerts.into_iter().map(|alert| (alert.labels.clone(), alert)).collect();
            RuleAlerts { signature, removed_ms, alerts }
        })
    }

    pub(crate) fn alerts_of(&self, rule: &SavedRule) -> &[Alert] {
        rule.key.as_ref().and_then(|key| self.alerts.get(key)).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn has_active_alerts(&self) -> bool {
        self.rules.iter().flat_map(|rule| self.alerts_of(rule)).any(Alert::is_active)
    }

    /// Returns a text that changes with the fields that affect the next evaluation. Annotations and
    /// send times do not. The text is empty for a group without alerts.
    pub(crate) fn fingerprint(&self) -> String {
        let alert_fields = |alert: &Alert| {
            let Alert { active_ms, fired_ms, resolved_ms, keep_firing_since_ms, .. } = alert;
            let times = (active_ms, fired_ms, resolved_ms, keep_firing_since_ms);
            format!("{:?}", (&alert.labels, alert.has_tenant_label, times))
        };
        let mut fingerprint = String::new();
        if self.rules.iter().any(|rule| !self.alerts_of(rule).is_empty()) {
            for rule in &self.rules {
                fingerprint.push_str(&format!("{:?}", (&rule.signature, rule.removed_ms)));
                fingerprint.extend(self.alerts_of(rule).iter().map(alert_fields));
            }
        }
        fingerprint
    }
}

/// The alerts of one rule.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RuleAlerts {
    pub(crate) signature: Signature,
    /// The time at which the rule was removed from the group.
    pub(crate) removed_ms: Option<i64>,
    pub(crate) alerts: Alerts,
}

/// Returns the name of the state object of the group with the given ID.
pub(crate) fn name(id: &str) -> String {
    format!("{:016x}.json", xxh64(id.as_bytes(), 0))
}

/// Returns whether an object of the state store belongs to a group.
pub(crate) fn is_group_state(name: &str) -> bool {
    name.strip_suffix(".json").is_some_and(|hash| u64::from_str_radix(hash, 16).is_ok())
}

/// Returns whether an object of the state store holds the state of one of a tenant's groups.
pub fn is_state_of(json: &[u8], tenant: &TenantId) -> bool {
    serde_json::from_slice(json)
        .is_ok_and(|saved: SavedState| saved.group.starts_with(&format!("{tenant}\n")))
}

/// Returns the paths of the objects in the bucket that hold the state of a tenant's groups.
///
/// # Errors
/// Fails if the bucket is unavailable.
pub async fn state_objects(bucket: &Bucket, tenant: &TenantId) -> Result<Vec<ObjectPath>, Error> {
    let mut all: Vec<_> =
        bucket.list(&paths::rules_state()).await?.into_iter().map(|object| object.path).collect();
    all.retain(|path| is_group_state(path.file_name()));
    let reads = stream::iter(all).map(|path| async move {
        let is_owned = match bucket.get(&path, MAX_BYTES).await {
            Ok(json) => is_state_of(&json, tenant),
            Err(error) if error.is_not_found() => false,
            Err(error) => return Err(error.into()),
        };
        Ok::<_, Error>(is_owned.then_some(path))
    });
    let owned: Vec<_> = reads.buffer_unordered(READ_CONCURRENCY).try_collect().await?;
    Ok(owned.into_iter().flatten().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAVED: &str = r#"{"group":"g","evaluated_ms":9,"alerts":{"alert A {}":[{
        "labels":{"alertname":"A"},"annotations":{},"value":"1e+00","active_ms":3,"fired_ms":5,
        "resolved_ms":null,"kept_ms":null,"sent_ms":5}]},"rules":[{"identity":"alert A {}",
        "expr":"up","for_ms":0,"key":"alert A {}","removed_ms":null}]}"#;

    fn parse(json: &str) -> SavedState {
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn state_of_the_first_release_is_readable() {
        let rules: Vec<_> = parse(SAVED).take_rules().collect();
        let [rule] = &rules[..] else { panic!("expected one rule") };
        assert_eq!(rule.signature.identity, "alert A {}");
        assert_eq!(rule.alerts.values().map(|alert| alert.active_ms).collect::<Vec<_>>(), [3]);
        assert!(rule.alerts.values().all(|alert| alert.has_tenant_label == Some(false)));
    }

    #[test]
    fn state_without_rules_is_rejected_unlike_an_empty_list() {
        let json = r#"{"group":"g","evaluated_ms":9,"alerts":{}}"#;
        let error = serde_json::from_str::<SavedState>(json).unwrap_err().to_string();
        assert!(error.contains("missing field `rules`"), "{error}");
        let empty: SavedState = SavedState::default();
        assert_eq!(parse(&serde_json::to_string(&empty).unwrap()), empty);
    }

    #[test]
    fn rules_with_the_same_identity_are_saved_separately() {
        let mut state = parse(SAVED);
        let first = state.take_rules().next().unwrap();
        let mut second = RuleAlerts { removed_ms: Some(8), ..first.clone() };
        second.alerts.values_mut().for_each(|alert| alert.active_ms = 4);
        let rules = [first, RuleAlerts { alerts: Alerts::new(), ..second.clone() }, second];
        for rule in &rules {
            state.push(rule.signature.clone(), rule.removed_ms, &rule.alerts);
        }
        let mut read = parse(&serde_json::to_string(&state).unwrap());
        assert_eq!(read, state);
        assert_eq!(Vec::from_iter(read.take_rules()), rules);
    }
}
