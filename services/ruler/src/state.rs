//! The persistent state of a group: its alerts and its last evaluation time.
//!
//! The state is stored in the bucket, so that the next owner of the group can continue from it.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use varve_alerting::alerts::{Alert, Alerts};
use varve_bucket::Bucket;
use varve_bucket::paths::{self, ObjectPath};
use varve_model::{Error, TenantId};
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

/// The JSON form of [`SavedState`].
#[derive(Serialize, Deserialize)]
struct StateObject {
    group: String,
    evaluated_ms: i64,
    /// The alerts, by the key of their rule.
    alerts: BTreeMap<String, Vec<Alert>>,
    /// The rules. Only the objects of builds before 0.1.0 lack this field.
    rules: Option<Vec<RuleEntry>>,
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
        let mut object = Self { group, evaluated_ms, alerts: BTreeMap::new(), rules: None };
        let entries = object.rules.insert(Vec::new());
        for (i, RuleAlerts { signature, removed_ms, alerts }) in rules.into_iter().enumerate() {
            let identity = &signature.identity;
            let key = (!alerts.is_empty()).then(|| match object.alerts.contains_key(identity) {
                true => format!("{identity} {i}"),
                false => identity.clone(),
            });
            object.alerts.extend(key.clone().map(|key| (key, alerts.into_values().collect())));
            entries.push(RuleEntry { signature, key, removed_ms });
        }
        object
    }
}

fn decode(json: &[u8]) -> Result<SavedState, String> {
    let StateObject { group, evaluated_ms, mut alerts, rules } =
        serde_json::from_slice(json).map_err(|e| e.to_string())?;
    let rules =
        rules.ok_or("alert state without `rules` predates release 0.1.0 and is not supported")?;
    let rule = |RuleEntry { signature, key, removed_ms }| {
        let alerts = key.and_then(|key| alerts.remove(&key)).unwrap_or_default();
        let alerts = alerts.into_iter().map(|alert| (alert.labels.clone(), alert)).collect();
        RuleAlerts { signature, removed_ms, alerts }
    };
    Ok(SavedState { group, evaluated_ms, rules: rules.into_iter().map(rule).collect() })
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
        Ok(bytes) => match decode(&bytes) {
            Ok(state) => Ok(Some(state)),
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

    const SAVED: &str = r#"{"group":"g","evaluated_ms":9,"alerts":{"alert A {}":[{
        "labels":{"alertname":"A"},"annotations":{},"value":"1e+00","active_ms":3,"fired_ms":5,
        "resolved_ms":null,"kept_ms":null,"sent_ms":5}]},"rules":[{"identity":"alert A {}",
        "expr":"up","for_ms":0,"key":"alert A {}","removed_ms":null}]}"#;

    fn parse(json: &str) -> SavedState {
        decode(json.as_bytes()).unwrap()
    }

    #[test]
    fn state_of_the_first_release_is_readable() {
        let [rule] = &parse(SAVED).rules[..] else { panic!("expected one rule") };
        assert_eq!(rule.signature.identity, "alert A {}");
        assert_eq!(rule.alerts.values().map(|alert| alert.active_ms).collect::<Vec<_>>(), [3]);
    }

    #[test]
    fn state_without_rules_is_rejected_unlike_an_empty_list() {
        let error = decode(br#"{"group":"g","evaluated_ms":9,"alerts":{}}"#).unwrap_err();
        assert!(error.contains("without `rules` predates release 0.1.0"), "{error}");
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
