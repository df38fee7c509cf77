//! Adds imported rollups to a series wherever the series has no other data (decision 88).

use std::mem::take;

use varve_model::rollup::{Rollup, Windows};
use varve_model::{Column, TimeRange, TimeRanges};

use super::rollups::Samples;

/// Adds the windows of `imported` that overlap no other data, and returns all windows of the series.
/// `samples` holds the raw samples and the kept samples of `own`.
///
/// Finer windows take precedence. A sample at the end of a window does not hide that window, because
/// Thanos counts the sample toward the next one.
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
    for Rollup { floats, histograms, mut windows } in imported {
        let is_gap =
            |window: &TimeRange| !covered.overlaps(*window) && !has_interior_sample(window);
        let gaps: TimeRanges = windows.ranges.iter().copied().filter(is_gap).collect();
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
