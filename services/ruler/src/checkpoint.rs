//! The position of each group in its schedule.
//!
//! A position changes with every evaluation, so each process saves the positions of all its groups
//! as one object, its *checkpoint*. The next owner of a group continues from its position, and
//! the rules that read its output learn which of its rules are behind.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use varve_ruler_state::{StateStore, Upload};
use varve_runtime::random_bytes;

use crate::rules::GroupKey;
use crate::state::Output;

const NAME_PREFIX: &str = "checkpoint-";
/// Interval between saves while no backlog changes.
const SAVE_INTERVAL_MS: i64 = 5_000;
/// Time without a save after which a process counts as stopped.
const STOPPED_AGE_MS: i64 = 3 * SAVE_INTERVAL_MS;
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
    /// The rules that are behind.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) backlogs: Vec<Backlog>,
    /// The clusters whose samples were missing in recent results of the recording rules.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) incomplete: BTreeMap<String, IncompleteResults>,
    /// The names of the recording rules whose last result was partly refused.
    pub(crate) refused: BTreeSet<String>,
}

/// The slots that one rule has yet to evaluate. Times are in milliseconds since the epoch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Backlog {
    /// The index of the rule in its group.
    pub(crate) index: usize,
    pub(crate) name: String,
    /// The slot from which all slots are missing.
    pub(crate) next_ms: Option<i64>,
    /// The missed slots before `next_ms`, which the rule is repeating.
    pub(crate) repeats: Option<Range<i64>>,
    /// Whether the rule waits for its input, and has results up to `next_ms` that readers can follow.
    pub(crate) is_following: bool,
    /// Whether the last query has failed.
    pub(crate) is_failing: bool,
    /// The IDs of the rules through which the rule waits.
    pub(crate) chain: Vec<u64>,
    /// The time until which all readers wait, after an outage of Varve or of a ruler.
    pub(crate) recovery_until_ms: i64,
}

impl Backlog {
    pub(crate) fn first_slot(&self) -> i64 {
        self.repeats.as_ref().map(|slots| slots.start).or(self.next_ms).unwrap_or_default()
    }

    pub(crate) fn contains(&self, slot: i64) -> bool {
        self.next_ms.is_some_and(|next_ms| next_ms <= slot)
            || self.repeats.as_ref().is_some_and(|slots| slots.contains(&slot))
    }
}

impl Position {
    /// Returns the missed slots of the rule with the given index, if the rule is behind.
    pub(crate) fn backlog(&self, index: usize) -> Option<&Backlog> {
        self.backlogs.iter().find(|backlog| backlog.index == index)
    }
}

/// The effect of results that were recorded without the samples of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct IncompleteResults {
    /// The evaluation timestamp from which readers see complete results again.
    pub(crate) until_timestamp: i64,
    /// The time from which the alerts of the cluster may resolve in any case.
    pub(crate) deadline_ms: i64,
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
    /// Whether the backlogs of a group have changed since the last save.
    has_other_backlogs: bool,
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
    pub(crate) fn set(&self, key: &GroupKey, position: Position) {
        let (id, mut inner) = (key.id(), self.inner.lock());
        inner.handed_over.remove(&id);
        match inner.own.groups.get(&id).map(|old| old.backlogs != position.backlogs) {
            Some(has_changed) => inner.has_other_backlogs |= has_changed,
            None => inner.has_other_groups = true,
        }
        inner.own.groups.insert(id, position);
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
        self.inner.lock().latest(id, i64::MIN).map(|(position, _)| position.clone())
    }

    /// Returns the last time at which a process is known to have run a group with the saved state
    /// `version` or a later state, even if its rules only waited. That time is `i64::MAX` while this
    /// process runs the group.
    pub(crate) fn last_run_ms(&self, id: &str, version: i64) -> Option<i64> {
        let inner = self.inner.lock();
        let runs = inner.positions(id, i64::MIN).filter(|(at, _)| at.state_version >= version);
        runs.map(|(_, saved_ms)| saved_ms).max()
    }

    /// Reads the position of a group that a running process evaluates, or is about to take over. The
    /// second argument of `read` is whether the position comes from such a process.
    pub(crate) fn live(&self, id: &str, now: i64, read: impl FnOnce(&Position, bool)) {
        let inner = self.inner.lock();
        let is_starting = inner.connected_ms.is_none_or(|since| now - since < MAX_LIVE_AGE_MS);
        let since = if is_starting { i64::MIN } else { now - MAX_LIVE_AGE_MS };
        if let Some((position, saved_ms)) = inner.latest(id, since) {
            read(position, saved_ms > now - STOPPED_AGE_MS);
        }
    }

    /// Returns the IDs of the groups in all checkpoints.
    pub(crate) fn ids(&self) -> BTreeSet<String> {
        let inner = self.inner.lock();
        let others = inner.others.values().map(|(_, checkpoint)| &**checkpoint);
        others.chain([&inner.own]).flat_map(|at| at.groups.keys().cloned()).collect()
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
        let Inner { own, handed_over, has_other_groups, .. } = &mut *inner;
        for (id, _) in handed_over.extract_if(.., |_, time| *time < now - MAX_LIVE_AGE_MS) {
            *has_other_groups |= own.groups.remove(&id).is_some();
        }
        // Other rulers may be waiting for a rule that is behind.
        let is_due = std::mem::take(&mut inner.has_other_backlogs)
            || (now - inner.saved_ms).abs() >= SAVE_INTERVAL_MS;
        drop(inner);
        if is_due {
            self.save(store, now);
        }
    }
}

impl Inner {
    /// Returns the most advanced position in the checkpoints that were saved after `since`, with the
    /// time of its last update.
    fn latest(&self, id: &str, since: i64) -> Option<(&Position, i64)> {
        self.positions(id, since).max_by_key(|(at, saved_ms)| (at.evaluated_ms, *saved_ms))
    }

    /// Returns the positions of a group in the checkpoints that were saved after `since`, each with the
    /// time of its last update.
    fn positions<'a>(&'a self, id: &str, since: i64) -> impl Iterator<Item = (&'a Position, i64)> {
        let own_ms = self.handed_over.get(id).copied().unwrap_or(i64::MAX);
        let others = self.others.values().filter(move |(version, _)| *version > since);
        let all = others.map(|(version, at)| (&**at, *version)).chain([(&self.own, own_ms)]);
        all.filter_map(move |(at, saved_ms)| Some((at.groups.get(id)?, saved_ms)))
    }
}
