//! The persistent state of a group: its alerts and its last evaluation time.
//!
//! The state is kept in the state store, so that the next owner of the group can continue from it.

use std::collections::{BTreeMap, BTreeSet};

use futures::stream::{self, StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use varve_alerting::alerts::{Alert, Alerts};
use varve_bucket::Bucket;
use varve_bucket::paths::{self, ObjectPath};
use varve_model::{Error, TenantId};
use xxhash_rust::xxh64::xxh64;

use crate::checkpoint::Backlog;
use crate::rules::Signature;

/// Maximum size of a state object, enough for several hundred thousand alerts.
const MAX_BYTES: u64 = 256 << 20;
/// Maximum number of state objects that are read concurrently to find a tenant's objects.
const READ_CONCURRENCY: usize = 8;

/// The saved state of a group. Times are in milliseconds since the epoch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(into = "StateObject", from = "StateObject")]
pub(crate) struct SavedState {
    /// The ID of the group's key. The object name is only a hash of it.
    pub(crate) group: String,
    /// The last evaluated slot, or 0.
    pub(crate) evaluated_ms: i64,
    /// The alerting rules, including removed rules whose alerts are not resolved yet.
    pub(crate) rules: Vec<RuleAlerts>,
    /// The first missed slot that has not been caught up.
    pub(crate) missed_since_ms: Option<i64>,
    /// The output of the last evaluation. Release 0.1.0 does not save it.
    pub(crate) output: Option<Output>,
    /// The rules that are behind. Release 0.2.0 saves only `missed_since_ms`.
    pub(crate) backlogs: Vec<Backlog>,
}

/// A description of the samples that one evaluation has written.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Output {
    pub(crate) metrics: BTreeSet<String>,
    /// The timestamp of the samples.
    pub(crate) time_ms: i64,
}

impl SavedState {
    pub(crate) fn has_active_alerts(&self) -> bool {
        self.rules.iter().flat_map(|rule| rule.alerts.values()).any(Alert::is_active)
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
        if self.rules.iter().any(|rule| !rule.alerts.is_empty()) {
            for rule in &self.rules {
                fingerprint.push_str(&format!("{:?}", (&rule.signature, rule.removed_ms)));
                fingerprint.extend(rule.alerts.values().map(alert_fields));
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

/// The part of a [`SavedState`] that identifies its group and rules. It is fast to parse, because it
/// has no alerts.
#[derive(Deserialize)]
pub(crate) struct StateSummary {
    pub(crate) group: String,
    #[serde(default)]
    rules: Vec<RuleSummary>,
}

#[derive(Deserialize)]
struct RuleSummary {
    identity: String,
}

impl StateSummary {
    /// Returns whether the state has a rule with the given [`Signature::identity`].
    pub(crate) fn has_rule(&self, identity: &str) -> bool {
        self.rules.iter().any(|rule| rule.identity == identity)
    }
}

/// The JSON form of [`SavedState`].
#[derive(Serialize, Deserialize)]
struct StateObject {
    group: String,
    evaluated_ms: i64,
    /// The alerts, by the key of their rule.
    alerts: BTreeMap<String, Vec<Alert>>,
    rules: Vec<RuleEntry>,
    missed_since_ms: Option<i64>,
    output: Option<Output>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    backlogs: Vec<Backlog>,
}

#[derive(Serialize, Deserialize)]
struct RuleEntry {
    #[serde(flatten)]
    signature: Signature,
    /// The rule's key in [`StateObject::alerts`], if the rule has alerts.
    key: Option<String>,
    removed_ms: Option<i64>,
}

impl From<SavedState> for StateObject {
    fn from(state: SavedState) -> Self {
        let SavedState { group, evaluated_ms, rules, missed_since_ms, output, backlogs } = state;
        let mut object = Self {
            group,
            evaluated_ms,
            alerts: BTreeMap::new(),
            rules: Vec::new(),
            missed_since_ms,
            output,
            backlogs,
        };
        for (i, RuleAlerts { signature, removed_ms, alerts }) in rules.into_iter().enumerate() {
            let identity = &signature.identity;
            let key = (!alerts.is_empty()).then(|| match object.alerts.contains_key(identity) {
                true => format!("{identity} {i}"),
                false => identity.clone(),
            });
            object.alerts.extend(key.clone().map(|key| (key, alerts.into_values().collect())));
            object.rules.push(RuleEntry { signature, key, removed_ms });
        }
        object
    }
}

impl From<StateObject> for SavedState {
    fn from(object: StateObject) -> Self {
        let StateObject {
            group,
            evaluated_ms,
            mut alerts,
            rules,
            missed_since_ms,
            output,
            backlogs,
        } = object;
        let rule = |RuleEntry { signature, key, removed_ms }| {
            let alerts = key.and_then(|key| alerts.remove(&key)).unwrap_or_default();
            let alerts = alerts.into_iter().map(|alert| (alert.labels.clone(), alert)).collect();
            RuleAlerts { signature, removed_ms, alerts }
        };
        let rules = rules.into_iter().map(rule).collect();
        Self { group, evaluated_ms, rules, missed_since_ms, output, backlogs }
    }
}

/// Returns the name of the state object of the group with the given ID.
pub(crate) fn name(id: &str) -> String {
    format!("{:016x}.json", xxh64(id.as_bytes(), 0))
}

/// Returns whether an object of the state store belongs to a group.
pub(crate) fn is_group_state(name: &str) -> bool {
    name.strip_suffix(".json").is_some_and(|hash| u64::from_str_radix(hash, 16).is_ok())
}

/// Returns the paths of the objects in the bucket that hold the state of a tenant's groups.
///
/// # Errors
/// Fails if the bucket is unavailable.
pub async fn state_objects(bucket: &Bucket, tenant: &TenantId) -> Result<Vec<ObjectPath>, Error> {
    let mut all: Vec<_> =
        bucket.list(&paths::rules_state()).await?.into_iter().map(|object| object.path).collect();
    all.retain(|path| is_group_state(path.file_name()));
    let prefix = &format!("{tenant}\n");
    let reads = stream::iter(all).map(|path| async move {
        let saved = match bucket.get(&path, MAX_BYTES).await {
            Ok(json) => serde_json::from_slice::<StateObject>(&json).ok(),
            Err(error) if error.is_not_found() => None,
            Err(error) => return Err(error.into()),
        };
        let is_owned = saved.is_some_and(|saved| saved.group.starts_with(prefix));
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
        let [rule] = &parse(SAVED).rules[..] else { panic!("expected one rule") };
        assert_eq!(rule.signature.identity, "alert A {}");
        assert_eq!(rule.alerts.values().map(|alert| alert.active_ms).collect::<Vec<_>>(), [3]);
        assert!(rule.alerts.values().all(|alert| alert.has_tenant_label == Some(false)));
    }

    #[test]
    fn state_without_rules_is_rejected_unlike_an_empty_list() {
        let json = r#"{"group":"g","evaluated_ms":9,"alerts":{}}"#;
        let error = serde_json::from_str::<SavedState>(json).unwrap_err().to_string();
        assert!(error.contains("missing field `rules`"), "{error}");
        let empty = serde_json::to_string(&StateObject::from(SavedState::default())).unwrap();
        assert_eq!(parse(&empty), SavedState::default());
    }

    #[test]
    fn rules_with_the_same_identity_are_saved_separately() {
        let mut state = parse(SAVED);
        let mut second = RuleAlerts { removed_ms: Some(8), ..state.rules[0].clone() };
        second.alerts.values_mut().for_each(|alert| alert.active_ms = 4);
        state.rules.extend([RuleAlerts { alerts: Alerts::new(), ..second.clone() }, second]);
        let json = serde_json::to_string(&StateObject::from(state.clone())).unwrap();
        assert_eq!(parse(&json), state);
    }
}
