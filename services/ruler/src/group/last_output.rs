//! The series that the recording rules of a group wrote in their last evaluation.

use std::sync::Arc;

use varve_model::LabelSet;

use super::{GroupRunner, GroupState};
use crate::rules::{Group, Kind};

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
    /// Returns the output of the evaluation that has just finished.
    pub(super) fn of(state: &GroupState) -> Self {
        let series = state.group.rules.iter().zip(&state.rules).map(|(rule, at)| match rule.kind {
            Kind::Record(_) => Arc::clone(&at.written),
            Kind::Alert { .. } => Arc::default(),
        });
        let group = Arc::clone(&state.group);
        Self { group, slot_ms: state.evaluated_ms, series: series.collect() }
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
        let state = self.state.lock();
        let is_current = state.evaluated_ms >= slot_ms && state.previous_output.is_none();
        state.recorded.as_ref().filter(|_| is_current).cloned()
    }
}
