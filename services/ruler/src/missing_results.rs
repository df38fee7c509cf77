//! The slots for which the recording rules of a group have no result yet.
//!
//! A query cannot detect such a slot, because it returns the series' previous sample instead.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

/// The missing slots of each recording rule, by rule name. A range starts at the first missing slot,
/// and ends at the slot after the last one. It can include slots that have a result.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct MissingResults(BTreeMap<String, Range<i64>>);

impl MissingResults {
    /// Records that `rule` has no result for `slots`.
    pub(crate) fn add(&mut self, rule: &str, slots: &Range<i64>) {
        let known = self.0.entry(rule.to_owned()).or_insert_with(|| slots.clone());
        *known = known.start.min(slots.start)..known.end.max(slots.end);
    }

    /// Removes the slots before `time_ms`, which were caught up or abandoned.
    pub(crate) fn remove_before(&mut self, time_ms: i64) {
        self.0.retain(|_, slots| {
            slots.start = slots.start.max(time_ms);
            !slots.is_empty()
        });
    }

    /// Returns the names of the rules whose last slot before `time_ms` is missing.
    pub(crate) fn rules_at(&self, time_ms: i64) -> impl Iterator<Item = &String> {
        let missing = self.0.iter().filter(move |(_, slots)| slots.contains(&(time_ms - 1)));
        missing.map(|(rule, _)| rule)
    }
}
