//! Applies the gap-filling rule to the samples of one series in the order in which they arrive.
//!
//! [`HaDedup`] summarizes the stored samples, so that the common cases take constant time: the
//! replica that wrote the newest sample sends the next one, or another replica sends a duplicate.
//! All other cases read the stored samples. The summary can be dropped at any time, and
//! [`HaDedup::resume`] rebuilds it.

use super::gap::{
    DEFAULT_INTERVAL, LOOKBACK, NEIGHBORS, Neighbors, is_gap, is_on_schedule, is_within_skew,
    median_step, reaches,
};
use super::gapless::GaplessRange;
use super::interval::{IntervalEstimate, UNKNOWN};
use super::{Point, distance};

/// The interval assumed if the source is unknown too. It is short, because the next sample may be
/// from the same replica.
const RESUMED_INTERVAL: u32 = 5_000;
/// Number of samples from which the interval is estimated if the newest ones are irregular.
const RESUME_HISTORY: usize = 32;
/// Shortest step with which another replica can take over, in percent of the interval.
const SHORT_TAKEOVER_PERCENT: u32 = 45;
/// Minimum time for which a replica counts as alive after its last sample.
const MIN_LIVENESS_TIMEOUT: u32 = 10_000;
/// Number of stored samples after which a third replica replaces a silent second one.
const MAX_SILENT_SAMPLES: u8 = 4;

/// The stored samples of one series, including accepted samples that are still being written.
pub trait StoredSamples {
    /// Returns the value at `time`, the newest timestamp, if it is available without decoding.
    fn newest_value(&self, time: i64) -> Option<f64>;

    /// Returns samples sorted by time, without repeated timestamps. They must include the closest
    /// `count` samples on each side of `time`.
    fn around(&self, time: i64, count: usize) -> Vec<Point>;
}

/// The replica that wrote a series' newest sample, according to the caller's durable record.
#[derive(Clone, Copy, Debug)]
pub struct Source {
    /// The replica's number, starting at 1.
    pub replica: u16,
    /// Timestamp of the sample. The record is ignored if a newer sample is stored.
    pub newest: i64,
    /// The time after which all stored samples are from this replica.
    pub alone_after: i64,
}

/// The wait for another replica, after a stale marker was dropped because that replica was alive.
#[derive(Clone, Copy, Debug)]
pub struct MarkerWait {
    /// The replica that may continue the series.
    pub other: u16,
    /// The time within which a running replica sends its next sample.
    pub period: u32,
}

/// The deduplication state of one series.
///
/// Replicas are numbered from 1. An *age* is the time from a timestamp to the newest sample.
#[derive(Clone, Debug)]
pub struct HaDedup {
    /// Timestamp of the newest stored sample or stale marker, or `i64::MIN` if there is none.
    newest: i64,
    end: End,
    interval: IntervalEstimate,
    gapless: GaplessRange,
    /// The replica that wrote the newest sample, or 0 if it is unknown.
    source: u16,
    /// Age of the sample with which `source` took over.
    source_age: u32,
    /// Whether `source` took over after a gap, so that the series is half a scrape behind.
    is_behind: bool,
    other: OtherReplica,
}

/// The state of the newest end of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Value,
    /// The source sent a stale marker, which was dropped because another replica was alive.
    DroppedMarker,
    Marker,
}

/// The last sample from a replica other than the source.
#[derive(Clone, Copy, Debug, Default)]
struct OtherReplica {
    /// The replica, or 0 if there is none.
    number: u16,
    /// Age of the sample. It is negative if the sample is newer than all stored ones.
    age: i32,
    /// Number of samples appended since the sample arrived.
    silent_samples: u8,
    kind: LastSample,
}

/// The kind of the last sample from a replica other than the source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LastSample {
    /// A value that the replica sent as the source. The replica has missed a scrape since then.
    #[default]
    Replaced,
    Value,
    Marker,
}

impl Default for HaDedup {
    /// Returns the state of a series without samples.
    fn default() -> Self {
        Self {
            newest: i64::MIN,
            end: End::Value,
            interval: IntervalEstimate::new(None, false),
            gapless: GaplessRange::default(),
            source: 0,
            source_age: 0,
            is_behind: false,
            other: OtherReplica::default(),
        }
    }
}

impl HaDedup {
    /// Creates the state of a series from its stored samples. Without `source`, the replica of the
    /// newest sample is inferred from the schedule of the next sample.
    pub fn resume(stored: &impl StoredSamples, source: Option<Source>) -> Self {
        let points = stored.around(i64::MAX, NEIGHBORS);
        let Some(last) = points.last() else { return Self::default() };
        let steady = Neighbors::of(&points, last.time).steady_interval();
        let interval = steady.or_else(|| typical_interval(stored));
        let source = source.filter(|source| source.newest == last.time);
        Self {
            newest: last.time,
            end: if last.is_marker() { End::Marker } else { End::Value },
            interval: IntervalEstimate::new(interval, steady.is_some()),
            source: source.map_or(0, |source| source.replica),
            source_age: source.map_or(0, |source| distance(source.alone_after, last.time)),
            ..Self::default()
        }
    }

    /// Creates the state of a series without reading its samples. `source` has written the newest
    /// sample, and `interval` is the result of [`HaDedup::steady_interval`] after that sample.
    pub fn resume_steady(source: u16, newest: i64, interval: u32) -> Self {
        let mut gapless = GaplessRange::default();
        gapless.include((interval, 0), interval);
        let interval = IntervalEstimate::new(Some(interval), true);
        Self { newest, interval, gapless, source, ..Self::default() }
    }

    /// Returns the scrape interval, if the series ends with more than one interval without gaps.
    pub fn steady_interval(&self) -> Option<u32> {
        let interval = self.interval.get();
        let is_gapless = [0, interval].iter().all(|age| self.gapless.contains(*age, interval));
        (self.end == End::Value && is_gapless && !self.interval.is_reordered()).then_some(interval)
    }

    /// Returns whether `replica` could replace the source with a sample at `time`.
    pub fn is_takeover(&self, replica: u16, time: i64) -> bool {
        replica != self.source
            && self.is_takeover_step(distance(self.newest, time), self.interval.get())
    }

    /// Returns the timestamp of the newest stored sample, or `i64::MIN` if there is none.
    pub fn newest(&self) -> i64 {
        self.newest
    }

    /// Returns whether `replica` may have written the newest sample.
    pub fn may_be_source(&self, replica: u16) -> bool {
        self.source == replica || self.source == 0
    }

    /// Returns the wait for another replica, after [`HaDedup::accept`] has dropped a stale marker
    /// that is newer than all stored samples. Returns `None` if the series has already ended.
    pub fn marker_wait(&self) -> Option<MarkerWait> {
        let other = match self.end {
            End::Value => self.source,
            End::DroppedMarker => self.other.number,
            End::Marker => return None,
        };
        let interval = match self.interval.get() {
            UNKNOWN => DEFAULT_INTERVAL,
            known => known.min(LOOKBACK),
        };
        Some(MarkerWait { other, period: interval + interval.max(MIN_LIVENESS_TIMEOUT) })
    }

    /// Returns whether a replica other than the source is known to scrape the series.
    pub fn is_other_scraping(&self) -> bool {
        self.other.kind == LastSample::Value
    }

    /// Records that a stale marker is stored at `time`, which must be after all stored samples.
    pub fn end_series(&mut self, time: i64) {
        self.advance(time, None);
        self.end = End::Marker;
    }

    /// Returns whether the decision on `sample` depends on stored samples that the
    /// state does not summarize.
    pub fn needs_history(&self, replica: u16, sample: Point) -> bool {
        let (time, interval) = (sample.time, self.interval.get());
        if time > self.newest {
            // Without a source, the state may have been resumed from a part of the stored samples.
            if self.source == 0 {
                return true;
            }
            let step = distance(self.newest, time);
            let is_far_enough = interval == UNKNOWN || self.is_takeover_step(step, interval);
            return replica != self.source && is_far_enough && is_within_skew(step, interval);
        }
        let age = distance(time, self.newest);
        age > 0 && !self.is_only_writer(replica, age) && !self.is_known_duplicate(sample, interval)
    }

    /// Returns whether to store a sample from `replica`. If so, the caller must add the sample to
    /// `stored` before the next call.
    pub fn accept(&mut self, replica: u16, sample: Point, stored: &impl StoredSamples) -> bool {
        if self.newest == i64::MIN {
            self.end = if sample.is_marker() { End::Marker } else { End::Value };
            (self.newest, self.source, self.source_age) = (sample.time, replica, u32::MAX);
            return true;
        }
        let previous = self.previous_of(replica).filter(|_| !sample.is_marker());
        let overtaken_by = previous.filter(|previous| *previous > sample.time);
        if let Some(later) = overtaken_by {
            self.interval.step_back(distance(sample.time, later));
        }
        let earlier = previous.filter(|previous| *previous < sample.time);
        let step = earlier.map_or(UNKNOWN, |earlier| distance(earlier, sample.time));
        let interval = Some(self.interval.get().min(step)).filter(|interval| *interval != UNKNOWN);
        let assumed = if self.source == 0 { RESUMED_INTERVAL } else { DEFAULT_INTERVAL };
        let interval = interval.unwrap_or(assumed);
        if step != UNKNOWN {
            self.interval.step_forward(step);
        }
        if replica != self.source {
            let kind = if sample.is_marker() { LastSample::Marker } else { LastSample::Value };
            self.record_other(replica, sample.time, kind);
        }
        if sample.time <= self.newest {
            if self.is_only_writer(replica, distance(sample.time, self.newest)) {
                return true;
            }
            let fills_gap = self.accept_late(sample, (step, interval), stored);
            if fills_gap && overtaken_by.is_some() {
                self.interval.mark_reordered();
            }
            fills_gap
        } else if sample.is_marker() {
            self.accept_marker(replica, sample.time, interval)
        } else {
            self.accept_newest(replica, sample, interval, stored)
        }
    }

    /// Returns the timestamp of the sample that `replica` sent last, or of its newest sample if it
    /// is the source. Returns `None` after a stale marker, which failed scrapes may follow.
    fn previous_of(&self, replica: u16) -> Option<i64> {
        if replica == self.source && self.end == End::Value {
            return Some(self.newest);
        }
        let other = self.other;
        (replica == other.number && other.kind != LastSample::Marker)
            .then(|| self.newest.saturating_sub(i64::from(other.age)))
    }

    fn record_other(&mut self, number: u16, time: i64, kind: LastSample) {
        let other = &mut self.other;
        if [0, number].contains(&other.number) || other.silent_samples >= MAX_SILENT_SAMPLES {
            let age = self.newest.saturating_sub(time).clamp(i32::MIN.into(), i32::MAX.into());
            *other = OtherReplica { number, age: age as i32, silent_samples: 0, kind };
        }
    }

    /// Decides on a value that is newer than all stored samples.
    fn accept_newest(
        &mut self,
        replica: u16,
        sample: Point,
        interval: u32,
        stored: &impl StoredSamples,
    ) -> bool {
        let (previous, step) = (self.newest, distance(self.newest, sample.time));
        let takes_over = replica != self.source;
        let may_be_duplicate = self.end != End::Marker && !sample.starts_after(previous);
        if takes_over && may_be_duplicate && !self.may_take_over(sample, interval, stored) {
            return false;
        }
        let has_ended = std::mem::replace(&mut self.end, End::Value) == End::Marker;
        self.advance(sample.time, (!has_ended && !is_gap(step, interval)).then_some(interval));
        if takes_over {
            if self.other.number == replica {
                self.other = OtherReplica::default();
            }
            // A stored marker can be from any replica, so it may not be on the source's schedule.
            if !has_ended {
                self.record_other(self.source, previous, LastSample::Replaced);
            }
            (self.source, self.source_age) = (replica, 0);
            self.is_behind = reaches(step, 100 + SHORT_TAKEOVER_PERCENT, interval);
        }
        true
    }

    fn may_take_over(&self, sample: Point, interval: u32, stored: &impl StoredSamples) -> bool {
        let step = distance(self.newest, sample.time);
        // If the source is unknown, a sample that continues its schedule is probably its own.
        let may_be_source =
            self.source == 0 && (self.interval.get() == UNKNOWN || is_on_schedule(step, interval));
        let would_reset_counter = || {
            !may_be_source
                && is_within_skew(step, interval)
                && stored.newest_value(self.newest).is_none_or(|value| sample.value < value)
                && Neighbors::of(&stored.around(sample.time, NEIGHBORS), sample.time)
                    .would_reset_counter(sample, interval)
        };
        self.is_takeover_step(step, interval) && !would_reset_counter()
    }

    /// Returns whether another replica's sample is far enough from the newest one to be stored.
    fn is_takeover_step(&self, step: u32, interval: u32) -> bool {
        // Replicas that scrape half an interval apart would alternate. Such a short step is
        // therefore allowed only after a takeover with a long step.
        let percent =
            if self.is_behind { SHORT_TAKEOVER_PERCENT } else { 100 - SHORT_TAKEOVER_PERCENT };
        reaches(step, percent, interval)
    }

    /// Decides on a stale marker that is newer than all stored samples. The marker is stored only
    /// if no replica still scrapes the series.
    fn accept_marker(&mut self, replica: u16, time: i64, interval: u32) -> bool {
        let is_source = self.may_be_source(replica);
        if self.end == End::Marker || (self.end == End::Value && !is_source) {
            return false;
        }
        let silence = u32::from(self.other.silent_samples).saturating_mul(interval);
        if self.is_other_scraping() && silence <= interval.max(MIN_LIVENESS_TIMEOUT) {
            self.end = End::DroppedMarker;
            return false;
        }
        self.end_series(time);
        true
    }

    /// Decides on a value or stale marker that is not newer than all stored samples.
    fn accept_late(
        &mut self,
        sample: Point,
        (step, interval): (u32, u32),
        stored: &impl StoredSamples,
    ) -> bool {
        let age = distance(sample.time, self.newest);
        if age == 0 || self.is_known_duplicate(sample, interval) {
            return false;
        }
        let points = stored.around(sample.time, NEIGHBORS);
        let around = Neighbors::of(&points, sample.time);
        if around.lack_period_of(sample) {
            return true;
        }
        if self.gapless.contains(age, interval) {
            return false;
        }
        // The interval may have changed since the time of the sample.
        let interval = match around.steady_interval() {
            // Reordered samples can be evenly spaced while the samples between them are in flight.
            Some(steady) if self.interval.is_reordered() => steady.min(self.interval.get()),
            Some(steady) => steady.min(step),
            None if step == UNKNOWN => around.own_step(interval).unwrap_or(interval).min(interval),
            None => interval,
        };
        let is_accepted =
            around.admit(sample, interval) && !around.would_reset_counter(sample, interval);
        if is_accepted {
            self.is_behind = false;
        } else {
            self.record_gapless(&points, sample.time, interval.min(self.interval.get()));
        }
        is_accepted
    }

    /// Returns whether a late sample is in the range without gaps, and is not a delta that may fit
    /// between two stored samples. These are less than two intervals apart in that range.
    fn is_known_duplicate(&self, sample: Point, interval: u32) -> bool {
        self.gapless.contains(distance(sample.time, self.newest), interval)
            && sample.period().is_none_or(|period| reaches(period, 200, interval))
    }

    /// Returns whether no other replica has sent samples of this age, so that none is a duplicate.
    fn is_only_writer(&self, replica: u16, age: u32) -> bool {
        replica == self.source && self.other.number == 0 && age < self.source_age
    }

    /// Records the range without gaps that contains `time`, if there is one. The next samples of a
    /// lagging replica probably fall into the same range.
    fn record_gapless(&mut self, points: &[Point], time: i64, interval: u32) {
        let is_next = |a: &Point, b: &Point| {
            !a.is_marker() && !b.is_marker() && !is_gap(distance(a.time, b.time), interval)
        };
        let mut ranges = points.chunk_by(is_next).map(|run| (run[0].time, run[run.len() - 1].time));
        if let Some((first, last)) = ranges.find(|(first, last)| (*first..*last).contains(&time)) {
            let ages = (distance(first, self.newest), distance(last, self.newest));
            self.gapless.include(ages, interval);
        }
    }

    /// Records a new newest sample. `interval` is set if no gap precedes the sample.
    fn advance(&mut self, time: i64, interval: Option<u32>) {
        let step = distance(self.newest, time);
        self.newest = time;
        self.source_age = self.source_age.saturating_add(step);
        self.other.age = self.other.age.saturating_add_unsigned(step);
        self.other.silent_samples = self.other.silent_samples.saturating_add(1);
        self.gapless.advance(step, interval, u32::try_from(self.other.age).unwrap_or(0));
    }
}

/// Returns the median step between the newest samples of an irregular series.
fn typical_interval(stored: &impl StoredSamples) -> Option<u32> {
    let mut points = stored.around(i64::MAX, RESUME_HISTORY);
    points.retain(|point| !point.is_marker());
    // One or two steps may all be gaps.
    median_step(&points[points.len().saturating_sub(RESUME_HISTORY)..]).filter(|_| points.len() > 3)
}
