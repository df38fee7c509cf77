//! Adds imported rollups to a series wherever the series has no other data (decision 88).

use std::collections::{BTreeMap, HashMap};
use std::mem::take;

use super::ha::{WindowCandidates, preferred_servers};
use super::{Rollup, Windows};
use crate::{Column, TimeRange, TimeRanges};

impl Rollup {
    /// Returns the parts of `imported` in `range` that overlap neither `self` nor each other. The
    /// samples of `self` must include the raw samples of the series, and `imported` should cover the
    /// [context](super::ha::context) of `range`. The order of `imported` does not affect the result.
    ///
    /// Finer windows take precedence, and [`preferred_servers`] chooses among equal ones. A sample
    /// at the end of a window does not hide that window, because Thanos counts the sample toward the
    /// next one. The sample hides the next window if that window has no other sample.
    pub fn missing_parts(&self, mut imported: Vec<Self>, range: TimeRange) -> Vec<Self> {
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
        let position = |p: &Self| (p.windows.resolution(), p.windows.ranges.first().copied());
        imported.sort_by(|a, b| {
            position(a).cmp(&position(b)).then_with(|| a.content().cmp(b.content()))
        });
        let preferred = preferred_rollups(&imported);
        let missing_part = |(index, Self { floats, histograms, mut windows })| {
            let is_gap = |(window, samples): &(TimeRange, u32)| {
                window.overlaps(&range)
                    && preferred.get(window).is_none_or(|chosen| *chosen == Some(index))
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
        imported.into_iter().enumerate().map(missing_part).collect()
    }

    /// Adds the [missing parts](Self::missing_parts) of `imported`.
    pub fn fill_gaps(&mut self, imported: Vec<Self>, range: TimeRange) {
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

    /// Returns numbers that order the rollups of an HA pair. The columns come last, because they
    /// differ between the queries of one series.
    fn content(&self) -> impl Iterator<Item = u64> {
        let counts = sample_counts(&self.windows).flat_map(|(w, n)| [w.end as u64, n.into()]);
        let times = self.floats.times.iter().chain(&self.histograms.times);
        let histograms = self.histograms.values.iter().flat_map(|h| [h.count(), h.sum]);
        let columns = self.windows.numbers().into_iter().flatten().copied();
        let values = self.floats.values.iter().copied().chain(histograms).chain(columns);
        counts.chain(times.map(|time| *time as u64)).chain(values.map(f64::to_bits))
    }
}

/// Returns each window with its number of samples.
fn sample_counts(windows: &Windows) -> impl Iterator<Item = (TimeRange, u32)> {
    let counts = windows.floats.iter().zip(&windows.histograms).map(|(f, h)| f.saturating_add(*h));
    windows.ranges.iter().copied().zip(counts)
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
        let resolution = windows.resolution();
        for (window, samples) in sample_counts(windows) {
            servers.entry((resolution, window)).or_default().push((index, samples));
        }
    }
    let candidates = |((_, window), servers)| WindowCandidates { window, servers };
    let windows = Vec::from_iter(servers.into_iter().map(candidates));
    windows.iter().map(|one| one.window).zip(preferred_servers(&windows)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rollup::Resolution;
    use crate::{FloatSamples, HistogramSamples};

    /// Returns an hour of a server that scrapes `value` every 40 seconds.
    fn replica(offset: i64, value: f64) -> Rollup {
        let (mut floats, mut rollup) = (FloatSamples::default(), Rollup::default());
        (0..90).for_each(|scrape| floats.push(offset + scrape * 40_000, value, 0));
        rollup.extend(Resolution::FiveMinutes, &floats, &HistogramSamples::default());
        rollup
    }

    #[test]
    fn choice_between_replicas_does_not_depend_on_their_order() {
        let filled = |imported: [&Rollup; 2]| {
            let mut all = Rollup::default();
            all.fill_gaps(imported.map(Rollup::clone).into(), TimeRange::ALL);
            all
        };
        let first = replica(1_000, 1.0);
        for second in [replica(21_000, 1.0), replica(2_000, 1.0), replica(1_000, 2.0)] {
            assert_eq!(filled([&first, &second]), filled([&second, &first]));
        }
    }
}
