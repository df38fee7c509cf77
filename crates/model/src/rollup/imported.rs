//! Adds imported rollups to a series wherever the series has no other data
//! (docs/design/rollups.md).

use std::collections::{BTreeMap, HashMap};
use std::mem::take;

use super::ha::{WindowCandidates, preferred_servers};
use super::{Rollup, Windows};
use crate::{Column, TimeRange, TimeRanges};

/// The rollup of one series in an imported block.
#[derive(Clone, Debug)]
pub struct ImportedRollup {
    /// The start of the import, in milliseconds since the epoch. It distinguishes the servers of an HA
    /// pair that were imported separately.
    pub imported_at: u64,
    /// The windows and their estimated samples.
    pub rollup: Rollup,
}

impl Rollup {
    /// Returns the parts of `imported` in `range` that overlap neither `self` nor each other. The
    /// samples of `self` must include the raw samples of the series, and `imported` should cover the
    /// [context](super::ha::context) of `range`.
    ///
    /// Finer windows take precedence. Among equal windows, [`preferred_servers`] chooses with the
    /// earliest import as the first server. A sample at the end of a window does not hide that window,
    /// because Thanos counts the sample toward the next window. The sample hides the next window if
    /// that window has no other sample.
    pub fn missing_parts(&self, mut imported: Vec<ImportedRollup>, range: TimeRange) -> Vec<Self> {
        let times = [&self.floats.times, &self.histograms.times];
        let has_sample_at = |time| times.iter().any(|times| times.binary_search(&time).is_ok());
        let has_interior_sample = |window: &TimeRange| {
            times.iter().any(|times| {
                let next = times.partition_point(|time| *time <= window.start);
                times.get(next).is_some_and(|time| *time < window.end)
            })
        };
        // A window with only a sample at its end is equivalent to that kept sample.
        let mut covered: TimeRanges =
            self.windows.ranges.iter().copied().filter(has_interior_sample).collect();
        imported.sort_by_cached_key(|ImportedRollup { rollup: Self { windows, .. }, .. }| {
            (windows.resolution(), windows.ranges.first().copied())
        });
        let preferred = preferred_imports(&imported);
        let missing_part = |ImportedRollup { imported_at, rollup }| {
            let Self { floats, histograms, mut windows } = rollup;
            let is_gap = |(window, samples): &(TimeRange, u32)| {
                window.overlaps(&range)
                    && preferred.get(window).is_none_or(|chosen| *chosen == Some(imported_at))
                    && !covered.overlaps(*window)
                    && !has_interior_sample(window)
                    && (*samples > 1 || !has_sample_at(window.start))
            };
            let gaps: TimeRanges = sample_counts(&windows).filter(is_gap).map(|w| w.0).collect();
            windows.keep(&gaps);
            windows.is_imported = true;
            covered = covered.union(&gaps);
            Self { floats: floats.within(&gaps), histograms: histograms.within(&gaps), windows }
        };
        imported.into_iter().map(missing_part).collect()
    }

    /// Adds the [missing parts](Self::missing_parts) of `imported`.
    pub fn fill_gaps(&mut self, imported: Vec<ImportedRollup>, range: TimeRange) {
        let (mut added, mut kept) = (Vec::new(), Self::default());
        for Self { floats, histograms, windows } in self.missing_parts(imported, range) {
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

/// Returns each window with its number of samples.
fn sample_counts(windows: &Windows) -> impl Iterator<Item = (TimeRange, u32)> {
    let counts = windows.floats.iter().zip(&windows.histograms).map(|(f, h)| f.saturating_add(*h));
    windows.ranges.iter().copied().zip(counts)
}

/// Returns the import to use for each window, or nothing if no rollups overlap. Separate imports of
/// the servers of an HA pair repeat windows. `imported` must be sorted by resolution and time.
fn preferred_imports(imported: &[ImportedRollup]) -> HashMap<TimeRange, Option<u64>> {
    let overlap = |pair: &[ImportedRollup]| {
        let (a, b) = (&pair[0].rollup.windows, &pair[1].rollup.windows);
        a.ranges.last().zip(b.ranges.first()).is_some_and(|(last, first)| first.start < last.end)
            && a.resolution() == b.resolution()
    };
    if !imported.windows(2).any(overlap) {
        return HashMap::new();
    }
    let mut by_import = Vec::from_iter(imported);
    by_import.sort_by_key(|one| one.imported_at);
    let imports = Vec::from_iter(by_import.chunk_by(|a, b| a.imported_at == b.imported_at));
    let mut servers = BTreeMap::<_, Vec<_>>::new();
    for (server, rollups) in imports.iter().enumerate() {
        for windows in rollups.iter().map(|one| &one.rollup.windows) {
            let resolution = windows.resolution();
            for (window, samples) in sample_counts(windows) {
                servers.entry((resolution, window)).or_default().push((server, samples));
            }
        }
    }
    let candidates = |((_, window), servers)| WindowCandidates { window, servers };
    let windows = Vec::from_iter(servers.into_iter().map(candidates));
    let chosen = preferred_servers(&windows).map(|server| Some(imports[server?][0].imported_at));
    windows.iter().map(|one| one.window).zip(chosen).collect()
}
