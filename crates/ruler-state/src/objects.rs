//! The objects in memory, and the order of their changes.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Deserialize;

/// Maximum size of an object, enough for several hundred thousand alerts.
pub(crate) const MAX_OBJECT_BYTES: u64 = 128 << 20;
/// Time for which a deletion is remembered, so that older copies of the object do not return.
const TOMBSTONE_RETENTION_MS: i64 = 86_400_000;

/// One version of an object.
#[derive(Clone, Debug)]
pub(crate) struct Object {
    /// The time of the write, in milliseconds since the epoch. It increases with each write.
    pub(crate) version: i64,
    pub(crate) is_deleted: bool,
    pub(crate) body: Bytes,
    /// The position of this version among the changes of this process.
    pub(crate) sequence: u64,
}

/// The fields of a body that describe its version.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Header {
    saved_ms: i64,
    /// The version of a group's state in release 0.1.0, which lacks `saved_ms`.
    evaluated_ms: i64,
    deleted: bool,
}

/// The newest known version of each object, by name.
#[derive(Default)]
pub(crate) struct Objects {
    by_name: BTreeMap<String, Object>,
    /// The sequence number of the last change.
    sequence: u64,
}

impl Objects {
    pub(crate) fn get(&self, name: &str) -> Option<&Object> {
        self.by_name.get(name)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &Object)> {
        self.by_name.iter()
    }

    /// Adds an object unless the same or a newer version is known. Logs and ignores invalid objects.
    pub(crate) fn merge(&mut self, name: &str, body: Bytes) {
        // Names become file names.
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-';
        if !name.strip_suffix(".json").is_some_and(|stem| stem.chars().all(is_allowed)) {
            return;
        }
        match serde_json::from_slice(&body) {
            Ok(Header { saved_ms, evaluated_ms, deleted }) => {
                let version = if saved_ms == 0 { evaluated_ms } else { saved_ms };
                if self.get(name).is_none_or(|known| known.version < version) {
                    self.insert(name, version, deleted, body);
                }
            }
            Err(error) => tracing::error!(name, %error, "failed to parse ruler state, ignoring it"),
        }
    }

    pub(crate) fn insert(&mut self, name: &str, version: i64, is_deleted: bool, body: Bytes) {
        self.sequence += 1;
        let object = Object { version, is_deleted, body, sequence: self.sequence };
        self.by_name.insert(name.to_owned(), object);
    }

    /// Returns the objects that have changed after `sequence`, oldest change first.
    pub(crate) fn changes(&self, sequence: u64) -> Vec<(String, Object)> {
        let changed = self.iter().filter(|(_, object)| object.sequence > sequence);
        let mut changes: Vec<_> = changed.map(|(name, o)| (name.clone(), o.clone())).collect();
        changes.sort_unstable_by_key(|(_, object)| object.sequence);
        changes
    }

    /// Forgets old deletions, and returns the names of their objects.
    pub(crate) fn expire(&mut self, now_ms: i64) -> Vec<String> {
        let expired = self.by_name.extract_if(.., |_, object| {
            object.is_deleted && now_ms - object.version > TOMBSTONE_RETENTION_MS
        });
        expired.map(|(name, _)| name).collect()
    }
}
