//! Restores and saves the state of a group, without waiting for the disk or the bucket.
//!
//! The state is saved when an alert changes. The position of the group is part of the checkpoint.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use varve_ruler_state::{MAX_ALERT_STATE_AGE_MS, Upload};
use varve_runtime::run_cpu_intensive;

use super::rule_state::Failure;
use super::{GroupRunner, GroupState, RuleState, Shared};
use crate::checkpoint::{Backlog, Position};
use crate::rules::Group;
use crate::state::{self, SavedState, StateSummary};

/// Maximum number of alerts in a state that [`GroupRunner::save_paced`] saves on a serving thread.
const MAX_INLINE_ALERTS: usize = 100;

/// The saved state that equals the state in memory.
pub(super) struct LastSave {
    version: i64,
    fingerprint: String,
    /// The last slot up to which the saved state is valid.
    evaluated_ms: i64,
}

impl Shared {
    /// Fetches the newest state of all groups; see `StateStore::refresh`.
    pub(crate) async fn refresh_state(&self) {
        self.store.refresh().await;
        self.checkpoints.load(&self.store);
        self.clear_state_cache();
    }

    /// Returns the saved state of a group, advanced to its last position. The state is empty if the
    /// group has none.
    pub(crate) fn saved_state(&self, id: &str) -> SavedState {
        let (name, position) = (state::name(id), self.checkpoints.latest(id));
        let version = self.store.version(&name);
        // Guard against hash collisions.
        let saved = self.store.get::<SavedState>(&name).filter(|saved| saved.group == id);
        let is_deleted = saved.is_none() && version > 0;
        let mut saved = saved.unwrap_or(SavedState { group: id.to_owned(), ..Default::default() });
        // A position belongs to one version of the state. It outlives the deletion of a group.
        if let Some(position) = position.filter(|at| at.evaluated_ms >= saved.evaluated_ms)
            && (position.state_version == version
                || !is_deleted && position.state_version < version)
        {
            (saved.evaluated_ms, saved.output) = (position.evaluated_ms, position.output);
            (saved.missed_since_ms, saved.backlogs) = (position.missed_since_ms, position.backlogs);
        }
        saved
    }

    /// Returns the IDs of the groups that have a saved state or position and are not in `existing`.
    pub(crate) fn saved_ids(&self, existing: &BTreeSet<String>) -> Vec<String> {
        let known: HashSet<String> = existing.iter().map(|id| state::name(id)).collect();
        let names = self.store.list().into_iter().map(|(name, _)| name);
        let unknown = names.filter(|name| state::is_group_state(name) && !known.contains(name));
        let saved = unknown.filter_map(|name| Some(self.store.get::<StateSummary>(&name)?.group));
        let positioned = self.checkpoints.ids().into_iter();
        let positioned =
            positioned.filter(|id| !existing.contains(id) && self.saved_state(id).evaluated_ms > 0);
        saved.chain(positioned).collect()
    }

    /// Returns whether a group has been run before, but no ruler has run it with its saved state for
    /// [`MAX_ALERT_STATE_AGE_MS`].
    pub(super) fn is_outdated(&self, id: &str) -> bool {
        // A ruler that ran on the emptied bucket before a restore has not seen the restored state.
        let version = self.store.version(&state::name(id));
        let run_ms = version.max(self.checkpoints.last_run_ms(id, version).unwrap_or(0));
        run_ms > 0 && run_ms <= self.clock.now_ms() - MAX_ALERT_STATE_AGE_MS
    }

    /// Returns the state of a group, including the alerts of rules that have moved into it. The alerts
    /// of an outdated state are discarded.
    pub(crate) fn load_state(&self, group: &Arc<Group>) -> GroupState {
        let (mut saved, now) = (self.saved_state(&group.key.id()), self.clock.now_ms());
        if self.is_outdated(&saved.group) {
            (saved.alerts, saved.alerts_restart_ms) = (BTreeMap::new(), Some(now));
        }
        let mut state = GroupState::new(Arc::clone(group), saved, now);
        self.adopt_alerts(&mut state);
        state
    }
}

impl LastSave {
    pub(super) fn load(shared: &Shared, group: &Group) -> Self {
        let id = group.key.id();
        let (saved, version) = (shared.saved_state(&id), shared.store.version(&state::name(&id)));
        Self { version, fingerprint: saved.fingerprint(), evaluated_ms: saved.evaluated_ms }
    }
}

impl GroupRunner {
    /// Saves the state like [`Self::save`]. A large state waits for the tenant's share of CPU time.
    pub(super) async fn save_paced(&self) {
        let alerts: usize = self.state.lock().rules.iter().map(|rule| rule.alerts.len()).sum();
        if alerts > MAX_INLINE_ALERTS {
            let group = self.group();
            run_cpu_intensive(group.key.tenant.as_str(), || self.save(false)).await;
        } else {
            self.save(false);
        }
    }

    /// Saves the state with its position, from which the next owner of the group continues.
    pub(super) fn save_for_handover(&self) {
        let has_evaluated = self.state.lock().evaluated_ms > 0;
        self.save(has_evaluated);
        self.report_position();
    }

    /// Saves the state if an alert has changed, another ruler has overwritten it, or `force` is set.
    pub(super) fn save(&self, force: bool) {
        let (store, mut last) = (&self.shared.store, self.last_save.lock());
        let saved = self.state.lock().to_saved();
        let (name, fingerprint) = (state::name(&saved.group), saved.fingerprint());
        if force || fingerprint != last.fingerprint || store.version(&name) != last.version {
            if !store.is_sole_owner(self.term) {
                return;
            }
            (last.version, last.fingerprint) = (store.put(&name, &saved, Upload::Now), fingerprint);
        }
        last.evaluated_ms = saved.evaluated_ms;
    }

    /// Publishes the position of the group.
    pub(super) fn report_position(&self) {
        let LastSave { version: state_version, evaluated_ms, .. } = *self.last_save.lock();
        let state = self.state.lock();
        let rules = state.group.rules.iter().zip(&state.rules);
        let refused =
            rules.filter(|(rule, at)| rule.is_recording() && at.failure == Some(Failure::Refused));
        let backlogs = state.backlogs();
        let position = Position {
            evaluated_ms,
            state_version,
            next_ms: state.next_ms,
            missed_since_ms: backlogs.iter().map(Backlog::first_slot).min(),
            output: state.last_output(),
            backlogs,
            incomplete: state.incomplete.clone(),
            refused: refused.map(|(rule, _)| rule.name.clone()).collect(),
        };
        let is_healthy = position.backlogs.is_empty() && position.refused.is_empty();
        self.is_reported_healthy.store(is_healthy, Ordering::Relaxed);
        self.shared.checkpoints.set(&state.group.key, position);
    }

    /// Publishes the position in the middle of a pass, if the readers of a rule may be affected.
    pub(super) fn report_backlogs(&self) {
        let is_healthy =
            |at: &RuleState| at.delay.is_none() && at.repeat.is_none() && at.failure.is_none();
        let has_changed = !self.state.lock().rules.iter().all(is_healthy);
        if has_changed || !self.is_reported_healthy.load(Ordering::Relaxed) {
            self.report_position();
        }
    }
}
