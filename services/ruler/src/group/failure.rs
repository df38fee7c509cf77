//! The errors of rules, and their effect on the rules that read the missing results.

use parking_lot::Mutex;
use varve_model::{Error, ErrorKind};

use super::{GroupRunner, GroupState};
use crate::checkpoint::{Failure, Position};
use crate::rules::{Group, Kind, Rule};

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

impl GroupRunner {
    /// Returns the error for a rule that reads a failed recording rule, either among the `earlier`
    /// first rules of its group or in another group.
    pub(super) fn lacking_input(
        &self,
        group: &Group,
        (earlier, rule): (usize, &Rule),
        state: &Mutex<GroupState>,
    ) -> Option<RuleError> {
        let mut failed = Vec::new();
        for (rule, state) in group.rules.iter().zip(&state.lock().rules).take(earlier) {
            let failure = state.failure.filter(|_| matches!(rule.kind, Kind::Record(_)));
            failed.extend(failure.map(|failure| (rule.name.clone(), failure)));
        }
        let now = self.shared.clock.now_ms();
        for input in self.input_groups().iter() {
            let read = |at: &Position| (at.failures.clone(), at.next_ms);
            let position = self.shared.checkpoints.live(&input.key.id(), now, read);
            // A failure lasts until the next evaluation, which a dead cluster never has.
            if let Some((failures, next_ms)) = position
                && !self.shared.waits_for_cluster(input, next_ms)
            {
                failed.extend(failures);
            }
        }
        failed.retain(|(name, _)| rule.inputs.contains(name));
        let (name, failure) =
            failed.iter().min_by_key(|(_, kind)| *kind != Failure::Unavailable)?;
        Some(RuleError::lacking_input(name, *failure))
    }
}
