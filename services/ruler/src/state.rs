//! The persistent state of a group: its alerts and its last evaluation time.
//!
//! The state is stored in the bucket, so that the next owner of the group can continue from it.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use varve_bucket::Bucket;
use varve_bucket::paths::{self, ObjectPath};
use varve_model::Error;
use xxhash_rust::xxh64::xxh64;

use crate::rules::GroupKey;
use varve_alerting::alerts::Alert;

/// Maximum size of a state object, enough for several hundred thousand alerts.
const MAX_BYTES: u64 = 256 << 20;

/// The JSON object that is stored for a group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct SavedState {
    /// The group's [`GroupKey::id`]. The object name is only a hash of it.
    pub(crate) group: String,
    /// The last evaluated slot, in milliseconds since the epoch.
    pub(crate) evaluated_ms: i64,
    /// The alerts, by rule identity.
    pub(crate) alerts: BTreeMap<String, Vec<Alert>>,
}

fn path(key: &GroupKey) -> ObjectPath {
    paths::rules_state().join(&format!("{:016x}.json", xxh64(key.id().as_bytes(), 0)))
}

/// Reads the state of a group, or returns `None` if it has none.
pub(crate) async fn load(bucket: &Bucket, key: &GroupKey) -> Result<Option<SavedState>, Error> {
    match bucket.get(&path(key), MAX_BYTES).await {
        Ok(bytes) => {
            let state: Result<SavedState, _> = serde_json::from_slice(&bytes);
            let state =
                state.map_err(|e| Error::invalid(format!("failed to parse {}: {e}", path(key))))?;
            // Guard against hash collisions.
            Ok(Some(state).filter(|state| state.group == key.id()))
        }
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

pub(crate) async fn save(bucket: &Bucket, key: &GroupKey, state: &SavedState) -> Result<(), Error> {
    let json = serde_json::to_vec(state).map_err(|e| Error::invalid(e.to_string()))?;
    Ok(bucket.put(&path(key), Bytes::from(json)).await?)
}

/// Deletes the state of a deleted group.
pub(crate) async fn delete(bucket: &Bucket, key: &GroupKey) -> Result<(), Error> {
    Ok(bucket.delete(&path(key)).await?)
}
