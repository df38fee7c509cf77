//! Adds imported rollups to a series wherever the series has no other data (decision 88).

use std::collections::HashMap;
use std::mem::take;

use varve_model::rollup::{Rollup, Windows};
use varve_model::{Column, TimeRange, TimeRanges};

use super::rollups::Samples;

/// Adds the windows of `imported` that overlap no other data, and returns all windows of the series.
/// `samples` holds the raw samples and the kept samples of `own`.
///
/// Finer windows take precedence, and then the window with the most samples. A sample at the end of a
/// window does not hide that window, because Thanos counts the sample toward the next one.
pub(super) fn fill_gaps(
    samples: &mut Samples,
    mut own: Windows,
    mut imported: Vec<Rollup>,
) -> Windows {
    let all = TimeRanges::from(TimeRange::ALL);
    let has_interior_sample = |window: &TimeRange| {
        [&samples.0.times, &samples.1.times].into_iter().any(|times| {
            let next = times.partition_point(|time| *time <= window.start);
            times.get(next).is_some_and(|time| *time < window.end)
        })
    };
    // A window with only a sample at its end is equivalent to that kept sample.
    let mut covered: TimeRanges = own.ranges.iter().copied().filter(has_interior_sample).collect();
    let (mut added, mut kept) = (Vec::new(), Samples::default());
    imported.sort_by_key(|part| (part.windows.resolution(), part.windows.ranges.first().copied()));
    let most = most_samples(&imported);
    for Rollup { floats, histograms, mut windows } in imported {
        let is_gap =
            |window: &TimeRange| !covered.overlaps(*window) && !has_interior_sample(window);
        let gaps: TimeRanges = counts(&windows)
            .filter(|(window, count)| is_gap(window) && most.get(window).is_none_or(|n| count == n))
            .map(|(window, _)| window)
            .collect();
        windows.keep(&gaps);
        windows.is_imported = true;
        kept = (kept.0.merge(floats.within(&gaps)), kept.1.merge(histograms.within(&gaps)));
        covered = covered.union(&gaps);
        added.push(windows);
    }
    let filled: TimeRanges = added.iter().flat_map(|part| &part.ranges).copied().collect();
    own.keep(&all.without(&filled));
    *samples = (take(&mut samples.0).merge(kept.0), take(&mut samples.1).merge(kept.1));
    Windows::join(added.into_iter().chain([own]))
}

/// Returns the highest sample count of each window, or nothing if no rollups overlap. Separate imports
/// of the servers of an HA pair repeat windows. `imported` must be sorted by resolution and time.
fn most_samples(imported: &[Rollup]) -> HashMap<TimeRange, u32> {
    let overlap = |pair: &[Rollup]| {
        let ends = pair[0].windows.ranges.last().zip(pair[1].windows.ranges.first());
        ends.is_some_and(|(last, first)| first.start < last.end)
            && pair[0].windows.resolution() == pair[1].windows.resolution()
    };
    let mut most = HashMap::new();
    if imported.windows(2).any(overlap) {
        for (window, count) in imported.iter().flat_map(|part| counts(&part.windows)) {
            let highest = most.entry(window).or_insert(count);
            *highest = count.max(*highest);
        }
    }
    most
}

/// Returns each window with its number of samples.
fn counts(windows: &Windows) -> impl Iterator<Item = (TimeRange, u32)> {
    let counts = windows.floats.iter().zip(&windows.histograms).map(|(f, h)| f.saturating_add(*h));
    windows.ranges.iter().copied().zip(counts)
}
