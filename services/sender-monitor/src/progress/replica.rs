//! The progress of one sender, estimated from a random sample of its series.
//!
//! A series is complete up to its next expected timestamp, and a sender up to the earliest of these
//! timestamps. Two exceptions cover series that end without a stale marker or carry old timestamps:
//!
//! - While a sender is up to date, a small share of its series may be late.
//! - A series that stays late although its sender writes is *excused* until it is on time again.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use varve_wire::v1;

use super::Timing;

/// One in this number of series may be late while the sender is up to date.
const LATE_SERIES_RATIO: usize = 8;
/// Time for which a distributor reports a series after its last write.
const SERIES_RETENTION_MS: i64 = 10 * 60_000;

/// A sender: one Prometheus server, or one replica of an HA pair. Saved as JSON.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Replica {
    /// The timestamp of the newest sample.
    newest_ms: i64,
    /// The time of the last write request.
    pub(super) seen_ms: i64,
    /// The time of the last write that failed because Varve was unavailable.
    pub(super) failed_ms: i64,
    /// The time of the last poll that showed new samples.
    pub(super) advanced_ms: i64,
    /// The number of polls that have shown new samples.
    pub(super) advances: u32,
    /// The timestamp of the first sample that has not arrived.
    pub(super) delivered_ms: i64,
    /// Whether all series have ended with stale markers.
    pub(super) has_ended: bool,
    /// Whether a request has had series of this and of another sender.
    pub(super) shares_requests: bool,
    /// The time until which no late series is tolerated, because the sender was behind.
    strict_until_ms: i64,
    series: BTreeMap<u64, Series>,
}

/// A sampled series. A saved state has thousands, so their keys are short.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Series {
    #[serde(rename = "t", skip_serializing_if = "is_default")]
    newest_ms: i64,
    /// The distance between samples, or 0 if it is unknown.
    #[serde(rename = "i", skip_serializing_if = "is_default")]
    interval_ms: i64,
    #[serde(rename = "end", skip_serializing_if = "is_default")]
    has_ended: bool,
    #[serde(rename = "exc", skip_serializing_if = "is_default")]
    is_excused: bool,
    /// The time for which the series has been late while its sender was writing.
    #[serde(rename = "late", skip_serializing_if = "is_default")]
    late_ms: i64,
    /// The part of `late_ms` since the last sample of the series arrived.
    #[serde(rename = "silent", skip_serializing_if = "is_default")]
    silent_ms: i64,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Returns the sampling level that all distributors with recent writes cover. A series outside that
/// level would appear late at one distributor after it has moved to another that omits it.
fn common_level(reports: &[&v1::Sender], now: i64) -> u32 {
    let recent = reports.iter().filter(|report| now - report.seen_ms < SERIES_RETENTION_MS);
    recent.filter_map(|report| Some(report.progress.as_ref()?.level)).max().unwrap_or(0)
}

impl Series {
    /// Returns the expected timestamp of the next sample, or `None` if no sample is awaited.
    fn due_ms(&self) -> Option<i64> {
        let is_awaited = self.interval_ms > 0 && !self.has_ended && !self.is_excused;
        is_awaited.then(|| self.newest_ms.saturating_add(self.interval_ms))
    }

    fn advance(&mut self, report: &v1::SeriesProgress, is_backlog: bool) {
        // Each distributor receives only some samples, and a poll may cover many. Both distances
        // can therefore be multiples of the interval.
        let distances = [report.newest_ms.saturating_sub(self.newest_ms), report.interval_ms];
        let limit = self.interval_ms.saturating_mul(if is_backlog { 1 } else { 2 });
        let shortest = distances.into_iter().chain([limit]).filter(|ms| *ms > 0).min();
        self.interval_ms = shortest.unwrap_or(0);
        (self.newest_ms, self.has_ended, self.silent_ms) = (report.newest_ms, report.has_ended, 0);
    }

    /// Accounts for `elapsed_ms` in which the sender has advanced to `sender_newest_ms`.
    fn age(&mut self, sender_newest_ms: i64, elapsed_ms: i64, timing: Timing) {
        let lag_ms = sender_newest_ms.saturating_sub(self.newest_ms);
        if lag_ms <= self.interval_ms.saturating_add(timing.normal_delay) {
            (self.late_ms, self.silent_ms, self.is_excused) = (0, 0, false);
        } else if !self.is_excused {
            self.late_ms += elapsed_ms;
            self.silent_ms += elapsed_ms;
            self.is_excused = self.silent_ms + 2 * timing.normal_delay >= timing.max_silence
                || self.late_ms >= timing.max_wait;
        }
    }
}

impl Replica {
    /// Creates a sender of which only the statistics are known.
    pub(super) fn from_status(sender: &v1::Sender, timing: Timing) -> Self {
        let mut replica = Self::default();
        replica.record(&[sender], sender.seen_ms, timing);
        replica
    }

    /// Returns the time that the sender's fastest queue has reached. After a backlog, `delivered_ms`
    /// still waits for the other queues, and for series that have ended without stale markers.
    pub(super) fn reached_ms(&self) -> i64 {
        // A sample can have a future timestamp.
        self.delivered_ms.max(self.newest_ms.min(self.seen_ms))
    }

    /// Records a poll. `reports` has one entry for each distributor that knows the sender.
    pub(super) fn record(&mut self, reports: &[&v1::Sender], now: i64, timing: Timing) {
        let (mut has_advanced, mut reported) = (false, BTreeSet::new());
        let level = common_level(reports, now);
        for report in reports {
            has_advanced |= report.newest_ms > self.newest_ms;
            self.newest_ms = self.newest_ms.max(report.newest_ms);
            self.seen_ms = self.seen_ms.max(report.seen_ms);
            let Some(progress) = &report.progress else { continue };
            self.shares_requests |= !report.writes_alone;
            self.failed_ms = self.failed_ms.max(progress.failed_ms);
            for series in
                progress.series.iter().filter(|series| series.id.trailing_zeros() >= level)
            {
                reported.insert(series.id);
                has_advanced |= self.record_series(series, now, timing);
            }
        }
        if has_advanced {
            let elapsed_ms = (now - self.advanced_ms).clamp(0, 2 * timing.normal_delay);
            (self.advanced_ms, self.advances) = (now, self.advances.saturating_add(1));
            self.series.retain(|id, series| {
                series.age(self.newest_ms, elapsed_ms, timing);
                id.trailing_zeros() >= level && (series.due_ms().is_some() || reported.contains(id))
            });
            self.has_ended = self.all_series_have_ended(timing);
        }
        self.update_delivered(now, timing);
    }

    /// Returns whether the report has a new sample.
    fn record_series(&mut self, new: &v1::SeriesProgress, now: i64, timing: Timing) -> bool {
        let Some(known) = self.series.get_mut(&new.id) else {
            let v1::SeriesProgress { id, newest_ms, interval_ms, has_ended } = *new;
            // Rules have long passed the samples of such a series, which may be an import.
            let is_excused = newest_ms < self.delivered_ms.saturating_sub(timing.max_silence);
            let series =
                Series { newest_ms, interval_ms, has_ended, is_excused, ..Series::default() };
            self.series.insert(id, series);
            return true;
        };
        let is_newer = new.newest_ms > known.newest_ms;
        if is_newer {
            known.advance(new, new.newest_ms < now - timing.normal_delay);
        }
        is_newer
    }

    /// Returns whether the sender's last samples were stale markers, for most series. Series with
    /// their own timestamps get no markers, so it suffices that they have stopped.
    fn all_series_have_ended(&self, timing: Timing) -> bool {
        let (ended, live): (Vec<&Series>, Vec<&Series>) =
            self.series.values().filter(|series| !series.is_excused).partition(|s| s.has_ended);
        let Some(ended_ms) = ended.iter().map(|series| series.newest_ms).max() else {
            return false;
        };
        let has_stopped = |s: &&Series| s.due_ms().is_some_and(|due_ms| due_ms <= ended_ms);
        ended_ms >= self.newest_ms - 2 * timing.normal_delay
            && ended.len() > live.len()
            && live.iter().all(has_stopped)
    }

    fn update_delivered(&mut self, now: i64, timing: Timing) {
        let mut due: Vec<i64> = self.series.values().filter_map(Series::due_ms).collect();
        due.sort_unstable();
        let late = due.partition_point(|due_ms| *due_ms < self.newest_ms);
        let Some(tolerant_ms) = due.get(late.min(due.len() / LATE_SERIES_RATIO)).copied() else {
            // The interval is not known yet. With the default settings, this assumes one minute.
            self.delivered_ms = self.newest_ms.saturating_add(2 * timing.normal_delay);
            return;
        };
        if tolerant_ms < now - timing.normal_delay {
            self.strict_until_ms = now + timing.normal_delay;
        }
        self.delivered_ms = if now < self.strict_until_ms { due[0] } else { tolerant_ms };
    }
}
