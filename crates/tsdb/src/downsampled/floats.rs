//! Decodes the windows of a downsampled float chunk, and estimates the samples to keep.

use varve_model::rollup::Resolution;

use super::shape::{Shape, Summary};
use super::window::{SampleTimes, Values, Window};
use super::{Density, DownsampledChunk};
use crate::{Aggregates, ChunkError, Counter};

/// Maximum interval between kept samples, in milliseconds. The engine repeats the previous kept
/// sample for a selector, so this interval limits the lag of a rising series.
const KEPT_INTERVAL: i64 = 150_000;
/// Memory of a window in addition to its regularly kept samples, as a number of samples.
const WINDOW_OVERHEAD: usize = 30;

/// The aggregates and the estimated samples of a window of floats.
pub(super) struct FloatWindow {
    pub(super) sum: f64,
    pub(super) min: f64,
    pub(super) max: f64,
    /// The index and the value of each kept sample.
    pub(super) kept: Vec<(u32, f64)>,
    /// The part of the counter's increase that the kept samples do not show.
    pub(super) correction: f64,
}

/// Returns the memory that the conversion of one window needs at most, as a number of samples.
pub(super) fn max_samples(resolution: Resolution) -> usize {
    4 * (resolution.ms() / KEPT_INTERVAL) as usize + WINDOW_OVERHEAD
}

/// Returns the windows of `chunk`.
pub(super) fn windows(
    chunk: &DownsampledChunk,
    density: Density,
) -> Result<Vec<Window>, ChunkError> {
    let Counter { samples: counter, last: last_value } = chunk.aggregates.counter()?;
    let &(first_time, first_value) = counter.first().ok_or(ChunkError::Truncated)?;
    let sums = chunk.values(chunk.aggregates.sum.as_ref())?;
    let summaries = summaries(chunk, &sums, &counter)?;
    let has_extremes = chunk.aggregates.min.is_some();
    let rising_from = |at: usize| {
        let previous = at.checked_sub(1).map(|at| (summaries[at].min, summaries[at].max));
        summaries[at].rising_from(previous.unwrap_or((first_value, first_value)))
    };
    let (mut windows, mut before) = (Vec::with_capacity(sums.len()), first_value);
    for (at, (summary, mut extent)) in summaries.iter().zip(chunk.extents()).enumerate() {
        let (is_first, is_last) = (at == 0, at + 1 == summaries.len());
        if is_first {
            extent.start = first_time.saturating_sub(1).clamp(extent.start, extent.end - 1);
        }
        let count = summary.count.into();
        let times = SampleTimes::new((chunk.resolution, extent), count, (is_first, is_last));
        let is_rising = rising_from(at).is_some() || !is_first && summary.rises_from_zero();
        let last = match is_last {
            true => Some(last_value),
            false => (has_extremes && !is_rising).then(|| rising_from(at + 1)).flatten(),
        };
        let shape = match (has_extremes, is_rising) {
            (true, true) => Some(Shape::rising(summary)),
            (true, false) => Shape::reset(summary, before, last),
            (false, _) => None,
        };
        let shape = shape.unwrap_or_else(|| Shape::level(summary));
        let kept = kept_samples(&shape, times, (is_first.then_some(first_value), last), density);
        let mut correction = summary.increase;
        for &(_, value) in &kept {
            correction -= if value < before { value } else { value - before };
            before = value;
        }
        // The engine applies a correction between two samples of the window.
        let is_needed =
            kept.len() > 1 && correction.is_finite() && correction.abs() > summary.tolerance();
        let correction = if is_needed { correction } else { 0.0 };
        let Summary { min, max, .. } = *summary;
        let values = Values::Floats(FloatWindow { sum: sums[at], min, max, kept, correction });
        windows.push(Window { resolution: chunk.resolution, extent, times, values });
    }
    Ok(windows)
}

/// Combines the aggregates of each window. The mean replaces extremes that were not requested.
fn summaries(
    chunk: &DownsampledChunk,
    sums: &[f64],
    counter: &[(i64, f64)],
) -> Result<Vec<Summary>, ChunkError> {
    let Aggregates { count, min, max, .. } = &chunk.aggregates;
    let counts = chunk.values(count.as_ref())?;
    let means: Vec<f64> = sums.iter().zip(&counts).map(|(sum, count)| sum / count).collect();
    let extremes = |aggregate: Option<_>| match aggregate {
        Some(_) => chunk.values(aggregate),
        None => Ok(means.clone()),
    };
    let (mins, maxes) = (extremes(min.as_ref())?, extremes(max.as_ref())?);
    // The counter aggregate starts with the first raw sample, followed by one value per window.
    if counter.len() != counts.len() + 1 {
        return Err(ChunkError::Times);
    }
    let summary = |at: usize| Summary {
        count: (counts[at] as u32).max(1),
        mean: means[at].max(mins[at]).min(maxes[at]),
        min: mins[at],
        max: maxes[at],
        increase: counter[at + 1].1 - counter[at].1,
        counter: counter[at + 1].1,
    };
    Ok((0..counts.len()).map(summary).collect())
}

/// Returns the samples of `shape` to keep. The `first` and `last` values override it, if known.
fn kept_samples(
    shape: &Shape,
    times: SampleTimes,
    (first, last): (Option<f64>, Option<f64>),
    density: Density,
) -> Vec<(u32, f64)> {
    let end = times.count - 1;
    let regular = (0..end).step_by(match density {
        Density::Sparse => times.count as usize,
        Density::Dense => times.intervals_in(KEPT_INTERVAL),
    });
    let edges = [u32::from(first.is_some()).min(end), end.saturating_sub(1), end];
    let mut indexes: Vec<u32> = regular.chain(edges).chain(shape.corners()).collect();
    indexes.sort_unstable();
    indexes.dedup();
    let value = |index: u32| {
        let known = last.filter(|_| index == end).or(first.filter(|_| index == 0));
        (index, known.unwrap_or_else(|| shape.at(index)))
    };
    indexes.into_iter().map(value).collect()
}
