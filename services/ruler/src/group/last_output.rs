//! The series that the recording rules of a group wrote in their last evaluation.

use std::sync::Arc;

use varve_model::Labels;

use super::GroupRunner;
use crate::rules::{Group, Kind};

/// The recorded series of one evaluation.
pub(crate) struct LastOutput {
    pub(crate) group: Arc<Group>,
    /// The evaluated slot, in milliseconds since the epoch.
    pub(crate) slot_ms: i64,
    /// The series of each rule before relabeling, in rule order. Alerting rules have none.
    pub(crate) series: Vec<Vec<Labels>>,
}

impl LastOutput {
    /// Returns the timestamp of the samples.
    pub(crate) fn time_ms(&self) -> i64 {
        self.slot_ms - self.group.offset
    }
}

impl GroupRunner {
    /// Returns the last output, if this runner has evaluated the current definition for `slot_ms` or
    /// later. Returns `None` while the rules have the results of different slots.
    pub(crate) fn output_since(&self, slot_ms: i64) -> Option<LastOutput> {
        let state = self.state.lock();
        if state.evaluated_ms < slot_ms || state.previous_output.is_some() || state.is_partial {
            return None;
        }
        let series = state.group.rules.iter().zip(&state.rules).map(|(rule, at)| match rule.kind {
            Kind::Record(_) => at.written.iter().cloned().collect(),
            Kind::Alert { .. } => Vec::new(),
        });
        let group = Arc::clone(&state.group);
        Some(LastOutput { group, slot_ms: state.evaluated_ms, series: series.collect() })
    }
}
