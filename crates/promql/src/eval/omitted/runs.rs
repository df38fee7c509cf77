//! Estimates the timestamps of the samples that a rollup window omitted.
//!
//! A window stores the number of its samples, and keeps the samples at which the series starts,
//! ends or is interrupted. The omitted samples are spaced as evenly as possible between the kept
//! ones. This restores the timestamps of a regularly scraped series. For any other series, the
//! longest estimated interval is at most the longest real interval, so no gap is introduced.

use std::collections::BinaryHeap;

use varve_model::rollup::Windows;
use varve_model::{FloatSamples, HistogramSamples, is_stale};

/// The kind of a kept sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Float,
    Histogram,
    StaleMarker,
}

/// The position of a kept sample in its series.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeptSample {
    pub(super) time: i64,
    pub(super) kind: Kind,
    start: i64,
    /// Index into the floats or the histograms of the series.
    index: usize,
}

/// Evenly spaced omitted samples between two consecutive kept samples of the same kind.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    pub(super) kind: Kind,
    /// Index of the kept sample before the run, in the floats or the histograms of the series.
    pub(super) index: usize,
    /// Time of the kept sample before the run.
    pub(super) from: i64,
    /// Time of the kept sample after the run.
    pub(super) to: i64,
    /// Number of omitted samples.
    pub(super) count: u32,
}

impl Run {
    /// Returns the time of the omitted sample with the given number, counted from 1.
    pub(super) fn time(&self, number: u32) -> i64 {
        self.from + self.duration() * i64::from(number) / self.intervals()
    }

    /// Returns the number of omitted samples at or before `time`.
    pub(super) fn count_up_to(&self, time: i64) -> u32 {
        let elapsed = time.clamp(self.from, self.to - 1) - self.from;
        (((elapsed + 1) * self.intervals() - 1) / self.duration()) as u32
    }

    fn duration(&self) -> i64 {
        self.to - self.from
    }

    fn intervals(&self) -> i64 {
        i64::from(self.count) + 1
    }

    /// Returns the interval between samples, in nanoseconds.
    fn interval_ns(&self) -> i64 {
        self.duration() * 1_000_000 / self.intervals()
    }
}

/// Returns the kept samples and the non-empty runs of the window with index `window`, both in time
/// order.
pub(super) fn of_window(
    (floats, histograms): (&FloatSamples, &HistogramSamples),
    windows: &Windows,
    window: usize,
) -> (Vec<KeptSample>, Vec<Run>) {
    let range = windows.ranges[window];
    let within = |times: &[i64]| {
        times.partition_point(|t| *t <= range.start)..times.partition_point(|t| *t <= range.end)
    };
    let float = |index: usize| {
        let kind = if is_stale(floats.values[index]) { Kind::StaleMarker } else { Kind::Float };
        KeptSample { time: floats.times[index], kind, start: floats.start(index), index }
    };
    let histogram = |index: usize| {
        let is_marker = histograms.values[index].is_stale();
        let kind = if is_marker { Kind::StaleMarker } else { Kind::Histogram };
        KeptSample { time: histograms.times[index], kind, start: histograms.start(index), index }
    };
    let mut kept: Vec<_> = within(&floats.times).map(float).collect();
    kept.extend(within(&histograms.times).map(histogram));
    kept.sort_by_key(|sample| sample.time);

    // A window keeps its last two samples, so no run ends at the last one.
    let last = kept.iter().rposition(|sample| sample.kind != Kind::StaleMarker).unwrap_or(0);
    let mut runs = Vec::new();
    for (kind, counts) in [(Kind::Float, &windows.floats), (Kind::Histogram, &windows.histograms)] {
        let first = runs.len();
        for pair in kept[..last].windows(2) {
            let (a, b) = (pair[0], pair[1]);
            if a.kind == kind && b.kind == kind && a.start == b.start {
                runs.push(Run { kind, index: a.index, from: a.time, to: b.time, count: 0 });
            }
        }
        let known = kept.iter().filter(|sample| sample.kind == kind).count();
        distribute(&mut runs[first..], i64::from(counts[window]) - known as i64);
    }
    runs.retain(|run| run.count > 0);
    runs.sort_by_key(|run| run.from);
    (kept, runs)
}

/// Distributes `omitted` samples over empty runs so that the longest interval is minimal.
fn distribute(runs: &mut [Run], omitted: i64) {
    let duration: i64 = runs.iter().map(Run::duration).sum();
    // Timestamps are distinct milliseconds, whatever count a damaged block reports.
    let omitted = omitted.min(duration - runs.len() as i64);
    if omitted <= 0 {
        return;
    }
    let mut left = omitted;
    for run in runs.iter_mut() {
        run.count = (omitted * run.duration() / duration) as u32;
        left -= i64::from(run.count);
    }
    if left == 0 {
        return;
    }
    let mut longest: BinaryHeap<_> = runs.iter().map(Run::interval_ns).zip(0usize..).collect();
    for _ in 0..left {
        let Some((_, i)) = longest.pop() else { return };
        runs[i].count += 1;
        longest.push((runs[i].interval_ns(), i));
    }
}
