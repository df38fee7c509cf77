//! The in-memory state of a group, and how it follows the rules when the group's definition
//! changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use varve_alerting::alerts::Alert;

use super::LastOutput;
use super::rule_state::{Delay, RuleState};
use crate::checkpoint::{Backlog, IncompleteResults};
use crate::rules::{Group, Rule, Signature, predecessors};
use crate::state::{Output, RuleAlerts, SavedState};

/// The state of a group between evaluations. Times are in milliseconds since the epoch.
#[derive(Clone, Debug)]
pub(crate) struct GroupState {
    /// The definition to which the state belongs.
    pub(crate) group: Arc<Group>,
    /// One entry per rule of `group`, in rule order.
    pub(crate) rules: Vec<RuleState>,
    /// The slot of the last pass, or 0. Single rules can be behind it.
    pub(crate) evaluated_ms: i64,
    /// The slot of the next pass.
    pub(super) next_ms: i64,
    /// The output of the last pass. During a pass, `rules` mix the results of two slots.
    pub(super) recorded: Option<LastOutput>,
    /// The actual start of the last evaluation.
    pub(crate) started_ms: i64,
    pub(crate) duration: Duration,
    /// Whether the queries of the last pass took longer than the interval.
    pub(super) was_slow: bool,
    /// Removed rules with active alerts. The rules may reappear in another group.
    pub(super) removed: Vec<RuleAlerts>,
    /// The last output of the metrics that the group no longer writes, until their series are ended.
    pub(super) removed_output: Option<Output>,
    /// The clusters whose samples were missing in recent results of the recording rules.
    pub(super) incomplete: BTreeMap<String, IncompleteResults>,
    /// See [`SavedState::alerts_restart_ms`].
    pub(super) alerts_restart_ms: Option<i64>,
}

impl GroupState {
    /// Creates the state of `group` from the state that was saved for any version of it.
    pub(super) fn new(group: Arc<Group>, mut saved: SavedState, now: i64) -> Self {
        let removed = saved.take_rules().collect();
        let SavedState {
            evaluated_ms, missed_since_ms, output, backlogs, alerts_restart_ms, ..
        } = saved;
        let start_ms = if evaluated_ms == 0 { now } else { evaluated_ms.min(now) };
        let mut state = Self {
            group: Arc::clone(&group),
            rules: Vec::new(),
            evaluated_ms,
            next_ms: group.schedule.after(start_ms),
            recorded: None,
            started_ms: evaluated_ms,
            duration: Duration::ZERO,
            was_slow: false,
            removed,
            removed_output: None,
            incomplete: BTreeMap::new(),
            alerts_restart_ms,
        };
        state.assign(&group.rules, now);
        let written_ms = output.as_ref().map_or(evaluated_ms - group.offset, |at| at.time_ms);
        // Release 0.2.0 saves one missed slot for all rules. All later slots are evaluated again.
        let missed_since_ms = missed_since_ms.filter(|_| backlogs.is_empty());
        let written_ms = missed_since_ms.map_or(written_ms, |slot| group.timestamp_before(slot));
        for (index, (rule, at)) in group.rules.iter().zip(&mut state.rules).enumerate() {
            at.next_ms = missed_since_ms.unwrap_or(state.next_ms);
            at.written_ms = (evaluated_ms > 0).then_some(written_ms);
            let same_name = backlogs.iter().filter(|backlog| backlog.name == rule.name);
            let is_unique =
                || group.rules.iter().filter(|other| other.name == rule.name).count() == 1;
            if let Some(backlog) = same_name.into_iter().find(|of| of.index == index || is_unique())
            {
                at.resume_backlog(backlog, &group);
            }
        }
        state.follow_definition(output);
        for rule in &mut state.rules {
            if rule.next_ms <= now {
                rule.rewritten_ms.insert(rule.next_ms - group.offset);
            }
            if let Some(repeat) = &mut rule.repeat {
                repeat.state.rewritten_ms.insert(repeat.slots.start - group.offset);
            }
        }
        state
    }

    /// Changes the group's definition. Each rule keeps the state of its predecessor.
    pub(super) fn switch_to(&mut self, group: &Arc<Group>, now: i64) {
        if Arc::ptr_eq(&self.group, group) {
            return;
        }
        let (output, next_ms) = (self.last_output(), self.next_ms);
        self.next_ms = group.schedule.after(now.min(next_ms - 1));
        self.assign(&group.rules, now);
        for rule in &mut self.rules {
            if rule.delay.is_none() {
                rule.next_ms = self.next_ms;
            }
            rule.written_ms = rule.written_ms.or(output.as_ref().map(|output| output.time_ms));
        }
        (self.group, self.recorded) = (Arc::clone(group), None);
        self.follow_definition(output);
    }

    /// Moves all slots to the schedule of the current definition, and lets the next evaluations end the
    /// series of `previous` that no rule continues.
    fn follow_definition(&mut self, previous: Option<Output>) {
        let align = |slot: &mut i64| *slot = self.group.schedule.after(*slot - 1);
        for rule in &mut self.rules {
            rule.previous_ms = rule.previous_ms.or(rule.written_ms);
            align(&mut rule.next_ms);
            if let Some(repeat) = &mut rule.repeat {
                [&mut repeat.slots.start, &mut repeat.slots.end].into_iter().for_each(align);
                // The change may have interrupted a repetition before it wrote its stale markers.
                let repeated_ms = self.group.timestamp_before(repeat.slots.start);
                repeat.state.previous_ms.get_or_insert(repeated_ms);
            }
        }
        let removed = previous.map(|mut output| {
            output.metrics.retain(|metric| !self.group.outputs.contains(metric));
            output
        });
        self.removed_output = removed.filter(|output| !output.metrics.is_empty());
    }

    /// Returns the last output whose series have not been ended, or `None` if there is none.
    pub(super) fn last_output(&self) -> Option<Output> {
        let mut metrics = self.group.outputs.clone();
        let mut time_ms = self.rules.iter().filter_map(|rule| rule.written_ms).max();
        if let Some(removed) = &self.removed_output {
            metrics.extend(removed.metrics.iter().cloned());
            time_ms = Some(removed.time_ms);
        }
        Some(Output::new(&self.group, metrics, time_ms?))
    }

    /// Marks the rules that have missed a slot because no ruler has evaluated the group.
    /// Returns whether there are any.
    pub(super) fn mark_interrupted(&mut self, now: i64, max_wait: i64) -> bool {
        let (newest, mut has_marked) = (self.group.schedule.last(now), false);
        for rule in self.rules.iter_mut().filter(|at| at.delay.is_none() && at.next_ms < newest) {
            (rule.delay, rule.recovery_until_ms) = (Some(Delay::Interrupted), now + max_wait);
            has_marked = true;
        }
        has_marked
    }

    /// Returns the rules that are behind.
    pub(super) fn backlogs(&self) -> Vec<Backlog> {
        let rules = self.group.rules.iter().zip(&self.rules).enumerate();
        rules.filter_map(|(index, (rule, state))| state.backlog(index, rule)).collect()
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
        let (group, output) = (self.group.key.id(), self.last_output());
        let (evaluated_ms, backlogs) = (self.evaluated_ms, self.backlogs());
        let missed_since_ms = backlogs.iter().map(Backlog::first_slot).min();
        let (alerts, rules) = (BTreeMap::new(), Vec::new());
        let mut saved = SavedState {
            group,
            evaluated_ms,
            alerts,
            rules,
            missed_since_ms,
            output,
            backlogs,
            alerts_restart_ms: self.alerts_restart_ms,
        };
        let current = self.group.rules.iter().zip(&self.rules);
        for (rule, state) in current.filter(|(rule, _)| !rule.is_recording()) {
            saved.push(rule.signature(), None, &state.alerts);
        }
        for rule in &self.removed {
            saved.push(rule.signature.clone(), rule.removed_ms, &rule.alerts);
        }
        saved
    }
}
