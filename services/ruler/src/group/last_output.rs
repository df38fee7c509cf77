//! The series that the recording rules of a group wrote in their last evaluation.

use std::sync::Arc;

use varve_model::LabelSet;

use super::{GroupRunner, GroupState, RuleState};
use crate::rules::{Group, Rule};

/// The recorded series of one evaluation.
#[derive(Clone, Debug)]
pub(crate) struct LastOutput {
    pub(crate) group: Arc<Group>,
    /// The evaluated slot, in milliseconds since the epoch.
    pub(crate) slot_ms: i64,
    /// The series of each rule before relabeling, in rule order. Alerting rules have none.
    pub(crate) series: Vec<Arc<LabelSet>>,
}

impl LastOutput {
    /// Returns the output of the pass that has just finished, or `None` unless the recording rules
    /// without an error have evaluated the same slot and ended their earlier series.
    pub(super) fn of(state: &GroupState) -> Option<Self> {
        let rules = || state.group.rules.iter().zip(&state.rules);
        let healthy = || rules().filter(|(rule, at)| rule.is_recording() && at.error.is_none());
        let time_ms = healthy().filter_map(|(_, at)| at.written_ms).max()?;
        let series = |(rule, at): (&Rule, &RuleState)| match rule.is_recording() {
            true => Arc::clone(&at.written),
            false => Arc::default(),
        };
        healthy().all(|(_, at)| at.written_ms == Some(time_ms) && at.previous_ms.is_none()).then(
            || Self {
                group: Arc::clone(&state.group),
                slot_ms: time_ms + state.group.offset,
                series: rules().map(series).collect(),
            },
        )
    }

    /// Returns the timestamp of the samples.
    pub(crate) fn time_ms(&self) -> i64 {
        self.slot_ms - self.group.offset
    }
}

impl GroupRunner {
    /// Returns the last output, if this runner has evaluated the current definition for `slot_ms` or
    /// later.
    pub(crate) fn output_since(&self, slot_ms: i64) -> Option<LastOutput> {
        self.state.lock().recorded.as_ref().filter(|output| output.slot_ms >= slot_ms).cloned()
    }
}
