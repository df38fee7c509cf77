//! Records the outcome of an evaluation, and advances the rule in its schedule.

use std::sync::Arc;

use varve_model::{Error, LabelSet};

use super::evaluation::Evaluation;
use super::repeat::Gap;
use super::rule_state::{Delay, Failure};
use super::{GroupRunner, GroupState, RuleState};
use crate::checkpoint::IncompleteResults;
use crate::late::LateClusters;

/// Time after which a rule with retryable errors is reported. Shorter failures, such as during a
/// restart, are caught up without an operator.
const REPORTED_RETRY_MS: i64 = 120_000;

/// The outcome of evaluating one rule.
pub(super) struct Outcome {
    /// The start of the evaluation, in milliseconds since the epoch.
    pub(super) started_ms: i64,
    pub(super) error: Option<RuleError>,
    /// The series of the previous evaluation, or `None` if the query has produced no result.
    pub(super) replaced_series: Option<Arc<LabelSet>>,
}

impl Outcome {
    /// Returns whether the query has produced a result whose write need not be repeated.
    pub(super) fn is_stored(&self) -> bool {
        self.replaced_series.is_some() && !self.error.as_ref().is_some_and(RuleError::is_retryable)
    }
}

/// The reason why a rule is not healthy.
#[derive(Clone)]
pub(super) struct RuleError {
    pub(super) error: Error,
    pub(super) failure: Option<Failure>,
}

impl From<Error> for RuleError {
    fn from(error: Error) -> Self {
        Self { failure: error.kind.is_retryable().then_some(Failure::Unavailable), error }
    }
}

impl RuleError {
    pub(super) fn refused_input(input: &str) -> Self {
        let text = format!(
            "the input {input} is incomplete, because samples of its recording rule were refused"
        );
        Self { error: Error::execution(text), failure: None }
    }

    pub(super) fn is_retryable(&self) -> bool {
        self.failure == Some(Failure::Unavailable)
    }
}

impl RuleState {
    /// Moves the rule past the slot, or marks the slot as missed after a retryable error.
    fn advance(&mut self, evaluation: Evaluation<'_>, outcome: &Outcome) {
        let (slot, following) = (evaluation.slot, evaluation.group.schedule.after(evaluation.slot));
        let has_failed = outcome.error.as_ref().is_some_and(RuleError::is_retryable);
        if evaluation.is_live {
            if has_failed && outcome.replaced_series.is_none() {
                (self.delay, self.recovery_until_ms) = (Some(Delay::Unavailable), 0);
                return;
            }
            // The first live slot after a gap is repeated too, to end the series of the gap.
            self.resume(slot, 0);
            if has_failed || self.gap == Some(Gap::ClosedAt(slot)) {
                self.add_repeats(slot..following);
            }
            self.next_ms = following;
            self.delay.take_if(|delay| !matches!(delay, Delay::Waiting(_)));
        }
        if let Some(repeat) = &mut self.repeat {
            repeat.has_failed = has_failed;
            if let Some(series) = outcome.replaced_series.as_ref().filter(|_| has_failed)
                && repeat.slots.start == slot
            {
                // The stale markers must be written again.
                repeat.state.written = Arc::clone(series);
            }
            if !evaluation.is_live && !has_failed {
                repeat.slots.start = following;
            }
        } else if self.delay.is_none() {
            self.recovery_until_ms = 0;
        }
    }
}

impl GroupState {
    /// Records that the results of rule `i` up to `slot` may lack the samples of `clusters`.
    pub(super) fn mark_incomplete(
        &mut self,
        i: usize,
        slot: i64,
        clusters: &LateClusters,
        max_wait: i64,
    ) {
        if self.group.rules[i].is_recording() {
            // A reader sees this result until the next one, and may need two samples for a rate.
            let until_timestamp = slot - self.group.offset + 2 * self.group.interval;
            self.incomplete.retain(|_, at| at.until_timestamp + max_wait > slot);
            for (cluster, &deadline_ms) in clusters {
                let results = IncompleteResults { until_timestamp, deadline_ms };
                self.incomplete.insert(cluster.clone(), results);
            }
        }
    }
}

impl GroupRunner {
    /// Records the outcome of rule `i` in the metrics, the log and the rule's state.
    pub(super) fn record_outcome(&self, evaluation: Evaluation<'_>, i: usize, outcome: Outcome) {
        let Evaluation { group, slot, is_live, late_clusters } = evaluation;
        let label = if outcome.error.is_none() { "ok" } else { "failed" };
        tracing::trace!(group = group.key.id(), rule = i, slot, is_live, label, "evaluated rule");
        self.shared.metrics.evaluations.with_label_values(&[label]).inc();
        self.shared.tenants.usage.record_evaluation(&group.key.tenant, outcome.error.is_some());
        if let Some(RuleError { error, .. }) = &outcome.error
            && let Some(suppressed) = self.shared.failure_log.pass(self.shared.clock.monotonic())
        {
            let (group, rule, at) = (&group.key.name, &group.rules[i].name, slot);
            tracing::warn!(group, rule, at, suppressed, %error, "failed to evaluate rule");
        }
        let mut state = self.state.lock();
        state.rules[i].advance(evaluation, &outcome);
        if !is_live {
            return;
        }
        state.mark_incomplete(i, slot, late_clusters, self.shared.max_wait);
        let (rule, error) = (&mut state.rules[i], outcome.error);
        rule.started_ms = outcome.started_ms;
        let since_ms = rule.failing_since_ms.unwrap_or(rule.started_ms);
        rule.failing_since_ms = error.is_some().then_some(since_ms);
        rule.failure = error.as_ref().and_then(|error| error.failure);
        rule.error = error.map(|error| error.error.message);
    }

    /// Returns the name and the error of each failing rule, except for the rules that have reached
    /// a limit on alerts. A retryable failure counts only after [`REPORTED_RETRY_MS`].
    pub(crate) fn failing_rules(&self) -> Vec<(String, String)> {
        self.rule_errors(|at| match at.failure {
            Some(Failure::AlertLimit) => false,
            Some(Failure::Unavailable) => {
                at.failing_since_ms.is_some_and(|ms| at.started_ms - ms >= REPORTED_RETRY_MS)
            }
            Some(Failure::Refused) | None => true,
        })
    }

    /// Returns the name and the error of each rule that has reached a limit on alerts.
    pub(crate) fn limited_rules(&self) -> Vec<(String, String)> {
        self.rule_errors(|at| at.failure == Some(Failure::AlertLimit))
    }

    fn rule_errors(&self, is_selected: impl Fn(&RuleState) -> bool) -> Vec<(String, String)> {
        let state = self.state.lock();
        let selected = state.group.rules.iter().zip(&state.rules).filter(|(_, at)| is_selected(at));
        selected.filter_map(|(rule, at)| Some((rule.name.clone(), at.error.clone()?))).collect()
    }
}
