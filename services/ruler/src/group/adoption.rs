//! Finds the alerts of a rule that has moved from another group or file.
//!
//! The old and the new group can have different owners, and the move can happen while no ruler is
//! running. The new owner therefore searches the saved states of all groups.

use std::sync::Arc;

use super::results::alert_samples;
use super::{GroupState, Shared};
use crate::rules::{Group, GroupKey, Kind, Rule};
use crate::state::{self, RuleAlerts, SavedState};

/// Maximum age of a saved state from which alerts are adopted. Prometheus has the same limit for
/// restoring alerts.
const MAX_STATE_AGE_MS: i64 = 3_600_000;
/// Time by which a move may delay an evaluation without restarting `for`, in addition to two
/// evaluation intervals.
const MOVE_TOLERANCE_MS: i64 = 5_000;

/// The saved states of all groups, or `None` if they are not parsed yet. Groups that start
/// together share them.
pub(crate) type StateCache = Option<Vec<(GroupKey, Arc<SavedState>)>>;

impl Shared {
    /// Makes the next search read the saved states again.
    pub(crate) fn clear_state_cache(&self) {
        *self.state_cache.lock() = None;
    }

    /// Gives each new alerting rule of the group the alerts that it had in another group.
    pub(super) fn adopt_alerts(&self, state: &mut GroupState) {
        let group = Arc::clone(&state.group);
        let mut new_rules = Vec::new();
        for (i, (rule, state)) in group.rules.iter().zip(&mut state.rules).enumerate() {
            if std::mem::take(&mut state.is_new) && matches!(rule.kind, Kind::Alert { .. }) {
                new_rules.push((i, rule));
            }
        }
        if new_rules.is_empty() {
            return;
        }
        let others = self.other_states(&group.key);
        let continuous_since = self.clock.now_ms() - 2 * group.interval - MOVE_TOLERANCE_MS;
        for (i, rule) in new_rules {
            let Some((source, evaluated_ms)) = self.find_source(&group, rule, &others) else {
                continue;
            };
            let state = &mut state.rules[i];
            state.alerts.clone_from(&source.alerts);
            state.alerts.retain(|_, alert| !alert.is_pending() || evaluated_ms >= continuous_since);
            let samples = alert_samples(rule, &state.alerts);
            state.written = samples.into_iter().map(|sample| sample.labels).collect();
        }
    }

    /// Returns the saved rule from which `rule` continues, and the time of its last evaluation.
    ///
    /// An equal rule has the same alerts, so it qualifies even if it still exists. A rule that has
    /// only the same identity qualifies if it no longer exists.
    fn find_source<'a>(
        &self,
        group: &Group,
        rule: &Rule,
        others: &'a [Arc<SavedState>],
    ) -> Option<(&'a RuleAlerts, i64)> {
        let signature = rule.signature();
        let saved = others.iter().flat_map(|state| {
            state.rules.iter().map(|rule| (rule, rule.removed_ms.unwrap_or(state.evaluated_ms)))
        });
        saved
            .filter(|(old, _)| old.signature.identity == signature.identity)
            .filter(|(old, _)| {
                let exists = |r: &Rule| r.name == rule.name && r.signature() == old.signature;
                let still_exists =
                    group.rules.iter().any(exists) || self.other_group_has_rule(&group.key, exists);
                old.signature == signature || !still_exists
            })
            .max_by_key(|(old, at)| (old.signature == signature, !old.alerts.is_empty(), *at))
    }

    /// Returns the recent saved states of the other groups with the tenant and `for_each` value of
    /// `key`, including deleted groups.
    fn other_states(&self, key: &GroupKey) -> Vec<Arc<SavedState>> {
        let read = |(name, _): (String, i64)| {
            let id =
                state::is_group_state(&name).then(|| self.store.get::<SavedState>(&name))??.group;
            Some((GroupKey::from_id(&id)?, Arc::new(self.saved_state(&id))))
        };
        let mut cache = self.state_cache.lock();
        let all =
            cache.get_or_insert_with(|| self.store.list().into_iter().filter_map(read).collect());
        // A group that waits for its cluster keeps its last evaluation time.
        let oldest = self.clock.now_ms() - MAX_STATE_AGE_MS;
        let is_recent = |state: &SavedState| {
            state.evaluated_ms.max(self.store.version(&state::name(&state.group))) > oldest
        };
        let others = all.iter().filter(|(other, _)| other != key && other.has_scope_of(key));
        others.map(|(_, state)| Arc::clone(state)).filter(|state| is_recent(state)).collect()
    }
}
