//! Finds the missing scrapes in the samples of a server. All times are in milliseconds.

use varve_model::{Series, TimeRange, is_stale};

/// Number of steps on each side of a step from which the scrape interval is estimated.
const NEIGHBORS: usize = 4;
/// The shortest step that lacks a scrape, in percent of the interval.
const MIN_HOLE_PERCENT: i64 = 175;
/// The shortest step that lacks two scrapes, in percent of the interval. A failover between HA replicas or a
/// move to another shard can leave a shorter step without a loss.
const MIN_CERTAIN_PERCENT: i64 = 295;
/// The default scrape interval of Prometheus, which is assumed for a series with one sample.
const DEFAULT_INTERVAL_MS: i64 = 60_000;

/// One or more overlapping periods in which series lack scrapes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Hole {
    /// The timestamps of the samples before and after the hole.
    pub(super) range: TimeRange,
    /// The total length in all series. It decreases while a backlog fills the hole.
    pub(super) missing_ms: i64,
    /// Whether more than a single scrape is missing.
    pub(super) is_certain: bool,
}

impl Hole {
    pub(super) fn merge(self, other: Self) -> Self {
        Self {
            range: self.range.hull(other.range),
            missing_ms: self.missing_ms.saturating_add(other.missing_ms),
            is_certain: self.is_certain || other.is_certain,
        }
    }
}

/// Returns the steps from each float sample to the next sample or stale marker.
fn steps(Series { floats, .. }: &Series) -> Vec<TimeRange> {
    let pairs = floats.times.windows(2).zip(&floats.values).filter(|(_, value)| !is_stale(**value));
    pairs.map(|(times, _)| TimeRange::new(times[0], times[1])).collect()
}

fn length(step: &TimeRange) -> i64 {
    step.end - step.start
}

fn upper_median(steps: &[TimeRange]) -> Option<i64> {
    let mut lengths: Vec<i64> = steps.iter().map(length).collect();
    lengths.sort_unstable();
    lengths.get(lengths.len() / 2).copied()
}

/// Returns the holes of a series that has a steady interval around them, and the timestamp from which a
/// later search must read the series to find the holes that lack later samples now.
pub(super) fn find(series: &Series) -> (Vec<Hole>, Option<i64>) {
    let steps = steps(series);
    let shortest = steps.iter().map(length).min().unwrap_or(0);
    let hole = |(at, step): (usize, &TimeRange)| {
        let reaches = |percent: i64, interval: i64| length(step) * 100 >= percent * interval;
        if !reaches(MIN_HOLE_PERCENT, shortest) {
            return None;
        }
        let before = &steps[at.saturating_sub(NEIGHBORS)..at];
        let after = &steps[at + 1..steps.len().min(at + 1 + NEIGHBORS)];
        // The interval may have changed at this step.
        let intervals = [upper_median(before)?, upper_median(after)?];
        let is_steady =
            |step: &&TimeRange| intervals.iter().any(|ms| (length(step) - ms).abs() <= ms / 10);
        let steady = before.iter().chain(after).filter(is_steady).count();
        let interval = intervals[0].max(intervals[1]);
        (2 * steady > before.len() + after.len() && reaches(MIN_HOLE_PERCENT, interval)).then(
            || Hole {
                range: *step,
                missing_ms: length(step),
                is_certain: reaches(MIN_CERTAIN_PERCENT, interval),
            },
        )
    };
    let resume_ms =
        steps.get(steps.len().saturating_sub(2 * NEIGHBORS + 1)).map(|step| step.start - 1);
    (steps.iter().enumerate().filter_map(hole).collect(), resume_ms)
}

/// The time from the first to the last sample of a series.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) range: TimeRange,
    pub(super) interval_ms: Option<i64>,
}

impl Span {
    pub(super) fn of(series: &Series) -> Option<Self> {
        let range = TimeRange::new(*series.floats.times.first()?, *series.floats.times.last()?);
        Some(Self { range, interval_ms: upper_median(&steps(series)) })
    }
}

/// Returns the periods of two or more scrapes between `spans` that no span covers.
pub(super) fn between(mut spans: Vec<Span>) -> Vec<Hole> {
    spans.sort_by_key(|span| span.range.start);
    let (mut holes, mut spans) = (Vec::new(), spans.into_iter());
    let Some(mut last) = spans.next() else { return holes };
    for span in spans {
        let range = TimeRange::new(last.range.end, span.range.start.max(last.range.end));
        let interval_ms = last.interval_ms.max(span.interval_ms).unwrap_or(DEFAULT_INTERVAL_MS);
        if length(&range) * 100 >= MIN_CERTAIN_PERCENT * interval_ms {
            holes.push(Hole { range, missing_ms: length(&range), is_certain: true });
        }
        if span.range.end > last.range.end {
            last = span;
        }
    }
    holes
}

/// Adds `new` to `holes`, which are sorted and do not overlap.
pub(super) fn insert(holes: &mut Vec<Hole>, new: Hole) {
    let first = holes.partition_point(|hole| hole.range.end <= new.range.start);
    let end = holes.partition_point(|hole| hole.range.start < new.range.end);
    let merged = holes.drain(first..end).fold(new, Hole::merge);
    holes.insert(first, merged);
}
