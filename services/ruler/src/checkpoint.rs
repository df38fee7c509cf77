//! The position of each group in its schedule.
//!
//! A position changes with every evaluation, so each process saves the positions of all its groups
//! as one object, its *checkpoint*. The next owner of a group continues from its position, and
//! groups that read the output of the group wait for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use varve_ruler_state::{StateStore, Upload};
use varve_runtime::random_bytes;

use crate::missing_results::MissingResults;
use crate::rules::GroupKey;
use crate::state::Output;

const NAME_PREFIX: &str = "checkpoint-";
/// Interval between saves while no group is late.
const SAVE_INTERVAL_MS: i64 = 5_000;
/// Time by which a group may be overdue without counting as late. It exceeds the time until other
/// rulers see a new position.
pub(crate) const ON_TIME_MS: i64 = 15_000;
/// Time without a save after which a process is no longer expected to advance its groups.
const MAX_LIVE_AGE_MS: i64 = 60_000;
/// Time without a save after which a checkpoint is deleted. Its groups have new owners by then.
const RETENTION_MS: i64 = 10 * 60_000;

/// The position of one group. Times are in milliseconds since the epoch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Position {
    /// The last evaluated slot, or 0.
    pub(crate) evaluated_ms: i64,
    /// The version of the saved state that is valid up to `evaluated_ms`.
    pub(crate) state_version: i64,
    /// The first slot that the group has not attempted yet.
    pub(crate) next_ms: i64,
    /// The first missed slot that has not been caught up.
    pub(crate) missed_since_ms: Option<i64>,
    pub(crate) output: Option<Output>,
    /// The results that the group has not caught up on yet.
    pub(crate) missing: MissingResults,
    /// The names of the recording rules whose last result was partly refused.
    pub(crate) refused: BTreeSet<String>,
}

#[derive(Default, Serialize, Deserialize)]
struct Checkpoint {
    /// The positions by [`GroupKey::id`].
    groups: BTreeMap<String, Position>,
}

/// The checkpoints of all processes.
pub(crate) struct Checkpoints {
    /// The name of this process's checkpoint. A restart must not overwrite the previous one.
    name: String,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    own: Checkpoint,
    /// The groups in `own` that have moved to another ruler, with the time of the move.
    handed_over: BTreeMap<String, i64>,
    saved_ms: i64,
    /// Whether a group was added or removed since the last save.
    has_other_groups: bool,
    /// Whether a late group has advanced since the last save.
    has_late_progress: bool,
    /// The versions and contents of the other checkpoints, by name.
    others: BTreeMap<String, (i64, Arc<Checkpoint>)>,
    /// The time since which this process has been in contact with the majority.
    connected_ms: Option<i64>,
}

impl Checkpoints {
    pub(crate) fn new() -> Self {
        let name = format!("{NAME_PREFIX}{:016x}.json", u64::from_le_bytes(random_bytes()));
        Self { name, inner: Mutex::default() }
    }

    /// Sets the position of a group that this process evaluates.
    pub(crate) fn set(&self, key: &GroupKey, position: Position, now: i64) {
        let mut inner = self.inner.lock();
        let was_late = |old: &Position| old.next_ms < now - ON_TIME_MS;
        inner.has_late_progress |= inner.own.groups.get(&key.id()).is_some_and(was_late);
        inner.has_other_groups |= inner.own.groups.insert(key.id(), position).is_none();
        inner.handed_over.remove(&key.id());
    }

    /// Removes the position of a group that no longer exists.
    pub(crate) fn remove(&self, key: &GroupKey) {
        let mut inner = self.inner.lock();
        inner.has_other_groups |= inner.own.groups.remove(&key.id()).is_some();
    }

    /// Records that a group has moved to another ruler.
    ///
    /// The position stays live for as long as after a crash, so that the group's readers keep waiting
    /// until the new owner has reported a position.
    pub(crate) fn hand_over(&self, key: &GroupKey, now: i64) {
        self.inner.lock().handed_over.insert(key.id(), now);
    }

    /// Returns the most advanced position of a group in any checkpoint.
    pub(crate) fn latest(&self, id: &str) -> Option<Position> {
        self.inner.lock().latest(id, i64::MIN).cloned()
    }

    /// Reads the position of a group that a running process evaluates, or is about to take over.
    pub(crate) fn live<T>(&self, id: &str, now: i64, read: impl Fn(&Position) -> T) -> Option<T> {
        let inner = self.inner.lock();
        let is_starting = inner.connected_ms.is_none_or(|since| now - since < MAX_LIVE_AGE_MS);
        inner.latest(id, if is_starting { i64::MIN } else { now - MAX_LIVE_AGE_MS }).map(read)
    }

    /// Returns the IDs of the groups in all checkpoints.
    pub(crate) fn ids(&self) -> BTreeSet<String> {
        let inner = self.inner.lock();
        let others = inner.others.values().map(|(_, checkpoint)| &**checkpoint);
        others
            .chain([&inner.own])
            .flat_map(|checkpoint| checkpoint.groups.keys().cloned())
            .collect()
    }

    /// Reads the checkpoints of the other processes from the store.
    pub(crate) fn load(&self, store: &StateStore) {
        let known = self.inner.lock().others.clone();
        let mut names = store.list();
        names.retain(|(name, _)| name.starts_with(NAME_PREFIX) && *name != self.name);
        let read = |(name, version): (String, i64)| {
            let unchanged = known.get(&name).filter(|(known, _)| *known == version).cloned();
            let entry = unchanged.or_else(|| Some((version, Arc::new(store.get(&name)?))))?;
            Some((name, entry))
        };
        let others = names.into_iter().filter_map(read).collect();
        self.inner.lock().others = others;
    }

    /// Saves this process's checkpoint, unless it has never had a group.
    pub(crate) fn save(&self, store: &StateStore, now: i64) {
        let mut inner = self.inner.lock();
        if std::mem::take(&mut inner.has_other_groups) {
            store.put(&self.name, &inner.own, Upload::Now);
        } else if !inner.own.groups.is_empty() {
            store.put(&self.name, &inner.own, Upload::Periodically);
        }
        inner.saved_ms = now;
    }

    /// Loads the other checkpoints, deletes the old ones, and saves this process's if that is due.
    pub(crate) fn exchange(&self, store: &StateStore, now: i64) {
        self.load(store);
        let mut inner = self.inner.lock();
        let is_connected = store.rulers().is_some_and(|rulers| rulers.is_current);
        inner.connected_ms = is_connected.then(|| inner.connected_ms.unwrap_or(now));
        if inner.connected_ms.is_some_and(|since| now - since > RETENTION_MS) {
            let old = inner.others.iter().filter(|(_, (version, _))| now - version > RETENTION_MS);
            old.for_each(|(name, _)| store.delete(name));
        }
        inner.remove_handed_over(now - MAX_LIVE_AGE_MS);
        // Other rulers may be waiting for a group that is catching up.
        let is_catching_up = std::mem::take(&mut inner.has_late_progress);
        let is_due = is_catching_up || (now - inner.saved_ms).abs() >= SAVE_INTERVAL_MS;
        drop(inner);
        if is_due {
            self.save(store, now);
        }
    }
}

impl Inner {
    /// Removes the positions of the groups that were handed over before `before`.
    fn remove_handed_over(&mut self, before: i64) {
        for (id, _) in self.handed_over.extract_if(.., |_, time| *time < before) {
            self.has_other_groups |= self.own.groups.remove(&id).is_some();
        }
    }

    /// Returns the most advanced position in the checkpoints that were saved after `since`.
    fn latest(&self, id: &str, since: i64) -> Option<&Position> {
        let others = self.others.values().filter(|(version, _)| *version > since);
        let all = others.map(|(_, checkpoint)| &**checkpoint).chain([&self.own]);
        let positions = all.filter_map(|checkpoint| checkpoint.groups.get(id));
        positions.max_by_key(|position| (position.evaluated_ms, position.next_ms))
    }
}
