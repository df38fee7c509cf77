//! Ends the series of deleted groups, and of metrics that a group no longer writes.
//!
//! These markers can wait for another group to which a rule may have moved. Waiting does not change
//! their timestamps, because the other group may repeat the slots in between.

use std::collections::{BTreeMap, BTreeSet};

use super::staleness::MAX_MARKER_DELAY_MS;
use super::{GroupRunner, Shared};
use crate::rules::{Group, GroupKey};
use crate::state::{Output, SavedState, Timing};

impl GroupRunner {
    /// Writes markers for the metrics that the group no longer writes.
    pub(super) async fn end_removed_metrics(&self, group: &Group, slot: i64) {
        let Some(removed) = self.state.lock().removed_output.clone() else { return };
        let now_ms = slot - group.offset;
        let interval_ms = removed.timing.map_or(group.interval, |timing| timing.interval_ms);
        let marker_ms = now_ms.min(removed.time_ms + interval_ms);
        let end = self.shared.end_series(&group.key, &removed, marker_ms, |_| false);
        if now_ms - removed.time_ms > MAX_MARKER_DELAY_MS || end.await.unwrap_or(false) {
            self.state.lock().removed_output = None;
        }
    }
}

impl Shared {
    /// Ends the series of a group that was deleted at `deleted_ms`. Returns `false` if that must be
    /// repeated.
    ///
    /// A series ends at the deletion, or just before its first missed slot if that is earlier. The
    /// group can therefore still record that slot if it returns.
    pub(crate) async fn end_series_of(
        &self,
        key: &GroupKey,
        saved: &SavedState,
        deleted_ms: i64,
    ) -> bool {
        let Some(last) = &saved.output else { return true };
        // A successor can record the slots next to a marker until they leave the catch-up window.
        let max_age_ms = self.catch_up_window + MAX_MARKER_DELAY_MS;
        if self.clock.now_ms() - deleted_ms > max_age_ms {
            return true;
        }
        let timing = last.timing.unwrap_or(Timing {
            interval_ms: MAX_MARKER_DELAY_MS,
            offset_ms: saved.evaluated_ms - last.time_ms,
        });
        let end_ms = deleted_ms - timing.offset_ms;
        let outputs = unended_outputs(saved, last, timing, end_ms);
        let oldest_ms = end_ms - max_age_ms;
        for (time_ms, metrics) in outputs.into_iter().rev().take_while(|at| at.0 >= oldest_ms) {
            // A rule that was behind is still behind after a move.
            if time_ms < last.time_ms && metrics.iter().any(|at| self.is_writer_behind(key, at)) {
                return false;
            }
            let marker_ms = end_ms.min(time_ms + timing.interval_ms - 1).max(time_ms + 1);
            let output = Output { metrics, time_ms, timing: last.timing };
            if !self.end_series(key, &output, marker_ms, |_| false).await.unwrap_or(false) {
                return false;
            }
        }
        true
    }

    /// Returns whether a rule that records `metric` for the `for_each` value of `key` is behind.
    fn is_writer_behind(&self, key: &GroupKey, metric: &str) -> bool {
        self.graph().writers(&key.tenant, metric).iter().any(|(group, index)| {
            group.key.each.as_ref().zip(key.each.as_ref()).is_none_or(|(theirs, own)| theirs == own)
                && self
                    .checkpoints
                    .latest(&group.key.id())
                    .is_some_and(|at| at.backlog(*index).is_some())
        })
    }
}

/// Returns the metrics whose series may lack a marker, by timestamp.
///
/// Besides the `last` output, these are the last outputs of the recording rules that were behind. Each
/// may be followed by one more output before `end_ms` that was written but not saved.
fn unended_outputs(
    saved: &SavedState,
    last: &Output,
    Timing { interval_ms, offset_ms }: Timing,
    end_ms: i64,
) -> BTreeMap<i64, BTreeSet<String>> {
    let mut outputs = BTreeMap::<i64, BTreeSet<String>>::new();
    let mut add = |time_ms: i64, metric: &String| {
        let unsaved_ms = Some(time_ms + interval_ms).filter(|ms| *ms <= end_ms);
        for time_ms in unsaved_ms.into_iter().chain([time_ms]) {
            outputs.entry(time_ms).or_default().insert(metric.clone());
        }
    };
    last.metrics.iter().for_each(|metric| add(last.time_ms, metric));
    for backlog in saved.backlogs.iter().filter(|at| last.metrics.contains(&at.name)) {
        for slot in backlog.next_ms.into_iter().chain([backlog.first_slot()]) {
            add(slot - offset_ms - interval_ms, &backlog.name);
        }
    }
    outputs
}
