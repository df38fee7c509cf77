//! The in-memory state of a group, and how it follows the rules when the group's definition
//! changes.

use std::sync::Arc;
use std::time::Duration;

use varve_alerting::alerts::{Alert, Alerts};
use varve_model::LabelSet;
use varve_runtime::memory::Lease;

use super::LastOutput;
use super::failure::Failure;
use crate::rules::{Group, Kind, Rule, Signature, predecessors};
use crate::state::{Output, RuleAlerts, SavedState};

/// The state of a rule between evaluations.
#[derive(Clone, Debug, Default)]
pub(crate) struct RuleState {
    /// The series that the last evaluation wrote.
    pub(super) written: Arc<LabelSet>,
    /// The memory of `written` for a recording rule. Copies of the state share it.
    pub(super) written_memory: Option<Arc<Lease>>,
    pub(crate) alerts: Alerts,
    pub(crate) error: Option<String>,
    /// Start of the first of the consecutive failed evaluations, in milliseconds since the epoch.
    pub(super) failing_since_ms: Option<i64>,
    /// Whether `error` reports a limit on alerts.
    pub(super) is_limited: bool,
    /// The reason why the last result is missing for the rules that read it.
    pub(super) failure: Option<Failure>,
    /// Whether `failure` is inherited from a rule whose result this rule reads.
    pub(super) lacks_input: bool,
    /// Start of the last evaluation, in milliseconds since the epoch.
    pub(crate) started_ms: i64,
    pub(crate) duration: Duration,
    /// Whether the rule has no predecessor in this group. It may have moved from another group.
    pub(super) is_new: bool,
    /// Evaluations that the rule has missed and that are not caught up yet.
    pub(super) gap: Option<Gap>,
}

impl RuleState {
    /// Returns the rule's failure, unless it is inherited from an input.
    pub(super) fn own_failure(&self) -> Option<Failure> {
        self.failure.filter(|_| !self.lacks_input)
    }
}

/// A period in which a rule was not evaluated. Its conditions may have ended in this period, so the
/// time before it does not count toward `for` until the period is caught up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gap {
    /// The rule has not been evaluated since.
    Open,
    /// Live evaluation resumed at this slot. Further failures do not move the slot, so a catch-up
    /// that never finishes delays an alert by at most its `for` duration.
    ClosedAt(i64),
}

/// The state of a group between evaluations.
#[derive(Clone, Debug)]
pub(crate) struct GroupState {
    /// The definition to which the state belongs.
    pub(crate) group: Arc<Group>,
    /// One entry per rule of `group`, in rule order.
    pub(crate) rules: Vec<RuleState>,
    /// The last evaluated slot, in milliseconds since the epoch, or 0.
    pub(crate) evaluated_ms: i64,
    /// The output for `evaluated_ms`. During an evaluation, `rules` mix the results of two slots.
    pub(super) recorded: Option<LastOutput>,
    /// The first missed slot that has not been caught up.
    pub(super) missed_since_ms: Option<i64>,
    /// The actual start of the last evaluation.
    pub(crate) started_ms: i64,
    pub(crate) duration: Duration,
    /// Removed rules with active alerts. The rules may reappear in another group.
    pub(super) removed: Vec<RuleAlerts>,
    /// The last output of an earlier owner or definition, whose series may need staleness markers.
    pub(super) previous_output: Option<Output>,
}

impl GroupState {
    /// Creates the state of `group` from the state that was saved for any version of it.
    pub(super) fn new(group: Arc<Group>, saved: SavedState, now: i64) -> Self {
        let mut state = Self {
            group: Arc::clone(&group),
            rules: Vec::new(),
            evaluated_ms: saved.evaluated_ms,
            recorded: None,
            missed_since_ms: saved.missed_since_ms,
            started_ms: saved.evaluated_ms,
            duration: Duration::ZERO,
            removed: saved.rules,
            previous_output: saved.output,
        };
        state.previous_output = state.last_output();
        state.assign(&group.rules, now);
        state
    }

    /// Changes the group's definition. Each rule keeps the state of its predecessor.
    pub(super) fn switch_to(&mut self, group: &Arc<Group>, now: i64) {
        if !Arc::ptr_eq(&self.group, group) {
            self.previous_output = self.last_output();
            self.recorded = None;
            self.assign(&group.rules, now);
            self.group = Arc::clone(group);
        }
    }

    /// Returns the last output whose series have not been ended, or `None` if there is none.
    pub(super) fn last_output(&self) -> Option<Output> {
        let (metrics, time_ms) = (&self.group.outputs, self.evaluated_ms - self.group.offset);
        let has_output = self.evaluated_ms > 0 && !metrics.is_empty();
        let current = || has_output.then(|| Output { metrics: metrics.clone(), time_ms });
        self.previous_output.clone().or_else(current)
    }

    /// Distributes the state of the current and the removed rules among `rules`. Alerts without a
    /// successor move to `removed`.
    fn assign(&mut self, rules: &[Rule], now: i64) {
        let (mut signatures, mut old) = (Vec::new(), Vec::new());
        for (rule, state) in self.group.rules.iter().zip(self.rules.drain(..)) {
            signatures.push(rule.signature());
            old.push((state, None));
        }
        for RuleAlerts { signature, removed_ms, alerts } in self.removed.drain(..) {
            signatures.push(signature);
            old.push((RuleState { alerts, ..RuleState::default() }, removed_ms));
        }
        let new: Vec<Signature> = rules.iter().map(Rule::signature).collect();
        for predecessor in predecessors(&new, &signatures) {
            let (mut state, removed_ms) = match predecessor {
                Some(i) => std::mem::take(&mut old[i]),
                None => (RuleState { is_new: true, ..RuleState::default() }, None),
            };
            if removed_ms.is_some() {
                // The rule was not evaluated while it was removed.
                state.alerts.retain(|_, alert| !alert.is_pending());
            }
            self.rules.push(state);
        }
        for (signature, (state, removed_ms)) in signatures.into_iter().zip(old) {
            let alerts = state.alerts;
            if alerts.values().any(Alert::is_active) {
                let removed_ms = removed_ms.or(Some(now));
                self.removed.push(RuleAlerts { signature, removed_ms, alerts });
            }
        }
    }

    /// Returns the part of the state that is saved.
    pub(super) fn to_saved(&self) -> SavedState {
        let rules = self.group.rules.iter().zip(&self.rules);
        let alerting = rules.filter(|(rule, _)| matches!(rule.kind, Kind::Alert { .. }));
        let current = alerting.map(|(rule, state)| RuleAlerts {
            signature: rule.signature(),
            removed_ms: None,
            alerts: state.alerts.clone(),
        });
        let rules = current.chain(self.removed.iter().cloned()).collect();
        let (group, output) = (self.group.key.id(), self.last_output());
        let Self { evaluated_ms, missed_since_ms, .. } = *self;
        SavedState { group, evaluated_ms, rules, missed_since_ms, output }
    }
}
