//! Adds imported rollups to a series wherever the series has no other data (decision 88).

use std::collections::{BTreeMap, HashMap};
use std::mem::take;

use super::ha::{WindowCandidates, preferred_servers};
use super::{Rollup, Windows};
use crate::{Column, TimeRange, TimeRanges};

impl Rollup {
    /// Returns the parts of `imported` that overlap neither `self` nor each other. The samples of
    /// `self` must include the raw samples of the series.
    ///
    /// Finer windows take precedence, and [`preferred_servers`] chooses among equal ones. A sample
    /// at the end of a window does not hide that window, because Thanos counts the sample toward the
    /// next one.
    pub fn missing_parts(&self, mut imported: Vec<Self>) -> Vec<Self> {
        let has_interior_sample = |window: &TimeRange| {
            [&self.floats.times, &self.histograms.times].into_iter().any(|times| {
                let next = times.partition_point(|time| *time <= window.start);
                times.get(next).is_some_and(|time| *time < window.end)
            })
        };
        // A window with only a sample at its end is equivalent to that kept sample.
        let mut covered: TimeRanges =
            self.windows.ranges.iter().copied().filter(has_interior_sample).collect();
        imported.sort_by_key(|p| (p.windows.resolution(), p.windows.ranges.first().copied()));
        let preferred = preferred_rollups(&imported);
        let missing_part = |(index, Self { floats, histograms, mut windows })| {
            let is_gap = |window: &TimeRange| {
                preferred.get(window).is_none_or(|chosen| *chosen == Some(index))
                    && !covered.overlaps(*window)
                    && !has_interior_sample(window)
            };
            let gaps: TimeRanges = windows.ranges.iter().copied().filter(is_gap).collect();
            windows.keep(&gaps);
            windows.is_imported = true;
            covered = covered.union(&gaps);
            Self { floats: floats.within(&gaps), histograms: histograms.within(&gaps), windows }
        };
        imported.into_iter().enumerate().map(missing_part).collect()
    }

    /// Adds the [missing parts](Self::missing_parts) of `imported`.
    pub fn fill_gaps(&mut self, imported: Vec<Self>) {
        let (mut added, mut kept) = (Vec::new(), Self::default());
        for Self { floats, histograms, windows } in self.missing_parts(imported) {
            kept.floats = kept.floats.merge(floats);
            kept.histograms = kept.histograms.merge(histograms);
            added.push(windows);
        }
        let filled: TimeRanges = added.iter().flat_map(|part| &part.ranges).copied().collect();
        self.windows.keep(&TimeRanges::from(TimeRange::ALL).without(&filled));
        self.windows = Windows::join(added.into_iter().chain([take(&mut self.windows)]));
        self.floats = take(&mut self.floats).merge(kept.floats);
        self.histograms = take(&mut self.histograms).merge(kept.histograms);
    }
}

/// Returns the index of the rollup to use for each window, or nothing if no rollups overlap. Separate
/// imports of the servers of an HA pair repeat windows. `imported` must be sorted by resolution and
/// time.
fn preferred_rollups(imported: &[Rollup]) -> HashMap<TimeRange, Option<usize>> {
    let overlap = |pair: &[Rollup]| {
        let ends = pair[0].windows.ranges.last().zip(pair[1].windows.ranges.first());
        ends.is_some_and(|(last, first)| first.start < last.end)
            && pair[0].windows.resolution() == pair[1].windows.resolution()
    };
    if !imported.windows(2).any(overlap) {
        return HashMap::new();
    }
    let mut servers = BTreeMap::<_, Vec<_>>::new();
    for (index, Rollup { windows, .. }) in imported.iter().enumerate() {
        let counts = windows.floats.iter().zip(&windows.histograms);
        for (window, (floats, histograms)) in windows.ranges.iter().zip(counts) {
            let key = (windows.resolution(), *window);
            servers.entry(key).or_default().push((index, floats.saturating_add(*histograms)));
        }
    }
    let candidates = |((_, window), servers)| WindowCandidates { window, servers };
    let windows = Vec::from_iter(servers.into_iter().map(candidates));
    windows.iter().map(|one| one.window).zip(preferred_servers(&windows)).collect()
}
