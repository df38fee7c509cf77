//! The gap-filling rule, as a pure function of the stored samples and the scrape interval.
//!
//! A sample fills a gap if all of these conditions hold:
//!
//! 1. Its stored neighbors are about 1.5 scrape intervals or more apart, or one of them is absent.
//! 2. It is about half an interval or more away from each neighbor.
//! 3. It does not make a counter decrease, as it would if the replicas' clocks differ by more than
//!    its distance to a neighbor.
//!
//! A sample also fills a gap if no stored sample covers the period since its start timestamp. This
//! keeps every delta. The periods of a cumulative series overlap, except at a reset.
//!
//! An import processes one day at a time. If two replicas scrape half an interval apart, one replica
//! could fill the end of a day, although the other replica continues in the next day. The outermost
//! candidate therefore needs a greater distance to extend the stored samples.
//!
//! Stale markers are not scrapes, so they do not count as neighbors.

use std::iter::once;

use super::{Point, distance};

/// Number of stored samples on each side of a timestamp that the rule examines.
pub const NEIGHBORS: usize = 6;
/// The scrape interval assumed until one is known.
pub(super) const DEFAULT_INTERVAL: u32 = 30_000;
/// The longest scrape interval that the rule supports.
const MAX_INTERVAL_MS: i64 = 3_600_000;
/// Minimum distance to a neighbor, in percent of the interval. It is slightly below one half, so
/// that jitter cannot exclude both of the samples next to a missing scrape.
const MIN_DISTANCE_PERCENT: u32 = 48;
/// Minimum distance of the first or last candidate that extends the stored samples, in percent of the
/// interval. The next scrape of the stored replica is then closer than [`MIN_DISTANCE_PERCENT`].
const MIN_EXTENSION_PERCENT: u32 = 55;
/// Lower and upper bound of the clock skew that can explain a decreasing counter.
const SKEW_BOUNDS: (u32, u32) = (5_000, 60_000);
/// Maximum clock skew in scrape intervals, for a series that increases with every sample.
const MAX_SKEW_INTERVALS: u32 = 4;
/// Minimum number of steps between samples that establish a steady interval.
const MIN_STEADY_STEPS: usize = 4;
/// Shortest step within a steady interval, in percent. A step of one half indicates missing scrapes.
const MIN_STEADY_STEP_PERCENT: u32 = 55;
/// Prometheus' default lookback. Graphs show a longer step as a gap, even if it is steady.
pub(super) const LOOKBACK: u32 = 300_000;

/// Returns for each candidate whether it fills a gap in `stored`.
///
/// Both slices must be sorted by time, without repeated timestamps. `candidates` is one replica's
/// series, or an already deduplicated one. To decide correctly at its ends, `stored` must extend
/// [`NEIGHBORS`] samples beyond them, if such samples exist. Stored samples at a steady interval of
/// up to five minutes have no gaps, even if the candidates are more frequent.
pub fn fill_gaps(stored: &[Point], candidates: &[Point]) -> Vec<bool> {
    if stored.is_empty() {
        return vec![true; candidates.len()];
    }
    let (mut follows_accepted, mut earlier) = (false, 0);
    let fills = |candidate: &Point| {
        earlier += stored[earlier..].iter().take_while(|p| p.time <= candidate.time).count();
        // Nearly all samples of a second replica end here. The full rule rejects them too.
        if !candidate.is_marker() && candidate.period().is_none() && is_regular(stored, earlier) {
            follows_accepted = false;
            return false;
        }
        let around = Neighbors::of(stored, candidate.time);
        let interval = around.steady_interval().filter(|interval| *interval <= LOOKBACK);
        let interval = interval
            .or_else(|| Neighbors::of(candidates, candidate.time).median_step())
            .or_else(|| around.median_step())
            .unwrap_or(DEFAULT_INTERVAL);
        let is_accepted = if candidate.is_marker() && follows_accepted {
            around.has_space_for_marker(candidate.time, interval)
        } else {
            // The candidates may be from the replica that wrote the neighbors.
            around.lack_period_of(*candidate)
                || (around.admit(*candidate, interval)
                    && !around.is_short_extension(*candidate, candidates, interval)
                    && (around.shares_schedule(*candidate, interval)
                        || !around.would_reset_counter(*candidate, interval)))
        };
        follows_accepted = is_accepted && !candidate.is_marker();
        is_accepted
    };
    candidates.iter().map(fills).collect()
}

/// Returns the result of [`fill_gaps`] for candidates that are not stale markers. It is faster if
/// most of them are far from all stored samples, as in an import, because those skip the rule.
pub fn fill_gaps_with_scrapes(stored: &[Point], scrapes: &[Point]) -> Vec<bool> {
    let up_to = |time: i64| scrapes.partition_point(|scrape| scrape.time <= time);
    let times = || stored.iter().map(|point| point.time);
    let (mut fills, mut from) = (Vec::with_capacity(scrapes.len()), 0);
    for (before, after) in once(i64::MIN).chain(times()).zip(times().chain([i64::MAX])) {
        let (start, end) = (before + MAX_INTERVAL_MS, after - MAX_INTERVAL_MS);
        if start >= end {
            continue;
        }
        // The rule infers the interval from the adjacent candidates, so it also gets some far ones.
        let far = up_to(start) + NEIGHBORS..up_to(end).saturating_sub(NEIGHBORS);
        if !far.is_empty() {
            fills.extend(fill_gaps(stored, &scrapes[from..far.start]));
            fills.resize(far.end, true);
            from = far.end;
        }
    }
    fills.extend(fill_gaps(stored, &scrapes[from..]));
    fills
}

/// Returns whether the `stored` samples continue within two scrape intervals after `time`. A late
/// stale marker at that time would cut a live series.
///
/// `stored` must be sorted by time, and include [`NEIGHBORS`] samples on each side if they exist.
pub fn continues_after(stored: &[Point], time: i64) -> bool {
    let around = Neighbors::of(stored, time);
    let median = around.median_step().unwrap_or(DEFAULT_INTERVAL);
    // One or two steps may all be gaps.
    let interval = if around.scrapes.len() > 3 { median } else { median.min(DEFAULT_INTERVAL) };
    // Queries show a longer step as a gap even without the marker.
    let max_step = interval.saturating_mul(2).min(LOOKBACK - 1);
    around.scrape_after().is_some_and(|next| distance(time, next.time) <= max_step)
}

/// Returns whether the closest samples on both sides of the index `at` are scrapes whose steps differ
/// by at most 10%. Such samples have a steady interval and no gap.
fn is_regular(stored: &[Point], at: usize) -> bool {
    let closest =
        at.checked_sub(NEIGHBORS / 2).and_then(|i| stored[i..].first_chunk::<NEIGHBORS>());
    closest.is_some_and(|points| {
        let steps = points.windows(2).map(|p| distance(p[0].time, p[1].time));
        let (min, max) = steps.fold((u32::MAX, 0), |(min, max), s| (min.min(s), max.max(s)));
        max <= LOOKBACK && max - min <= min / 10 && !points.iter().any(Point::is_marker)
    })
}

/// Returns whether `duration` is at least `percent` percent of `interval`.
pub(super) fn reaches(duration: u32, percent: u32, interval: u32) -> bool {
    u64::from(duration) * 100 >= u64::from(interval) * u64::from(percent)
}

/// Returns whether a scrape is missing between two samples that are `step` apart.
pub(super) fn is_gap(step: u32, interval: u32) -> bool {
    reaches(step, 100 + MIN_DISTANCE_PERCENT, interval)
}

/// Returns whether clock skew could reverse the order of two samples that are `step` apart.
pub(super) fn is_within_skew(step: u32, interval: u32) -> bool {
    step < max_skew(interval, MAX_SKEW_INTERVALS)
}

fn max_skew(interval: u32, intervals: u32) -> u32 {
    interval.saturating_mul(intervals).clamp(SKEW_BOUNDS.0, SKEW_BOUNDS.1)
}

/// Returns whether two samples that are `step` apart follow the same scrape schedule, as the samples
/// of one replica do.
pub(super) fn is_on_schedule(step: u32, interval: u32) -> bool {
    let offset = step % interval.max(1);
    offset.min(interval.saturating_sub(offset)) <= interval / 20
}

/// The stored samples around a timestamp.
pub(super) struct Neighbors {
    /// Up to [`NEIGHBORS`] samples on each side, without stale markers.
    scrapes: Vec<Point>,
    /// Number of `scrapes` at or before the timestamp.
    earlier: usize,
    /// The last sample or stale marker at or before the timestamp.
    previous: Option<Point>,
    /// The first sample or stale marker after the timestamp.
    next: Option<Point>,
}

impl Neighbors {
    /// Finds the neighbors of `time` in `stored`, which is sorted by time.
    pub(super) fn of(stored: &[Point], time: i64) -> Self {
        let (before, after) = stored.split_at(stored.partition_point(|p| p.time <= time));
        let mut scrapes = Vec::with_capacity(2 * NEIGHBORS);
        scrapes.extend(before.iter().rev().filter(|p| !p.is_marker()).take(NEIGHBORS));
        scrapes.reverse();
        let earlier = scrapes.len();
        scrapes.extend(after.iter().filter(|p| !p.is_marker()).take(NEIGHBORS));
        Self { scrapes, earlier, previous: before.last().copied(), next: after.first().copied() }
    }

    /// Returns whether the timestamp of `sample` is in a gap. A stale marker is if a gap follows a
    /// stored value.
    pub(super) fn admit(&self, sample: Point, interval: u32) -> bool {
        let spans_gap = |from: Option<Point>, to: Option<Point>| {
            from.zip(to).is_none_or(|(from, to)| is_gap(distance(from.time, to.time), interval))
        };
        if sample.is_marker() {
            return self.previous.is_none_or(|previous| !previous.is_marker())
                && spans_gap(self.previous, self.next)
                && self.has_space_for_marker(sample.time, interval);
        }
        let (before, after) = (self.scrape_before(), self.scrape_after());
        let is_apart = |from, to| reaches(distance(from, to), MIN_DISTANCE_PERCENT, interval);
        !self.is_taken(sample.time)
            && spans_gap(before, after)
            && before.is_none_or(|before| is_apart(before.time, sample.time))
            && after.is_none_or(|after| is_apart(sample.time, after.time))
    }

    /// Returns whether `sample` covers a period that overlaps the period of neither neighbor.
    pub(super) fn lack_period_of(&self, sample: Point) -> bool {
        sample.starts_after(self.scrape_before().map_or(i64::MIN, |before| before.time))
            && self.scrape_after().is_none_or(|after| after.starts_after(sample.time))
            && !self.is_taken(sample.time)
    }

    /// Returns the interval of most of the closest samples, unless they are few or some are much
    /// closer together.
    pub(super) fn steady_interval(&self) -> Option<u32> {
        let end = (self.earlier + NEIGHBORS / 2).max(NEIGHBORS).min(self.scrapes.len());
        let closest = &self.scrapes[end.saturating_sub(NEIGHBORS)..end];
        let steps = sorted_steps(closest);
        let median = lower_median(&steps).filter(|_| steps.len() >= MIN_STEADY_STEPS)?;
        let regular = steps.iter().filter(|step| is_about(**step, median)).count();
        let is_shortest = reaches(steps[0], MIN_STEADY_STEP_PERCENT, median);
        (2 * regular > steps.len() && is_shortest && repeats(closest, median)).then_some(median)
    }

    /// Returns the median step between the samples, or `None` if there are fewer than two.
    pub(super) fn median_step(&self) -> Option<u32> {
        median_step(&self.scrapes)
    }

    /// Returns the median step, unless it may be the offset between two replicas that scrape at
    /// `interval`.
    pub(super) fn own_step(&self, interval: u32) -> Option<u32> {
        let may_be_offset =
            |step| reaches(step, MIN_DISTANCE_PERCENT, interval) && !repeats(&self.scrapes, step);
        self.median_step().filter(|median| !may_be_offset(*median))
    }

    /// Returns whether `sample` is the outermost of `candidates`, and extends the stored samples by
    /// only about half an interval.
    fn is_short_extension(&self, sample: Point, candidates: &[Point], interval: u32) -> bool {
        let (outermost, step) = match (self.scrape_before(), self.scrape_after()) {
            (Some(before), None) => (candidates.last(), distance(before.time, sample.time)),
            (None, Some(after)) => (candidates.first(), distance(sample.time, after.time)),
            _ => return false,
        };
        outermost.is_some_and(|outermost| outermost.time == sample.time && !sample.is_marker())
            && !reaches(step, MIN_EXTENSION_PERCENT, interval)
    }

    fn scrape_before(&self) -> Option<Point> {
        self.scrapes[..self.earlier].last().copied()
    }

    fn scrape_after(&self) -> Option<Point> {
        self.scrapes.get(self.earlier).copied()
    }

    fn is_taken(&self, time: i64) -> bool {
        self.previous.is_some_and(|previous| previous.time == time)
    }

    fn has_space_for_marker(&self, time: i64, interval: u32) -> bool {
        let is_apart = |to: Point| reaches(distance(time, to.time), MIN_DISTANCE_PERCENT, interval);
        !self.is_taken(time) && self.next.is_none_or(is_apart)
    }

    /// Returns whether `sample` is on the scrape schedule of its closest neighbors.
    fn shares_schedule(&self, sample: Point, interval: u32) -> bool {
        let before = self.scrape_before().map(|before| distance(before.time, sample.time));
        let after = self.scrape_after().map(|after| distance(sample.time, after.time));
        before.into_iter().chain(after).all(|step| is_on_schedule(step, interval))
    }

    /// Returns whether the neighbors look like a counter, and `sample` looks like one of its values
    /// from a slightly different time.
    ///
    /// Neighbors that do not all increase may also be a gauge, which must keep its changes. Only a
    /// value within their range and a skew of up to one interval count then.
    pub(super) fn would_reset_counter(&self, sample: Point, interval: u32) -> bool {
        let Some((first, last)) = self.scrapes.first().zip(self.scrapes.last()) else {
            return false;
        };
        if !self.scrapes.is_sorted_by(|a, b| a.value <= b.value) {
            return false;
        }
        let (before, after) = self.scrapes.split_at(self.earlier);
        let always_increases = self.scrapes.is_sorted_by(|a, b| a.value < b.value);
        // Without a later sample, a value below all neighbors may be a real reset.
        let is_plausible = (first.value..=last.value).contains(&sample.value)
            || (always_increases && !after.is_empty());
        let greater = before.iter().find(|p| p.value > sample.value);
        let smaller = after.iter().rfind(|p| p.value < sample.value);
        let skew = greater
            .map(|p| distance(p.time, sample.time))
            .or_else(|| smaller.map(|p| distance(sample.time, p.time)));
        let intervals = if always_increases { MAX_SKEW_INTERVALS } else { 1 };
        is_plausible && skew.is_some_and(|skew| skew < max_skew(interval, intervals))
    }
}

/// Returns the median step between sorted samples, or `None` if there are fewer than two.
pub(super) fn median_step(points: &[Point]) -> Option<u32> {
    lower_median(&sorted_steps(points))
}

/// Returns whether two consecutive steps are about `step` long. If replicas alternate, the offset
/// between their schedules is the most common step, but it does not repeat in this way.
fn repeats(points: &[Point], step: u32) -> bool {
    let has_step = |two: &[Point]| is_about(distance(two[0].time, two[1].time), step);
    points.windows(3).any(|three| three.windows(2).all(has_step))
}

fn is_about(step: u32, interval: u32) -> bool {
    step.abs_diff(interval) <= interval / 10
}

fn sorted_steps(points: &[Point]) -> Vec<u32> {
    let mut steps: Vec<u32> = points.windows(2).map(|p| distance(p[0].time, p[1].time)).collect();
    steps.sort_unstable();
    steps
}

fn lower_median(sorted: &[u32]) -> Option<u32> {
    sorted.get(sorted.len().checked_sub(1)? / 2).copied()
}
