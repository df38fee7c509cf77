//! A source that returns a random mix of raw samples and the rollups that a selection allows.

use std::sync::Arc;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use varve_model::rollup::{Resolution, Rollup, RollupNeeds, Windows};
use varve_model::{Error, FloatSamples, HistogramSamples, Series, TimeRange, TimeRanges};
use varve_promql::source::{
    DecodedBatch, Estimate, Reservation, Rollups, SelectRequest, Selection, SeriesBatch,
    SeriesSource, dense_tails,
};

/// A source of series that mixes resolutions according to `choice`.
pub(crate) struct MixedSource {
    pub(crate) series: Vec<Series>,
    pub(crate) choice: ResolutionChoice,
}

/// The rule that selects the resolution for each hour.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ResolutionChoice {
    /// Only raw samples.
    Raw,
    /// Any resolution that the selection allows, chosen pseudo-randomly from the seed.
    Allowed(u64),
    /// Only this resolution, as if all finer data had expired.
    Only(Resolution),
}

impl SeriesSource for MixedSource {
    fn select(&self, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        let SelectRequest { selection, budget, .. } = request;
        let is_match =
            |s: &&Series| selection.matchers.iter().all(|m| m.matches(s.labels.get(m.name())));
        let (mut series, mut windows) = (Vec::new(), Vec::new());
        for (i, s) in self.series.iter().filter(is_match).enumerate() {
            let (selected, selected_windows) = self.choice.read(s, i as u64, &selection);
            if !selected.is_empty() || !selected_windows.is_empty() {
                series.push(selected);
                windows.push(selected_windows);
            }
        }
        let batch = SeriesBatch::lazy(move || {
            let reserved = Reservation::new(&budget, 0)?;
            Ok(DecodedBatch { series, windows, reserved })
        });
        futures::stream::iter([Ok(batch)]).boxed()
    }

    fn count(&self, _: Selection) -> BoxFuture<'static, Result<u64, Error>> {
        Box::pin(async { Ok(0) })
    }

    fn estimate(&self, _: Selection) -> BoxFuture<'static, Result<Estimate, Error>> {
        Box::pin(async { Ok(Estimate::default()) })
    }
}

impl ResolutionChoice {
    fn read(self, s: &Series, number: u64, selection: &Selection) -> (Series, Windows) {
        let Selection { range, rollups, .. } = selection;
        let mut read = Rollup::default();
        let last = s.floats.times.last().max(s.histograms.times.last()).copied().unwrap_or(0);
        let hour = Resolution::Hour.ms();
        for (i, end) in (0..=last + hour).step_by(hour as usize).enumerate() {
            let time = TimeRange::new(end - hour, end);
            if !time.overlaps(range) {
                continue;
            }
            let resolution = match self {
                Self::Raw => Resolution::Raw,
                Self::Only(resolution) => {
                    let (floats, histograms) = samples(s, time);
                    read.extend(resolution, &floats, &histograms);
                    continue;
                }
                Self::Allowed(seed) => {
                    let number = seed ^ (31 * number + i as u64);
                    match number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 60 {
                        0..3 => Resolution::Raw,
                        9.. if unusable(s, rollups, Resolution::Hour, time).is_empty() => {
                            Resolution::Hour
                        }
                        _ => Resolution::FiveMinutes,
                    }
                }
            };
            read_hour(s, time, resolution, rollups, &mut read);
        }
        let Rollup { mut floats, mut histograms, mut windows } = read;
        if let Self::Allowed(_) = self {
            let samples = rollups.needs.samples || rollups.has_tails();
            let needs = RollupNeeds { samples, ..rollups.needs };
            strip_unneeded(needs, &mut windows, (&mut floats, &mut histograms));
        }
        (Series { labels: s.labels.clone(), floats, histograms }, windows)
    }
}

/// Reads rollup windows of `resolution` where they are usable, and raw samples elsewhere.
fn read_hour(
    s: &Series,
    time: TimeRange,
    resolution: Resolution,
    rollups: &Rollups,
    to: &mut Rollup,
) {
    let unusable = match resolution {
        Resolution::Raw => vec![time],
        _ => unusable(s, rollups, resolution, time),
    };
    let mut at = time.start;
    for raw in unusable.iter().copied().chain([TimeRange::new(time.end, time.end)]) {
        let (floats, histograms) = samples(s, TimeRange::new(at, raw.start));
        to.extend(resolution, &floats, &histograms);
        let (floats, histograms) = samples(s, raw);
        for i in 0..floats.len() {
            to.floats.push(floats.times[i], floats.values[i], floats.start(i));
        }
        for i in 0..histograms.len() {
            let h = Arc::clone(&histograms.values[i]);
            to.histograms.push(histograms.times[i], h, histograms.start(i));
        }
        at = raw.end;
    }
}

/// Returns the windows in `time` for which a series needs raw samples.
fn unusable(
    s: &Series,
    rollups: &Rollups,
    resolution: Resolution,
    time: TimeRange,
) -> Vec<TimeRange> {
    let (mut rollup, (floats, histograms)) = (Rollup::default(), samples(s, time));
    rollup.extend(resolution, &floats, &histograms);
    let mut kept = [rollup.floats.times, rollup.histograms.times].concat();
    kept.sort_unstable();
    let tails = rollups.tails(resolution, &time.into());
    let dense = dense_tails(&tails, &kept).map(|tail| resolution.window(tail.end));
    let split = rollups.with_checked_tails(resolution).unusable_ranges(resolution, time);
    dense.chain(split).collect::<TimeRanges>().as_slice().to_vec()
}

/// Returns the samples in a time range.
fn samples(s: &Series, time: TimeRange) -> (FloatSamples, HistogramSamples) {
    let (mut floats, mut histograms) = <(FloatSamples, HistogramSamples)>::default();
    for (i, t) in s.floats.times.iter().enumerate().filter(|(_, t)| time.contains(**t)) {
        floats.push(*t, s.floats.values[i], s.floats.start(i));
    }
    for (i, t) in s.histograms.times.iter().enumerate().filter(|(_, t)| time.contains(**t)) {
        histograms.push(*t, Arc::clone(&s.histograms.values[i]), s.histograms.start(i));
    }
    (floats, histograms)
}

/// Removes the rollup columns and samples that the selection does not need.
fn strip_unneeded(
    needs: RollupNeeds,
    windows: &mut Windows,
    (floats, histograms): (&mut FloatSamples, &mut HistogramSamples),
) {
    let clear = |column: &mut Vec<f64>, needed: bool| {
        if !needed {
            column.clear();
        }
    };
    clear(&mut windows.reset_corrections, needs.decreases);
    clear(&mut windows.min, needs.min || needs.sum);
    clear(&mut windows.max, needs.max);
    clear(&mut windows.sum, needs.sum);
    clear(&mut windows.squares, needs.squares);
    clear(&mut windows.ages, needs.products);
    clear(&mut windows.age_squares, needs.products);
    clear(&mut windows.products, needs.products);
    if !needs.changes {
        windows.changes.clear();
    }
    if !needs.decreases {
        windows.decreases.clear();
    }
    if !needs.sum {
        windows.histogram_sums = HistogramSamples::default();
    }
    let within = |t: i64| windows.containing(t).is_some();
    if !needs.samples {
        let all = std::mem::take(floats);
        for i in (0..all.len()).filter(|i| !within(all.times[*i])) {
            floats.push(all.times[i], all.values[i], all.start(i));
        }
    }
    if !needs.samples && !needs.sum {
        let all = std::mem::take(histograms);
        for i in (0..all.len()).filter(|i| !within(all.times[*i])) {
            histograms.push(all.times[i], Arc::clone(&all.values[i]), all.start(i));
        }
    }
}
