//! The persistent state of a group: its alerts and its last evaluation time.
//!
//! The state is stored in the bucket, so that the next owner of the group can continue from it.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use varve_alerting::alerts::{Alert, Alerts};
use varve_bucket::Bucket;
use varve_bucket::paths::{self, ObjectPath};
use varve_model::{Error, TenantId, is_metadata_label};
use xxhash_rust::xxh64::xxh64;

use crate::rules::{GroupKey, Signature};

/// Maximum size of a state object, enough for several hundred thousand alerts.
const MAX_BYTES: u64 = 256 << 20;
/// Maximum number of state objects that are read concurrently to find a tenant's objects.
const READ_CONCURRENCY: usize = 8;

/// The saved state of a group. Times are in milliseconds since the epoch.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct SavedState {
    /// The group's [`GroupKey::id`]. The object name is only a hash of it.
    pub(crate) group: String,
    /// The last evaluated slot, or 0.
    pub(crate) evaluated_ms: i64,
    /// The alerting rules, including removed rules whose alerts are not resolved yet.
    pub(crate) rules: Vec<RuleAlerts>,
}

/// The alerts of one rule.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RuleAlerts {
    pub(crate) signature: Signature,
    /// The time at which the rule was removed from the group.
    pub(crate) removed_ms: Option<i64>,
    pub(crate) alerts: Alerts,
}

/// The JSON form of [`SavedState`]. Earlier builds read and write it without `rules`, and use the
/// identity of a rule as its key.
#[derive(Serialize, Deserialize)]
struct StateObject {
    group: String,
    evaluated_ms: i64,
    /// The alerts, by the key of their rule.
    alerts: BTreeMap<String, Vec<Alert>>,
    #[serde(default)]
    rules: Vec<RuleEntry>,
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
    fn from(SavedState { group, evaluated_ms, rules }: SavedState) -> Self {
        let mut object = Self { group, evaluated_ms, alerts: BTreeMap::new(), rules: Vec::new() };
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
    fn from(StateObject { group, evaluated_ms, mut alerts, mut rules }: StateObject) -> Self {
        if rules.is_empty() {
            rules.extend(alerts.keys().map(|key| RuleEntry {
                signature: Signature { identity: key.clone(), ..Signature::default() },
                key: Some(key.clone()),
                removed_ms: None,
            }));
        }
        let rule = |RuleEntry { signature, key, removed_ms }| {
            let alerts = key.and_then(|key| alerts.remove(&key)).unwrap_or_default();
            RuleAlerts { signature, removed_ms, alerts: index_alerts(alerts) }
        };
        Self { group, evaluated_ms, rules: rules.into_iter().map(rule).collect() }
    }
}

/// Indexes saved alerts by their labels, without the `__type__` and `__unit__` labels that earlier
/// builds saved. If label sets become equal, the alert that has been active longest is kept.
fn index_alerts(mut saved: Vec<Alert>) -> Alerts {
    saved.sort_by_key(|alert| (alert.is_active(), Reverse(alert.active_ms)));
    let mut alerts = Alerts::new();
    for alert in saved {
        let labels = alert.labels.filter(|name| !is_metadata_label(name));
        let sent_ms = alert.sent_ms.filter(|_| labels == alert.labels);
        alerts.insert(labels.clone(), Alert { labels, sent_ms, ..alert });
    }
    alerts
}

pub(crate) fn path(key: &GroupKey) -> ObjectPath {
    paths::rules_state().join(&format!("{:016x}.json", xxh64(key.id().as_bytes(), 0)))
}

/// Returns whether an object in the state directory belongs to a group.
pub(crate) fn is_group_state(path: &ObjectPath) -> bool {
    let hash = path.file_name().strip_suffix(".json");
    hash.is_some_and(|hash| u64::from_str_radix(hash, 16).is_ok())
}

/// Reads a state object, or returns `None` if it does not exist.
pub(crate) async fn read(bucket: &Bucket, path: &ObjectPath) -> Result<Option<SavedState>, Error> {
    match bucket.get(path, MAX_BYTES).await {
        Ok(bytes) => match serde_json::from_slice::<StateObject>(&bytes) {
            Ok(object) => Ok(Some(object.into())),
            Err(error) => {
                tracing::error!(%path, %error, "failed to parse group state, ignoring its alerts");
                Ok(None)
            }
        },
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Returns the paths of the objects that hold the state of a tenant's groups.
///
/// # Errors
/// Fails if the bucket is unavailable.
pub async fn state_objects(bucket: &Bucket, tenant: &TenantId) -> Result<Vec<ObjectPath>, Error> {
    let mut all: Vec<_> =
        bucket.list(&paths::rules_state()).await?.into_iter().map(|object| object.path).collect();
    all.retain(is_group_state);
    let prefix = &format!("{tenant}\n");
    let reads = stream::iter(all).map(|path| async move {
        let is_owned = read(bucket, &path).await?.is_some_and(|s| s.group.starts_with(prefix));
        Ok::<_, Error>(is_owned.then_some(path))
    });
    let owned: Vec<_> = reads.buffer_unordered(READ_CONCURRENCY).try_collect().await?;
    Ok(owned.into_iter().flatten().collect())
}

/// Reads the state of a group, or returns `None` if it has none.
pub(crate) async fn load(bucket: &Bucket, key: &GroupKey) -> Result<Option<SavedState>, Error> {
    // Guard against hash collisions.
    Ok(read(bucket, &path(key)).await?.filter(|state| state.group == key.id()))
}

pub(crate) async fn save(bucket: &Bucket, key: &GroupKey, state: SavedState) -> Result<(), Error> {
    let json = serde_json::to_vec(&StateObject::from(state));
    let json = json.map_err(|e| Error::invalid(e.to_string()))?;
    Ok(bucket.put(&path(key), Bytes::from(json)).await?)
}

/// Deletes the state of a deleted group.
pub(crate) async fn delete(bucket: &Bucket, key: &GroupKey) -> Result<(), Error> {
    Ok(bucket.delete(&path(key)).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const EARLIER_BUILD: &str = r#"{"group":"g","evaluated_ms":9,"alerts":{"alert A {}":[{
        "labels":{"alertname":"A"},"annotations":{},"value":"1e+00","active_ms":3,"fired_ms":5,
        "resolved_ms":null,"kept_ms":null,"sent_ms":5}]}}"#;

    fn parse(json: &str) -> SavedState {
        serde_json::from_str::<StateObject>(json).unwrap().into()
    }

    #[test]
    fn state_of_an_earlier_build_is_readable() {
        let [rule] = &parse(EARLIER_BUILD).rules[..] else { panic!("expected one rule") };
        assert_eq!(rule.signature.identity, "alert A {}");
        assert_eq!(rule.alerts.values().map(|alert| alert.active_ms).collect::<Vec<_>>(), [3]);
    }

    #[test]
    fn saved_alerts_lose_reserved_labels_and_keep_their_start() {
        let alert = |label: &str, active_ms: i64, resolved_ms: Option<i64>| {
            serde_json::json!({
                "labels": {"alertname": "A", label: "gauge"}, "annotations": {}, "value": "1e+00",
                "active_ms": active_ms, "fired_ms": 5, "resolved_ms": resolved_ms, "sent_ms": 5,
            })
        };
        let all =
            [alert("__type__", 3, None), alert("__unit__", 4, None), alert("__unit__", 1, Some(2))];
        let saved =
            serde_json::json!({"group": "g", "evaluated_ms": 9, "alerts": {"alert A {}": all}});
        let mut expected = parse(EARLIER_BUILD);
        expected.rules[0].alerts.values_mut().for_each(|alert| alert.sent_ms = None);
        assert_eq!(parse(&saved.to_string()), expected);
    }

    #[test]
    fn rules_with_the_same_identity_are_saved_separately() {
        let mut state = parse(EARLIER_BUILD);
        let mut second = RuleAlerts { removed_ms: Some(8), ..state.rules[0].clone() };
        second.alerts.values_mut().for_each(|alert| alert.active_ms = 4);
        state.rules.extend([RuleAlerts { alerts: Alerts::new(), ..second.clone() }, second]);
        let json = serde_json::to_string(&StateObject::from(state.clone())).unwrap();
        assert_eq!(parse(&json), state);
    }
}
