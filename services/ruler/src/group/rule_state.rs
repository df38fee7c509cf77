//! The in-memory state of one rule, including its position in the schedule.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use varve_alerting::alerts::Alerts;
use varve_model::LabelSet;
use varve_runtime::memory::Lease;

use super::repeat::{Gap, Repeat};
use crate::checkpoint::Backlog;
use crate::late::Wait;
use crate::rules::{Group, Rule};

/// Duration of a query from which the rules before it are written first.
const SLOW_QUERY: Duration = Duration::from_secs(5);

/// The reason why a rule has not evaluated a slot that is due.
#[derive(Clone, Debug)]
pub(super) enum Delay {
    /// The input is late.
    Waiting(Wait),
    /// A source of the query was unavailable.
    Unavailable,
    /// No ruler has evaluated the group.
    Interrupted,
}

/// The kind of error that decides how a rule is retried and reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The query or the write failed, and the evaluation will be repeated.
    Unavailable,
    /// A limit has refused some of the samples.
    Refused,
    /// A limit has refused new alerts.
    AlertLimit,
}

/// The state of a rule between evaluations. Times are in milliseconds since the epoch.
#[derive(Clone, Debug, Default)]
pub(crate) struct RuleState {
    /// The first slot without a live evaluation.
    pub(crate) next_ms: i64,
    /// The reason why `next_ms` is overdue.
    pub(super) delay: Option<Delay>,
    /// The missed slots before `next_ms` that have yet to be evaluated.
    pub(super) repeat: Option<Box<Repeat>>,
    /// The effect of `repeat` on pending alerts.
    pub(super) gap: Option<Gap>,
    /// The time until which all readers wait while the rule is behind.
    pub(super) recovery_until_ms: i64,
    /// The series that the last evaluation wrote.
    pub(super) written: Arc<LabelSet>,
    /// The memory of `written` for a recording rule. Copies of the state share it.
    pub(super) written_memory: Option<Arc<Lease>>,
    /// The timestamp of the last output.
    pub(super) written_ms: Option<i64>,
    /// The timestamp of an output that `written` may not cover, until its series are ended.
    pub(super) previous_ms: Option<i64>,
    /// The timestamps of coming evaluations at which an earlier evaluation may have left other series.
    /// That was a live evaluation before a further gap, or an unsaved one of the previous owner.
    pub(super) rewritten_ms: BTreeSet<i64>,
    /// Number of consecutive evaluations that are repeated because their stale markers have failed.
    pub(super) marker_retries: u8,
    pub(crate) alerts: Alerts,
    pub(crate) error: Option<String>,
    pub(super) failure: Option<Failure>,
    /// Start of the first of the consecutive failed evaluations.
    pub(super) failing_since_ms: Option<i64>,
    /// Start of the last evaluation.
    pub(crate) started_ms: i64,
    pub(crate) duration: Duration,
    /// Whether the rule has no predecessor in this group. It may have moved from another group.
    pub(super) is_new: bool,
}

impl RuleState {
    /// Returns the input that the slot `next_ms` waits for.
    pub(crate) fn wait(&self) -> Option<&Wait> {
        match &self.delay {
            Some(Delay::Waiting(wait)) => Some(wait),
            _ => None,
        }
    }

    pub(super) fn is_slow(&self) -> bool {
        self.duration >= SLOW_QUERY
    }

    /// Records that `slot` is evaluated next, and the reason why later slots are not. The slots before
    /// `slot` are repeated.
    pub(super) fn record_decision(&mut self, slot: Option<i64>, wait: Option<Wait>) {
        if let Some(slot) = slot.filter(|slot| *slot > self.next_ms) {
            if let Some(repeat) = &mut self.repeat {
                repeat.state.rewritten_ms.extend(self.written_ms);
            }
            self.add_repeats(self.next_ms..slot);
            self.gap.get_or_insert(Gap::Open);
            self.next_ms = slot;
        }
        match wait {
            Some(wait) => {
                self.recovery_until_ms = wait.recovery_until_ms;
                self.delay = Some(Delay::Waiting(wait));
            }
            // The rule stays behind until it has been evaluated.
            None if self.wait().is_some() => self.delay = Some(Delay::Interrupted),
            None => {}
        }
    }

    /// Returns the slots that the rule has yet to evaluate, if it is behind.
    pub(super) fn backlog(&self, index: usize, rule: &Rule) -> Option<Backlog> {
        (self.delay.is_some() || self.repeat.is_some()).then(|| Backlog {
            index,
            name: rule.name.clone(),
            next_ms: self.delay.is_some().then_some(self.next_ms),
            repeats: self.repeat.as_ref().map(|repeat| repeat.slots.clone()),
            is_following: self.wait().is_some() && self.written_ms.is_some(),
            is_failing: matches!(self.delay, Some(Delay::Unavailable)),
            chain: self.wait().map(|wait| wait.chain.clone()).unwrap_or_default(),
            recovery_until_ms: self.recovery_until_ms,
        })
    }

    /// Continues the backlog that the previous owner of `group` has saved.
    pub(super) fn resume_backlog(&mut self, backlog: &Backlog, group: &Group) {
        let timestamp_before = |slot: i64| Some(group.timestamp_before(slot));
        if let Some(slots) = backlog.repeats.clone() {
            let live_ms = std::mem::replace(&mut self.written_ms, timestamp_before(slots.start));
            self.previous_ms = self.written_ms;
            let resumed_ms = group.schedule.last(slots.end - 1);
            let is_open = backlog.next_ms == Some(slots.end);
            self.add_repeats(slots);
            self.gap = Some(if is_open { Gap::Open } else { Gap::ClosedAt(resumed_ms) });
            (self.written_ms, self.previous_ms) = (live_ms, None);
        }
        if let Some(next_ms) = backlog.next_ms {
            (self.next_ms, self.written_ms) = (next_ms, timestamp_before(next_ms));
            self.delay = Some(Delay::Interrupted);
        }
        self.recovery_until_ms = backlog.recovery_until_ms;
    }
}
