//! Combines rollup windows and raw samples for series that use both in different time ranges.

use varve_block::EncodedRollup;
use varve_block::merge::Merger;
use varve_model::rollup::{ImportedRollup, Resolution, Rollup, Windows, ha};
use varve_model::{
    Column, Error, FloatSamples, HistogramSamples, LabelMap, Labels, Lists, TimeRange, TimeRanges,
};
use varve_promql::source::Reservation;

use super::reader::SAMPLE_BYTES;
use super::{Location, decode_cost, yield_point};
use crate::late::LateSeries;
use crate::resolution_plan::ResolutionPlan;

/// Memory size of a window with all columns.
const WINDOW_BYTES: usize = 96;

/// How to handle a rollup window that extends beyond the start or end of the selected time range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extent {
    /// Return the whole window, including the part outside the selected range.
    Windows,
    /// From the raw samples that the window kept, return only the ones inside the selected range.
    Range,
}

/// The float and histogram samples of a series.
pub(super) type Samples = (FloatSamples, HistogramSamples);

/// The encoded rollups of all series in a select result.
pub(super) struct RollupSeries {
    parts: Vec<Vec<EncodedRollup>>,
    /// The locations in `parts`, by rank.
    locations: Lists<Location>,
    times: Vec<ResolutionTimes>,
    /// The selected time range, and the handling of windows at its ends.
    selected: (TimeRange, Extent),
    /// The time range of the raw samples that can hide an imported window.
    raw_range: TimeRange,
    late: LateSeries,
}

/// The time ranges in which the rollups of one resolution are used.
struct ResolutionTimes {
    resolution: Resolution,
    times: TimeRanges,
}

impl RollupSeries {
    pub(super) fn new(
        (parts, locations): (Vec<Vec<EncodedRollup>>, Lists<Location>),
        plan: &ResolutionPlan,
        late: LateSeries,
        (range, extent): (TimeRange, Extent),
    ) -> Self {
        let times_of = |resolution: Resolution| {
            let times = plan.of(resolution);
            let times = match extent {
                Extent::Range => times.intersection(&range.into()),
                Extent::Windows => {
                    times.intersection(&whole_windows(times, resolution, range).into())
                }
            };
            (!times.is_empty()).then_some(ResolutionTimes { resolution, times })
        };
        let times = Resolution::ALL.into_iter().filter_map(times_of).collect();
        Self {
            parts,
            locations,
            times,
            selected: (range, extent),
            raw_range: plan.raw_range(range),
            late,
        }
    }

    /// Returns the range of the raw samples that [`Self::join`] needs for a series with imported
    /// rollups.
    pub(super) fn raw_range(&self, rank: usize) -> Option<TimeRange> {
        self.of(rank).any(|one| one.imported_at.is_some()).then_some(self.raw_range)
    }

    /// Returns the part of the selected range in which rollups that Varve has built have samples.
    pub(super) fn derived_period(&self) -> Option<TimeRange> {
        let used = self.times.iter().fold(TimeRanges::EMPTY, |all, used| all.union(&used.times));
        let period = |one: &EncodedRollup| {
            let spans = one.chunks.iter().map(|c| TimeRange::between(c.min_time, c.max_time));
            let times = used.intersection(&spans.collect());
            times.as_slice().iter().copied().reduce(TimeRange::hull)
        };
        let derived = self.parts.iter().flatten().filter(|one| one.imported_at.is_none());
        derived.filter_map(period).reduce(TimeRange::hull)
    }

    fn of(&self, rank: usize) -> impl Iterator<Item = &EncodedRollup> {
        self.locations.get(rank).iter().map(|(part, at)| &self.parts[*part as usize][*at as usize])
    }

    fn derived(&self, rank: usize) -> impl Iterator<Item = &EncodedRollup> {
        self.of(rank).filter(|one| one.imported_at.is_none())
    }

    /// Decodes the rollups of a series and returns their windows.
    ///
    /// Also updates the samples in `raw`. Within the returned windows, the raw samples are replaced
    /// by the few samples that the rollups kept.
    pub(super) fn join(
        &self,
        rank: usize,
        raw: &mut Samples,
        merger: &mut Merger,
        reserved: &mut Reservation,
    ) -> Result<Windows, Error> {
        let Some(EncodedRollup { labels, .. }) = self.of(rank).next() else {
            return Ok(Windows::default());
        };
        let raw_times = self.late.times_of(labels);
        let mut parts = Vec::new();
        for ResolutionTimes { resolution, times } in &self.times {
            let remaining = (!raw_times.is_empty()).then(|| times.without(&raw_times));
            let times = remaining.as_ref().unwrap_or(times);
            let Some((first, last)) = times.as_slice().first().zip(times.as_slice().last()) else {
                continue;
            };
            let hull = TimeRange::new(first.start, last.end);
            for one in self.derived(rank).filter(|one| one.resolution == *resolution) {
                if remaining.is_some() && is_outside(one, times) {
                    continue;
                }
                let Rollup { floats, histograms, mut windows } =
                    decode(one, hull, merger, reserved)?;
                windows.keep(times);
                let (floats, histograms) = (floats.within(times), histograms.within(times));
                parts.push(Rollup { floats, histograms, windows });
            }
        }
        // Responses from blocks arrive in any order. Sort the decoded rollups by time, so that
        // their columns can be concatenated.
        parts.sort_by_key(|part| part.windows.ranges.first().copied());
        let (mut windows, mut kept) = (Vec::new(), Samples::default());
        for part in parts {
            kept = (kept.0.merge(part.floats), kept.1.merge(part.histograms));
            windows.push(part.windows);
        }
        let windows = Windows::join(windows);
        let (floats, histograms) = std::mem::take(raw);
        let mut all = Rollup {
            floats: kept.0.merge(outside(floats, &windows)),
            histograms: kept.1.merge(outside(histograms, &windows)),
            windows,
        };
        let (range, extent) = self.selected;
        let mut parts = Vec::new();
        for (one, imported_at) in self.of(rank).filter_map(|one| Some((one, one.imported_at?))) {
            let rollup = decode(one, ha::context(range), merger, reserved)?;
            parts.push(ImportedRollup { imported_at, rollup });
        }
        if !parts.is_empty() {
            // Like raw samples, kept samples next to the range can hide an imported window.
            let margins = TimeRanges::from(self.raw_range).without(&range.into());
            for one in self.derived(rank).filter(|one| !is_outside(one, &margins)) {
                let part = decode(one, self.raw_range, merger, reserved)?;
                all.floats = all.floats.merge(part.floats.within(&margins));
                all.histograms = all.histograms.merge(part.histograms.within(&margins));
            }
            all.fill_gaps(parts, range);
            let whole = all.windows.ranges.iter().copied().filter(|_| extent == Extent::Windows);
            let returned: TimeRanges = whole.chain([range]).collect();
            all.floats = all.floats.within(&returned);
            all.histograms = all.histograms.within(&returned);
        }
        *raw = (all.floats, all.histograms);
        Ok(all.windows)
    }
}

/// Decodes the windows of `rollup` that overlap `range`, and reserves their memory.
fn decode(
    rollup: &EncodedRollup,
    range: TimeRange,
    merger: &mut Merger,
    reserved: &mut Reservation,
) -> Result<Rollup, Error> {
    reserved.grow(decoded_bytes(rollup))?;
    let decoded = rollup.decode_with(merger, range)?;
    reserved.grow(decoded.histograms.memory() + decoded.windows.histogram_sums.memory())?;
    Ok(decoded)
}

/// Returns whether the kept samples show that a rollup has no window in `times`.
fn is_outside(rollup: &EncodedRollup, times: &TimeRanges) -> bool {
    let mut spans = rollup.chunks.iter().map(|c| TimeRange::between(c.min_time, c.max_time));
    rollup.needs.samples && !spans.any(|span| times.overlaps(span))
}

/// Returns the distinct label sets of the rollups, and for each part the index of each rollup's set.
pub(super) async fn distinct_labels(
    parts: &[Vec<EncodedRollup>],
) -> Result<(Vec<&Labels>, Vec<Vec<u32>>), Error> {
    let (mut distinct, mut indexes, mut sets) = (Vec::new(), Vec::new(), LabelMap::default());
    for part in parts {
        yield_point().await?;
        let of_part = part.iter().map(|one| {
            *sets.entry(one.labels.clone()).or_insert_with(|| {
                distinct.push(&one.labels);
                distinct.len() as u32 - 1
            })
        });
        indexes.push(of_part.collect());
    }
    Ok((distinct, indexes))
}

/// Returns the cost of decoding a rollup, as an equivalent number of float samples.
pub(super) fn rollup_cost(rollup: &EncodedRollup) -> usize {
    rollup.chunks.iter().map(|c| decode_cost(c.kind, c.count)).sum::<usize>() + window_count(rollup)
}

/// Returns the samples that are in none of the windows.
fn outside<C: Column>(samples: C, windows: &Windows) -> C {
    let Some((first, last)) = samples.times().first().zip(samples.times().last()) else {
        return samples;
    };
    let later = &windows.ranges[windows.ranges.partition_point(|window| window.end < *first)..];
    let covered: TimeRanges = later.iter().take_while(|w| w.start < *last).copied().collect();
    samples.within(&TimeRanges::from(TimeRange::ALL).without(&covered))
}

/// Returns the number of windows in a rollup.
fn window_count(of: &EncodedRollup) -> usize {
    // The encoded column stores three integers per window: the window's number, its float count and
    // its histogram count.
    of.windows.iter().map(|row| row.windows.count / 3).sum()
}

/// Returns the memory size of a rollup's decoded floats and windows, in bytes.
fn decoded_bytes(of: &EncodedRollup) -> usize {
    let samples = of.chunks.iter().map(|c| c.count as usize).sum::<usize>();
    SAMPLE_BYTES * samples + WINDOW_BYTES * window_count(of)
}

/// Limits `range` to the period from the start to the end of `times`, and then expands the result
/// to whole windows of `resolution`.
fn whole_windows(times: &TimeRanges, resolution: Resolution, range: TimeRange) -> TimeRange {
    let Some((first, last)) = times.as_slice().first().zip(times.as_slice().last()) else {
        return TimeRange::new(0, 0);
    };
    let (start, end) = (range.start.max(first.start), range.end.min(last.end));
    TimeRange::new(resolution.window(start.saturating_add(1)).start, resolution.window(end).end)
}
