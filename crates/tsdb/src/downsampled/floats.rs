//! Decodes the windows of a downsampled float chunk, and estimates the samples to keep.

use std::iter::once;

use varve_model::rollup::Resolution;

use super::shape::{Shape, Summary, is_gauge};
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
    let sums = chunk.values(chunk.aggregates.sum.as_ref())?;
    let counter = WindowCounter::new(chunk)?;
    let summaries = summaries(chunk, &sums, &counter.totals)?;
    let first_value = counter.totals[0];
    let has_extremes = chunk.aggregates.min.is_some();
    // The falling windows of a gauge have only a mean, so its other windows must show theirs too.
    let is_gauge = has_extremes && is_gauge(&summaries);
    let rising_from = |at: usize| {
        let previous = at.checked_sub(1).map(|at| (summaries[at].min, summaries[at].max));
        summaries[at].rising_from(previous.unwrap_or((first_value, first_value)))
    };
    let (mut windows, mut before) = (Vec::with_capacity(sums.len()), first_value);
    for (at, (summary, mut extent)) in summaries.iter().zip(chunk.extents()).enumerate() {
        // Older releases of Thanos count NaN samples, which never replace the initial extremes.
        if summary.min > summary.max {
            continue;
        }
        let first_time = counter.first_time.filter(|_| at == 0);
        let (is_first, is_last) = (first_time.is_some(), at + 1 == summaries.len());
        if let Some(first_time) = first_time {
            extent.start = first_time.saturating_sub(1).clamp(extent.start, extent.end - 1);
        }
        let count = summary.count.into();
        let times = SampleTimes::new((chunk.resolution, extent), count, (is_first, is_last));
        let is_rising = rising_from(at).is_some() || !is_first && summary.rises_from_zero();
        let last = match is_last {
            _ if is_gauge => None,
            true => counter.last,
            false => (has_extremes && !is_rising).then(|| rising_from(at + 1)).flatten(),
        };
        let shape = match (has_extremes && !is_gauge, is_rising) {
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

/// The counter aggregate, matched to the windows of its chunk.
///
/// Two infinite samples turn a five-minute counter into NaN. Thanos skips NaN when it builds the
/// one-hour counter, which then lacks windows or is absent.
struct WindowCounter {
    /// The first raw value, followed by the counter at the end of each window. NaN is unknown.
    totals: Vec<f64>,
    /// The time of the first raw sample, if it is known.
    first_time: Option<i64>,
    /// The last raw value, if it is known.
    last: Option<f64>,
}

impl WindowCounter {
    fn new(chunk: &DownsampledChunk) -> Result<Self, ChunkError> {
        let Counter { samples, last } = chunk.aggregates.counter()?;
        let first = samples.first().filter(|(time, _)| Some(time) <= chunk.times.first());
        let ends = samples.get(1..).unwrap_or_default();
        let at = |end: &i64| Some(&ends[ends.binary_search_by_key(end, |(time, _)| *time).ok()?]);
        let totals = once(first).chain(chunk.times.iter().map(at));
        Ok(Self {
            totals: totals.map(|sample| sample.map_or(f64::NAN, |(_, value)| *value)).collect(),
            first_time: first.map(|(time, _)| *time),
            last: chunk.times.last().and_then(at).map(|_| last),
        })
    }
}

/// Combines the aggregates of each window. The mean replaces extremes that were not requested.
fn summaries(
    chunk: &DownsampledChunk,
    sums: &[f64],
    totals: &[f64],
) -> Result<Vec<Summary>, ChunkError> {
    let Aggregates { count, min, max, .. } = &chunk.aggregates;
    let counts = chunk.values(count.as_ref())?;
    let means: Vec<f64> = sums.iter().zip(&counts).map(|(sum, count)| sum / count).collect();
    let extremes = |aggregate: Option<_>| match aggregate {
        Some(_) => chunk.values(aggregate),
        None => Ok(means.clone()),
    };
    let (mins, maxes) = (extremes(min.as_ref())?, extremes(max.as_ref())?);
    let summary = |at: usize| {
        // The extremes start at the largest finite numbers, which hide an infinite extreme.
        let (min, max) = match (mins[at], maxes[at]) {
            (f64::MAX, f64::INFINITY) => (f64::INFINITY, f64::INFINITY),
            (f64::NEG_INFINITY, f64::MIN) => (f64::NEG_INFINITY, f64::NEG_INFINITY),
            extremes => extremes,
        };
        let (mut increase, mut counter) = (totals[at + 1] - totals[at], totals[at + 1]);
        // Without the counter, a window above the previous one is assumed to have only risen.
        let before = at.checked_sub(1).filter(|at| mins[*at] <= maxes[*at]).map(|at| maxes[at]);
        if let Some(before) = before.filter(|before| *before <= min && (max - before).is_finite())
            && increase.is_nan()
        {
            (increase, counter) = (max - before, max);
        }
        let (count, mean) = ((counts[at] as u32).max(1), means[at].max(min).min(max));
        Summary { count, mean, min, max, increase, counter }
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

#[cfg(test)]
mod tests {
    use std::f64::consts::TAU;

    use proptest::collection::vec;
    use proptest::sample::select;
    use proptest::{prop_assert, prop_assert_eq, proptest};

    use super::*;
    use crate::{Chunk, Encoding, float};

    const HOUR: i64 = 3_600_000;

    fn aggregate(samples: &[(i64, f64)]) -> Option<Chunk> {
        let (times, values): (Vec<_>, Vec<_>) = samples.iter().copied().unzip();
        let (min_time, max_time) = (*times.first()?, *times.last()?);
        let data = float::encode(&times, &values);
        Some(Chunk { encoding: Encoding::Xor, min_time, max_time, data })
    }

    /// Downsamples one sample per minute, and returns the last kept value of each hour.
    fn last_values(samples: &[f64]) -> Vec<f64> {
        let (mut before, mut total) = (samples[0], samples[0]);
        let (mut columns, mut counter) = ([(); 4].map(|()| Vec::new()), vec![(30_000, total)]);
        for (hour, values) in (1..).zip(samples.chunks(60)) {
            for &value in values {
                total += if value < before { value } else { value - before };
                before = value;
            }
            let fold = |f: fn(f64, f64) -> f64| values.iter().copied().reduce(f).unwrap();
            let row = [60.0, fold(|a, b| a + b), fold(f64::min), fold(f64::max)];
            columns.iter_mut().zip(row).for_each(|(all, value)| all.push((hour * HOUR - 1, value)));
            counter.push((hour * HOUR - 1, total));
        }
        counter.push((counter[counter.len() - 1].0, before));
        let [count, sum, min, max] = columns.map(|column| aggregate(&column));
        let aggregates = Aggregates { count, sum, min, max, counter: aggregate(&counter) };
        let chunk = DownsampledChunk::new(aggregates, Resolution::Hour).expect("a valid chunk");
        let last = |window: Window| match window.values {
            Values::Floats(FloatWindow { kept, .. }) => kept[kept.len() - 1].1,
            Values::Histograms(_) => panic!("a histogram window"),
        };
        windows(&chunk, Density::Sparse).expect("valid aggregates").into_iter().map(last).collect()
    }

    proptest! {
        #[test]
        fn gauge_shows_its_mean_in_rising_and_falling_hours(
            phase in 0..1440,
            offset in select(vec![-500.0, 0.0, 100.0, 1e9]),
            is_integer: bool,
        ) {
            let value = |minute: i32| {
                let value = offset + 100.0 * (TAU * f64::from(minute + phase) / 1440.0).sin();
                if is_integer { value.round() } else { value }
            };
            let samples = Vec::from_iter((0..2880).map(value));
            for (shown, hour) in last_values(&samples).into_iter().zip(samples.chunks(60)) {
                let mean = hour.iter().sum::<f64>() / 60.0;
                prop_assert!((shown - mean).abs() < 1e-3, "{shown} for {mean}");
            }
        }

        #[test]
        fn counter_keeps_its_values_after_a_crash_loop(
            startup in 0.0..1000.0,
            runs in vec((2..15, 0.0..10.0), 1..40),
        ) {
            let run = |(scrapes, rate): (i32, f64)| {
                (1..=scrapes).map(move |scrape| startup + rate * f64::from(scrape))
            };
            let runs = [(150, 5.0)].into_iter().chain(runs).chain([(900, 5.0)]);
            let samples = Vec::from_iter(runs.flat_map(run).take(900));
            let shown = last_values(&samples);
            prop_assert_eq!((shown[0], shown[13]), (samples[59], samples[839]));
        }
    }

    #[test]
    fn windows_with_only_nan_samples_are_omitted() {
        let ends = [HOUR - 1, 2 * HOUR - 1, 3 * HOUR - 1];
        let column = |values: [f64; 3]| aggregate(&Vec::from_iter(ends.into_iter().zip(values)));
        // Thanos can also omit the whole counter aggregate.
        for counter in [&[(HOUR + 5, 2.0), (ends[1], 2.0), (ends[1], 2.0)][..], &[]] {
            let aggregates = Aggregates {
                count: column([60.0; 3]),
                sum: column([f64::NAN, 120.0, f64::NAN]),
                min: column([f64::MAX, 2.0, f64::MAX]),
                max: column([f64::MIN, 2.0, f64::MIN]),
                counter: aggregate(counter),
            };
            let chunk = DownsampledChunk::new(aggregates, Resolution::Hour).expect("a valid chunk");
            let windows = windows(&chunk, Density::Sparse).expect("valid aggregates");
            let [Window { extent, values: Values::Floats(window), .. }] = &windows[..] else {
                panic!("{} windows", windows.len())
            };
            assert_eq!((extent.end, window.sum, window.correction), (ends[1], 120.0, 0.0));
            assert!(window.kept.iter().all(|(_, value)| *value == 2.0), "{:?}", window.kept);
        }
    }
}
