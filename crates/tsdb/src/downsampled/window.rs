//! Downsampled windows, and the choice between resolutions and between the servers of an HA pair.

use std::collections::BTreeMap;

use varve_model::rollup::Resolution;
use varve_model::rollup::ha::{WindowCandidates, preferred_servers};
use varve_model::{Series, TimeRange, TimeRanges};

use super::floats::FloatWindow;
use super::histograms::HistogramWindow;

/// One window of a downsampled chunk. Two consecutive chunks can each have a part of a window.
pub(super) struct Window {
    pub(super) resolution: Resolution,
    /// The time range that contains the original samples.
    pub(super) extent: TimeRange,
    pub(super) times: SampleTimes,
    pub(super) values: Values,
}

/// The aggregates of a window.
pub(super) enum Values {
    Floats(FloatWindow),
    Histograms(HistogramWindow),
}

impl Window {
    /// Returns the rollup window that contains the estimated samples.
    pub(super) fn range(&self) -> TimeRange {
        self.resolution.window(self.times.first)
    }
}

/// The estimated timestamps of the samples in a window, which are evenly spaced.
#[derive(Clone, Copy)]
pub(super) struct SampleTimes {
    first: i64,
    last: i64,
    pub(super) count: u32,
}

impl SampleTimes {
    /// Spreads `count` samples over `extent`. The flags specify whether the first and the last
    /// millisecond of `extent` are known to have a sample.
    pub(super) fn new(
        (resolution, extent): (Resolution, TimeRange),
        count: f64,
        (has_first, has_last): (bool, bool),
    ) -> Self {
        let count = (count as u32).max(1);
        // An unknown sample is assumed to be half an interval away from the edge.
        let [before, after] = [has_first, has_last].map(|is_known| i64::from(!is_known));
        let halves = 2 * (i64::from(count) - 1) + before + after;
        let half = (extent.end - extent.start - 1) / halves.max(1);
        // A rollup window excludes its start, so a sample at that time moves by one millisecond.
        let earliest = resolution.window(extent.end.saturating_add(1)).start + 1;
        let first = (extent.start + 1 + before * half).max(earliest);
        Self { first, last: (extent.end - after * half).max(first), count }
    }

    /// Returns the timestamp of the sample with the given index.
    pub(super) fn at(&self, index: u32) -> i64 {
        let intervals = i64::from(self.count - 1).max(1);
        self.first + (self.last - self.first) * i64::from(index) / intervals
    }

    /// Returns the number of intervals between samples that fit into `ms`, and at least 1.
    pub(super) fn intervals_in(&self, ms: i64) -> usize {
        (ms * i64::from(self.count - 1) / (self.last - self.first).max(1)).max(1) as usize
    }
}

/// Returns the windows to use, in time order. `servers` has the windows of each server.
///
/// A window is used only if neither `raw` nor a finer window has data in its extent.
pub(super) fn select(servers: Vec<Vec<Window>>, raw: &Series) -> Vec<Window> {
    let has_raw = |extent: TimeRange| {
        [&raw.floats.times, &raw.histograms.times].into_iter().any(|times| {
            let next = times.partition_point(|time| *time <= extent.start);
            times.get(next).is_some_and(|time| *time <= extent.end)
        })
    };
    let server_count = servers.len();
    let mut candidates: BTreeMap<(Resolution, TimeRange), Vec<Vec<Window>>> = BTreeMap::new();
    for (server, windows) in servers.into_iter().enumerate() {
        for window in windows.into_iter().filter(|window| !has_raw(window.extent)) {
            let by_server = candidates.entry((window.resolution, window.range())).or_default();
            by_server.resize_with(server_count, Vec::new);
            // Overlapping blocks repeat windows.
            if !by_server[server].iter().any(|other| other.extent.overlaps(&window.extent)) {
                by_server[server].push(window);
            }
        }
    }
    let counts =
        candidates.iter().map(|((_, window), by_server)| count_samples(*window, by_server));
    let counts = Vec::from_iter(counts);
    let (mut fine, coarse): (Vec<_>, Vec<_>) = candidates
        .into_values()
        .zip(preferred_servers(&counts))
        .filter_map(|(mut by_server, server)| Some(by_server.swap_remove(server?)))
        .flatten()
        .partition(|window| window.resolution == Resolution::FiveMinutes);
    let covered: TimeRanges = fine.iter().map(|window| window.extent).collect();
    fine.extend(coarse.into_iter().filter(|window| !covered.overlaps(window.extent)));
    fine.sort_by_key(|window| window.times.first);
    fine
}

/// Counts the samples of each server that has parts of a window.
fn count_samples(window: TimeRange, by_server: &[Vec<Window>]) -> WindowCandidates {
    let samples =
        |parts: &Vec<Window>| parts.iter().map(|w| w.times.count).fold(0, u32::saturating_add);
    let servers = by_server.iter().map(samples).enumerate().filter(|(_, samples)| *samples > 0);
    WindowCandidates { window, servers: servers.collect() }
}
