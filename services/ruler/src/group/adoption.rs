//! Finds the alerts of a rule that has moved from another group or file.
//!
//! The old and the new group can have different owners, and the move can happen while no ruler is
//! running. The new owner therefore searches the saved states of all groups.

use std::sync::Arc;

use varve_alerting::alerts::Alert;

use super::results::alert_samples;
use super::{GroupState, Shared};
use crate::rules::{Group, GroupKey, Rule};
use crate::state::{self, SavedState, StateSummary};

/// Time by which a move may delay an evaluation without restarting `for`, in addition to two
/// evaluation intervals.
const MOVE_TOLERANCE_MS: i64 = 5_000;

/// The saved states of all groups, or `None` if they are not parsed yet. Groups that start
/// together share them.
pub(crate) type StateCache = Option<Vec<CachedState>>;

/// The saved state of one group.
pub(crate) struct CachedState {
    key: GroupKey,
    summary: StateSummary,
    /// The whole state, once a search has needed it. It is empty if the state was outdated.
    parsed: Option<Arc<SavedState>>,
}

impl Shared {
    /// Makes the next search read the saved states again.
    pub(crate) fn clear_state_cache(&self) {
        *self.state_cache.lock() = None;
    }

    /// Gives each new alerting rule of the group the alerts that it had in another group.
    pub(super) fn adopt_alerts(&self, state: &mut GroupState) {
        let group = Arc::clone(&state.group);
        let continuous_since = self.clock.now_ms() - 2 * group.interval - MOVE_TOLERANCE_MS;
        for (rule, state) in group.rules.iter().zip(&mut state.rules) {
            if !std::mem::take(&mut state.is_new) || rule.is_recording() {
                continue;
            }
            let others = self.other_states(&group.key, &rule.signature().identity);
            let Some((alerts, evaluated_ms)) = self.find_source(&group, rule, &others) else {
                continue;
            };
            state.alerts = alerts.iter().map(|at| (at.labels.clone(), at.clone())).collect();
            state.alerts.retain(|_, alert| !alert.is_pending() || evaluated_ms >= continuous_since);
            let samples = alert_samples(rule, &state.alerts);
            state.written = Arc::new(samples.into_iter().map(|sample| sample.labels).collect());
        }
    }

    /// Returns the saved alerts from which `rule` continues, and the time of their last evaluation.
    ///
    /// An equal rule has the same alerts, so it qualifies even if it still exists. A rule that has
    /// only the same identity qualifies if it no longer exists.
    fn find_source<'a>(
        &self,
        group: &Group,
        rule: &Rule,
        others: &'a [Arc<SavedState>],
    ) -> Option<(&'a [Alert], i64)> {
        let signature = rule.signature();
        let saved = others.iter().flat_map(|state| {
            let (rules, evaluated_ms) = (state.rules.iter(), state.evaluated_ms);
            rules.map(move |at| (at, state.alerts_of(at), at.removed_ms.unwrap_or(evaluated_ms)))
        });
        saved
            .filter(|(old, ..)| old.signature.identity == signature.identity)
            .filter(|(old, ..)| {
                let exists = |r: &Rule| r.name == rule.name && r.signature() == old.signature;
                let still_exists =
                    group.rules.iter().any(exists) || self.other_group_has_rule(&group.key, exists);
                old.signature == signature || !still_exists
            })
            .max_by_key(|(old, alerts, at)| (old.signature == signature, !alerts.is_empty(), *at))
            .map(|(_, alerts, at)| (alerts, at))
    }

    /// Returns the recent saved states that have a rule with the given identity. They belong to the
    /// other groups with the tenant and `for_each` value of `key`, including deleted groups.
    fn other_states(&self, key: &GroupKey, identity: &str) -> Vec<Arc<SavedState>> {
        let read = |(name, _): (String, i64)| {
            let summary: StateSummary =
                state::is_group_state(&name).then(|| self.store.get(&name))??;
            Some(CachedState { key: GroupKey::from_id(&summary.group)?, summary, parsed: None })
        };
        let mut cache = self.state_cache.lock();
        let all =
            cache.get_or_insert_with(|| self.store.list().into_iter().filter_map(read).collect());
        let others = all.iter_mut().filter(|other| {
            let mut identities = other.summary.rules.iter().map(|rule| &rule.signature.identity);
            other.key != *key && other.key.has_scope_of(key) && identities.any(|id| id == identity)
        });
        let parse = |CachedState { summary, parsed, .. }: &mut CachedState| {
            let read =
                || Some(self.saved_state(&summary.group)).filter(|at| !self.is_outdated(&at.group));
            Arc::clone(parsed.get_or_insert_with(|| Arc::new(read().unwrap_or_default())))
        };
        others.map(parse).collect()
    }
}
