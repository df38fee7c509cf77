//! Converts groups and rules to the types of the rules API.

use varve_wire::v1;

use crate::group::{GroupRunner, GroupState, RuleState};
use crate::rules::{Group, GroupKey, Kind};
use varve_alerting::alerts::Alert;

impl GroupKey {
    /// Returns the file name under which the API lists the group.
    pub(crate) fn api_file(&self) -> String {
        match &self.each {
            Some(each) => format!("{} ({}={:?})", self.file, each.label, each.value),
            None => self.file.clone(),
        }
    }
}

impl From<&GroupRunner> for v1::RuleGroup {
    fn from(runner: &GroupRunner) -> Self {
        let wait = runner.wait().map(|(wait, since_ms)| (wait.input, since_ms));
        let (waiting_for, waiting_since_ms) = wait.unwrap_or_default();
        Self { waiting_for, waiting_since_ms, ..runner.current_state().into() }
    }
}

impl From<GroupState> for v1::RuleGroup {
    fn from(state: GroupState) -> Self {
        let GroupState { group, rules: states, started_ms, duration, .. } = state;
        let Group { key, interval, limit, .. } = &*group;
        let rules = states.into_iter().enumerate().map(|(i, state)| rule_to_api(&group, i, state));
        Self {
            name: key.name.clone(),
            file: key.api_file(),
            for_each_label: key.each.as_ref().map(|each| each.label.clone()).unwrap_or_default(),
            for_each_value: key.each.as_ref().map(|each| each.value.clone()).unwrap_or_default(),
            is_builtin: false,
            interval: *interval as f64 / 1_000.0,
            limit: *limit as i64,
            rules: rules.collect(),
            last_evaluation_ms: started_ms,
            evaluation_time: duration.as_secs_f64(),
            ..Self::default()
        }
    }
}

fn rule_to_api(group: &Group, index: usize, state: RuleState) -> v1::Rule {
    let rule = &group.rules[index];
    let wait = state.wait().map(|wait| (wait.input.clone(), state.next_ms));
    let (waiting_for, waiting_since_ms) = wait.unwrap_or_default();
    let mut api_rule = v1::Rule {
        waiting_for,
        waiting_since_ms,
        name: rule.name.clone(),
        query: rule.expr.clone(),
        labels: rule.labels.clone().into_iter().collect(),
        last_error: state.error.unwrap_or_default(),
        last_evaluation_ms: state.started_ms,
        evaluation_time: state.duration.as_secs_f64(),
        ..v1::Rule::default()
    };
    if let Kind::Alert { durations, .. } = &rule.kind {
        api_rule.alerting = true;
        api_rule.annotations = group.config.rules[index].annotations.clone().into_iter().collect();
        api_rule.duration = durations.for_ms as f64 / 1_000.0;
        api_rule.keep_firing_for = durations.keep_firing_for_ms as f64 / 1_000.0;
        let active = state.alerts.into_values().filter(Alert::is_active);
        api_rule.alerts = active.map(Into::into).collect();
    }
    api_rule
}
