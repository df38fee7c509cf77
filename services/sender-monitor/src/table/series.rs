//! The sampled series of one sender, and the time at which the next sample of each series is due.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use varve_wire::v1;

use super::Timing;

/// Time for which a distributor reports a series after its last write.
const SERIES_RETENTION_MS: i64 = 10 * 60_000;

/// A sampled series. A saved table has thousands, so the keys are short.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Series {
    #[serde(rename = "t")]
    pub(super) newest_ms: i64,
    /// The distance between samples, or 0 if it is unknown.
    #[serde(rename = "i")]
    pub(super) interval_ms: i64,
    /// Whether the newest sample is a stale marker.
    #[serde(rename = "end", skip_serializing_if = "is_default")]
    pub(super) has_marker: bool,
    /// The time since the last sample arrived, counted while the sender delivers other series.
    #[serde(rename = "silent", skip_serializing_if = "is_default")]
    silent_ms: i64,
    /// The time for which the series has been overdue while other series were on time.
    #[serde(rename = "late", skip_serializing_if = "is_default")]
    late_ms: i64,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Series {
    pub(super) fn due_ms(&self) -> i64 {
        self.newest_ms.saturating_add(self.interval_ms)
    }

    fn has_stopped(&self, timing: Timing) -> bool {
        self.silent_ms >= self.interval_ms.saturating_add(timing.down_after)
    }

    /// Returns whether another sample is expected in time to wait for it.
    fn is_expected(&self, timing: Timing) -> bool {
        self.interval_ms > 0
            && !self.has_marker
            && !self.has_stopped(timing)
            && self.late_ms <= timing.max_wait
    }

    fn advance(&mut self, report: &v1::SeriesProgress, is_backlog: bool) {
        // Each distributor receives only some samples, and a poll may cover many. Both distances
        // can therefore be multiples of the interval.
        let distances = [report.newest_ms.saturating_sub(self.newest_ms), report.interval_ms];
        let limit = self.interval_ms.saturating_mul(if is_backlog { 1 } else { 2 });
        let shortest = distances.into_iter().chain([limit]).filter(|ms| *ms > 0).min();
        // A stale marker can follow a sample at any distance.
        if !report.has_ended {
            self.interval_ms = shortest.unwrap_or(0);
        }
        (self.newest_ms, self.has_marker, self.silent_ms) = (report.newest_ms, report.has_ended, 0);
    }
}

/// The series whose IDs have at least `level` trailing zero bits.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SeriesSample {
    pub(super) level: u32,
    pub(super) series: BTreeMap<u64, Series>,
}

impl SeriesSample {
    /// Returns the series from which another sample is expected, with their IDs.
    pub(super) fn expected(&self, timing: Timing) -> impl Iterator<Item = (u64, &Series)> {
        let all = self.series.iter().map(|(id, series)| (*id, series));
        all.filter(move |(_, series)| series.is_expected(timing))
    }

    /// Returns the known intervals of the series that have no stale marker.
    pub(super) fn intervals(&self) -> impl Iterator<Item = i64> {
        let live = self.series.values().filter(|series| !series.has_marker);
        live.map(|series| series.interval_ms).filter(|interval_ms| *interval_ms > 0)
    }

    /// Records the reports of all distributors that know the sender. Returns the IDs of the reported
    /// series, and whether any of these series has a new sample.
    pub(super) fn record(
        &mut self,
        reports: &[v1::Sender],
        now: i64,
        timing: Timing,
    ) -> (BTreeSet<u64>, bool) {
        let is_recent = |report: &&v1::Sender| now - report.seen_ms < SERIES_RETENTION_MS;
        let samples = reports.iter().filter(is_recent).filter_map(|report| {
            report.progress.as_ref().filter(|at| at.ids_omit_replica || report.replica.is_empty())
        });
        // A series outside the highest level would appear late at one distributor after it has
        // moved to another distributor that omits it.
        self.level = samples.clone().map(|sample| sample.level).max().unwrap_or(self.level);
        let (mut reported, mut has_advanced) = (BTreeSet::new(), false);
        for new in samples.flat_map(|sample| &sample.series) {
            let v1::SeriesProgress { id, newest_ms, interval_ms, has_ended: has_marker } = *new;
            if id.trailing_zeros() < self.level {
                continue;
            }
            reported.insert(id);
            match self.series.get_mut(&id) {
                Some(known) if newest_ms <= known.newest_ms => continue,
                Some(known) => known.advance(new, newest_ms < now - timing.normal_delay),
                None => {
                    let first = Series { newest_ms, interval_ms, has_marker, ..Series::default() };
                    self.series.insert(id, first);
                }
            }
            has_advanced = true;
        }
        (reported, has_advanced)
    }

    /// Accounts for `elapsed_ms` in which the sender has delivered samples. `is_on_time` is whether
    /// some of them were on time. Removes the stopped series that are no longer `reported`.
    pub(super) fn age(
        &mut self,
        reported: &BTreeSet<u64>,
        (now, elapsed_ms): (i64, i64),
        is_on_time: bool,
        timing: Timing,
    ) {
        self.series.retain(|id, series| {
            series.silent_ms = series.silent_ms.saturating_add(elapsed_ms);
            if series.due_ms() >= now - timing.normal_delay {
                series.late_ms = 0;
            } else if is_on_time {
                series.late_ms = series.late_ms.saturating_add(elapsed_ms);
            }
            id.trailing_zeros() >= self.level
                && (!series.has_stopped(timing) || reported.contains(id))
        });
    }

    /// Returns whether the sender's last samples were stale markers, for most series. Series with
    /// their own timestamps get no markers, so it suffices that no later sample has arrived.
    pub(super) fn has_ended(&self, timing: Timing) -> bool {
        let recent = self.series.values().filter(|series| !series.has_stopped(timing));
        let (ended, live): (Vec<&Series>, Vec<_>) = recent.partition(|series| series.has_marker);
        let ended_ms = ended.iter().map(|series| series.newest_ms).max();
        ended.len() > live.len()
            && live.iter().all(|series| series.interval_ms > 0 && Some(series.due_ms()) <= ended_ms)
    }
}
