//! Decodes the windows of a downsampled native histogram chunk, and estimates the samples to keep.
//!
//! The counter aggregate of histograms lacks the raw samples that would link it to the next chunk,
//! so the estimates use only the means. Without a reset, the mean of a window approximates the value
//! in its middle, in every chunk and resolution and for both servers of an HA pair.

use std::sync::Arc;

use varve_model::{Histogram, ResetHint};

use super::DownsampledChunk;
use super::weighted_sum::weighted_sum;
use super::window::{SampleTimes, Values, Window};
use crate::{Chunk, ChunkError, DecodedChunk};

/// Rounding error that is tolerated in a bucket, relative to the number of observations.
const TOLERANCE: f64 = 1e-9;
/// Number of windows on each side that an estimate reads: up to two more windows next to a reset,
/// two means of the next run, and the mean that shows whether the second of them is steady.
const REACH: usize = 5;

/// The aggregates of a window of native histograms.
pub(super) struct HistogramWindow {
    sum: Arc<Histogram>,
    is_gauge: bool,
}

/// Returns the windows of `chunk`. `previous_end` is the last timestamp of the previous chunk.
pub(super) fn windows(
    chunk: &DownsampledChunk,
    previous_end: i64,
) -> Result<Vec<Window>, ChunkError> {
    let column = |aggregate: &Option<Chunk>| match aggregate.as_ref().map(Chunk::decode) {
        Some(Ok(DecodedChunk::Histograms(all))) if all.times == chunk.times => Ok(all.values),
        Some(Err(error)) => Err(error),
        _ => Err(ChunkError::Times),
    };
    let counts = chunk.values(chunk.aggregates.count.as_ref())?;
    let (sums, counters) = (column(&chunk.aggregates.sum)?, column(&chunk.aggregates.counter)?);
    let mut windows = Vec::new();
    for (at, mut extent) in chunk.extents().enumerate() {
        if extent.contains(previous_end) && previous_end < extent.end {
            extent.start = previous_end;
        }
        let is_last = at + 1 == counts.len();
        let mut times = SampleTimes::new((chunk.resolution, extent), counts[at], (false, is_last));
        if at == 0 && counts.len() > 2 {
            // The series may start within the window. The next window reveals the scrape interval.
            let length = (chunk.resolution.ms() as f64 * counts[0] / counts[1]) as i64;
            let mut scraped = extent;
            scraped.start = extent.end.saturating_sub(length.max(1)).max(extent.start);
            times = SampleTimes::new((chunk.resolution, scraped), counts[0], (false, false));
        }
        let is_gauge = counters[at].reset_hint == ResetHint::Gauge;
        let values = Values::Histograms(HistogramWindow { sum: Arc::clone(&sums[at]), is_gauge });
        windows.push(Window { resolution: chunk.resolution, extent, times, values });
    }
    Ok(windows)
}

impl HistogramWindow {
    /// Returns the sum of the samples other than `kept`.
    pub(super) fn omitted_sum(&self, kept: &[(u32, Histogram)]) -> Histogram {
        let kept = kept.iter().map(|(_, histogram)| (-1.0, histogram));
        let sum = weighted_sum(&[(1.0, &*self.sum)].into_iter().chain(kept).collect::<Vec<_>>());
        let reset_hint = if self.is_gauge { ResetHint::Gauge } else { ResetHint::Unknown };
        Histogram { reset_hint, ..sum }
    }
}

/// The mean of a window, and the time in the middle of its samples.
struct Mean {
    time: i64,
    value: Histogram,
}

impl Mean {
    fn of(window: &Window) -> Option<Self> {
        let (Values::Histograms(histograms), times) = (&window.values, window.times) else {
            return None;
        };
        let mut value = weighted_sum(&[(1.0 / f64::from(times.count), &histograms.sum)]);
        if histograms.is_gauge {
            value.reset_hint = ResetHint::Gauge;
        }
        Some(Self { time: times.at(0).midpoint(times.at(times.count - 1)), value })
    }

    /// Returns whether a counter can have risen from this mean to `next` without a reset.
    fn rises_to(&self, next: &Self) -> bool {
        let (from, to) = (&self.value, &next.value);
        let increase = weighted_sum(&[(1.0, to), (-1.0, from)]);
        let counts = increase.positive().chain(increase.negative()).map(|(_, count)| count);
        from.custom_bounds == to.custom_bounds
            && from.uses_custom_buckets() == to.uses_custom_buckets()
            && counts.chain([increase.zero_count()]).all(|count| count >= -TOLERANCE * to.count())
    }

    /// Returns the value at `time` on the line through this mean and `next`.
    fn toward(&self, next: &Self, time: i64) -> Histogram {
        let share = (time - self.time) as f64 / (next.time - self.time).max(1) as f64;
        weighted_sum(&[(1.0 - share, &self.value), (share, &next.value)])
    }
}

/// The estimated course of a series through its downsampled windows.
pub(super) struct Course<'a>(pub(super) &'a [Window]);

impl Course<'_> {
    /// Returns the first sample, the last two samples and the samples around a reset of the window
    /// at index `at`, with their indexes.
    pub(super) fn kept(&self, at: usize) -> Vec<(u32, Histogram)> {
        let times = self.0[at].times;
        let mut indexes = vec![0, times.count.saturating_sub(2), times.count - 1];
        indexes.dedup();
        let Some(own) = Mean::of(&self.0[at]) else { return Vec::new() };
        if own.value.reset_hint == ResetHint::Gauge {
            return indexes.into_iter().map(|index| (index, own.value.clone())).collect();
        }
        let runs = self.runs_around(at);
        let value = |index| estimate(&runs, times.at(index)).unwrap_or_else(|| own.value.clone());
        let (first, mut before, mut after) = (value(0).count(), 0, times.count - 1);
        if value(after).count() < first {
            while after - before > 1 {
                let middle = before.midpoint(after);
                *(if value(middle).count() < first { &mut after } else { &mut before }) = middle;
            }
            indexes.extend([before, after]);
            indexes.sort_unstable();
            indexes.dedup();
        }
        indexes.into_iter().map(|index| (index, value(index))).collect()
    }

    /// Returns the runs of rising means near the window at index `at`. A reset can be on either
    /// side of a decrease, so the two means next to a decrease belong to no run.
    fn runs_around(&self, at: usize) -> Vec<Vec<Mean>> {
        let is_adjacent = |later: &usize| {
            let (earlier, later) = (&self.0[later - 1], &self.0[*later]);
            later.extent.start - earlier.extent.end < later.resolution.ms()
                && matches!(earlier.values, Values::Histograms(_))
                && matches!(later.values, Values::Histograms(_))
        };
        let before = (1..=at).rev().take(REACH).take_while(is_adjacent).count();
        let after = (at + 1..self.0.len()).take(REACH).take_while(is_adjacent).count();
        let means: Vec<_> = self.0[at - before..=at + after].iter().filter_map(Mean::of).collect();
        let rises: Vec<bool> = means.windows(2).map(|pair| pair[0].rises_to(&pair[1])).collect();
        let mut runs = vec![Vec::new()];
        for (index, mean) in means.into_iter().enumerate() {
            let is_steady =
                rises[index.saturating_sub(1)..rises.len().min(index + 1)].iter().all(|r| *r);
            match runs.last_mut() {
                Some(run) if is_steady => run.push(mean),
                Some(run) if run.is_empty() && index > 0 => {}
                _ => runs.push(Vec::new()),
            }
        }
        runs
    }
}

/// Returns the value at `time`, or `None` if resets are too frequent for an estimate. Consecutive
/// `runs` are separated by a reset, and only the first and the last run can be empty.
fn estimate(runs: &[Vec<Mean>], time: i64) -> Option<Histogram> {
    let next = runs.iter().position(|run| run.last().is_some_and(|last| last.time >= time));
    let previous = runs[..next.unwrap_or(runs.len())].iter().rposition(|run| !run.is_empty());
    if let Some(next) = next {
        let run = &runs[next];
        if let Some([from, to]) =
            run.windows(2).find(|two| (two[0].time..=two[1].time).contains(&time))
        {
            // The hint prevents a rounding error from counting as a reset.
            let reset_hint = ResetHint::NotCounterReset;
            return Some(Histogram { reset_hint, ..from.toward(to, time) });
        }
        // After a reset, the run has risen from zero at its first rate.
        let share = match &run[..] {
            [first, second, ..] if next > 0 => {
                first.toward(second, time).count() / first.value.count()
            }
            _ => 1.0,
        };
        if share >= 0.0 || previous.is_none() {
            return Some(weighted_sum(&[(share.max(0.0), &run[0].value)]));
        }
    }
    // Without a reset, raw samples can follow, and a higher estimate would look like a reset.
    let is_reset = previous? + 1 < runs.len();
    let value = match &runs[previous?][..] {
        [.., from, to] if is_reset => from.toward(to, time),
        run => run.last()?.value.clone(),
    };
    Some(Histogram { reset_hint: ResetHint::NotCounterReset, ..value })
}
