//! The errors of rules, and their effect on the rules that read the missing results.

use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use varve_model::{Error, ErrorKind};

use super::{GroupRunner, GroupState, RuleState};
use crate::checkpoint::Position;
use crate::rules::{Group, Kind, Rule};

/// Time after which a rule with retryable errors is reported. Shorter failures, such as during a
/// restart, are caught up without an operator.
const REPORTED_RETRY_MS: i64 = 120_000;

/// The reason why the result of a rule is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The query or the write failed or was missed, and will be repeated.
    Unavailable,
    /// A limit has refused some of the samples.
    Refused,
}

/// The recording rules whose results are missing or incomplete, each with its name.
pub(super) struct FailedInputs(Vec<(String, Failure)>);

/// The reason why a rule is not healthy.
#[derive(Clone)]
pub(super) struct RuleError {
    pub(super) error: Error,
    /// Whether the rules that read the result are affected. As in Prometheus, they are not affected by
    /// an error in the expression.
    pub(super) failure: Option<Failure>,
    /// Whether the cause is the failure of another rule.
    pub(super) lacks_input: bool,
    /// Whether the cause is a limit on alerts.
    pub(super) is_limited: bool,
}

impl From<Error> for RuleError {
    fn from(error: Error) -> Self {
        let failure = error.kind.is_retryable().then_some(Failure::Unavailable);
        Self { error, failure, lacks_input: false, is_limited: false }
    }
}

impl RuleError {
    fn lacking_input(input: &str, failure: Failure) -> Self {
        let error = match failure {
            Failure::Unavailable => Error::new(
                ErrorKind::Unavailable,
                format!("the input {input} is missing, because its recording rule has failed"),
            ),
            Failure::Refused => Error::execution(format!(
                "the input {input} is incomplete, because samples of its recording rule were refused"
            )),
        };
        Self { error, failure: Some(failure), lacks_input: true, is_limited: false }
    }

    pub(super) fn is_retryable(&self) -> bool {
        self.error.kind.is_retryable()
    }
}

impl FailedInputs {
    /// Returns the error for `rule` if it reads one of the failed rules.
    pub(super) fn error_of(&self, rule: &Rule) -> Option<RuleError> {
        let read = self.0.iter().filter(|(name, _)| rule.inputs.contains(name));
        let (name, failure) = read.min_by_key(|(_, kind)| *kind != Failure::Unavailable)?;
        Some(RuleError::lacking_input(name, *failure))
    }
}

impl GroupRunner {
    /// Returns the name and the error of each failing rule, except for the rules that have reached
    /// a limit on alerts. A retryable failure counts only after [`REPORTED_RETRY_MS`].
    pub(crate) fn failing_rules(&self) -> Vec<(String, String)> {
        let state = self.state.lock();
        let failing = state.group.rules.iter().zip(&state.rules).filter(|(_, at)| {
            let is_transient = at.failure == Some(Failure::Unavailable)
                && at
                    .failing_since_ms
                    .is_none_or(|since_ms| at.started_ms - since_ms < REPORTED_RETRY_MS);
            !at.is_limited && !is_transient
        });
        failing.filter_map(|(rule, at)| Some((rule.name.clone(), at.error.clone()?))).collect()
    }

    /// Records that the recording rules whose live evaluation has failed have no results for `slots`.
    ///
    /// This includes rules that lack an input, unless they are part of a cycle. A failure would
    /// otherwise circulate, and the rules would never recover.
    pub(super) async fn record_failed_results(&self, group: &Group, slots: Range<i64>) {
        let has_failed = |state: &RuleState| state.failure == Some(Failure::Unavailable);
        let lacks_input = self.state.lock().rules.iter().any(|at| at.lacks_input && has_failed(at));
        let cyclic = match lacks_input {
            true => self.shared.cyclic_rules(&group.key.tenant).await,
            false => Arc::default(),
        };
        self.record_missing_results(&slots, |rule, state| {
            has_failed(state) && !(state.lacks_input && cyclic.contains(&rule.name))
        });
    }

    /// Returns the error for the live evaluation of a rule that reads the previous result of a later
    /// rule in its group, if that result is missing. A catch-up has already repeated the previous slot.
    pub(super) fn missing_later_input(
        &self,
        group: &Group,
        index: usize,
        at: i64,
    ) -> Option<RuleError> {
        let (rule, later) =
            group.rules[index..].split_first().filter(|_| group.reads_own_tenant())?;
        let missing = self.missing.lock();
        let mut inputs = missing.rules_at(at).filter(|name| rule.inputs.contains(name));
        let name =
            inputs.find(|name| **name != rule.name && later.iter().any(|r| r.name == **name));
        Some(RuleError::lacking_input(name?, Failure::Unavailable))
    }

    /// Returns the recording rules that lack a complete result for the slot `at`, among the `earlier`
    /// first rules of this group and in its input groups.
    ///
    /// Call this before the queries, because a missing result can arrive after a query has run.
    pub(super) fn failed_inputs(
        &self,
        group: &Group,
        earlier: usize,
        state: &Mutex<GroupState>,
        at: i64,
    ) -> FailedInputs {
        let mut failed = Vec::new();
        let earlier = if group.reads_own_tenant() { earlier } else { 0 };
        for (rule, state) in group.rules.iter().zip(&state.lock().rules).take(earlier) {
            let failure = state.failure.filter(|_| matches!(rule.kind, Kind::Record(_)));
            failed.extend(failure.map(|failure| (rule.name.clone(), failure)));
        }
        let now = self.shared.clock.now_ms();
        for input in self.input_groups().iter() {
            let required = self.required_position(input, at);
            let read = |position: &Position| {
                // If the input is behind, a query reads the last slot that the input has attempted.
                let missing = position.missing.rules_at(required.min(position.next_ms));
                let missing = missing.map(|name| (name.clone(), Failure::Unavailable));
                let refused = position.refused.iter().map(|name| (name.clone(), Failure::Refused));
                (missing.chain(refused).collect::<Vec<_>>(), position.next_ms)
            };
            // A failure lasts until the next evaluation, which a dead cluster never has.
            if let Some((failures, next_ms)) =
                self.shared.checkpoints.live(&input.key.id(), now, read)
                && !self.waits_for_other_cluster(input, next_ms)
            {
                failed.extend(failures);
            }
        }
        FailedInputs(failed)
    }
}
