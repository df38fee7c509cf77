//! The rules for when rollups may replace the raw samples of a selection.

use varve_model::rollup::{Resolution, RollupNeeds};
use varve_model::{TimeRange, TimeRanges};

/// A description of which rollups (downsampled data) storage may return instead of raw samples.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rollups {
    /// The coarsest resolution whose complete windows give the same result as raw samples. `Raw` if
    /// no resolution does, or if the query does not allow rollups.
    pub coarsest: Resolution,
    /// Whether rollups up to `coarsest` may replace raw samples even if ranges split their windows.
    /// Such rollups must include their kept samples.
    pub allows_estimates: bool,
    /// The rollup columns to read.
    pub needs: RollupNeeds,
    /// The time ranges over which the data is evaluated, with one entry for each selector that
    /// shares this read.
    pub ranges: Vec<Ranges>,
}

/// The time ranges `(end - length, end]` over which a selector is evaluated.
///
/// There is one range per step, or a single range if all steps read the same time. All times are in
/// milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ranges {
    /// The end of the first range.
    pub end: i64,
    /// The interval between the ends of consecutive ranges.
    pub step: i64,
    /// The number of ranges.
    pub count: usize,
    /// The length of each range. It is 0 for an instant selector, which reads the newest sample up
    /// to the end of the range.
    pub length: i64,
}

impl Rollups {
    /// Returns the parts of `time` in which rollups of `resolution` cannot replace raw samples.
    ///
    /// These parts are the rollup windows that overlap `time` and contain the start or end of an
    /// evaluation range. The windows are sorted, and adjacent windows are merged. The source must
    /// read raw samples or a finer resolution for them.
    ///
    /// If the raw samples have expired, the source may return any rollup, preferably a rollup with
    /// the columns in `needs`. That rollup must include its kept samples, even if `needs` does not
    /// request them. The engine then annotates the result as approximate.
    pub fn unusable_ranges(&self, resolution: Resolution, time: TimeRange) -> Vec<TimeRange> {
        if time.is_empty() || resolution == Resolution::Raw {
            return Vec::new();
        }
        if resolution > self.coarsest || !resolution.has(self.needs) {
            return vec![time];
        }
        let mut all = Vec::new();
        for ranges in self.ranges.iter().filter(|ranges| !ranges.is_aligned(resolution)) {
            all.extend(ranges.split_windows(0, resolution, time));
            all.extend(ranges.split_windows(ranges.length, resolution, time));
        }
        all.into_iter().collect::<TimeRanges>().as_slice().to_vec()
    }

    /// Extends these requirements so that the same read also satisfies `other`.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.coarsest = self.coarsest.min(other.coarsest);
        self.allows_estimates &= other.allows_estimates;
        self.needs = self.needs.union(other.needs);
        for ranges in &other.ranges {
            if !self.ranges.contains(ranges) {
                self.ranges.push(*ranges);
            }
        }
    }
}

impl Ranges {
    /// Returns whether all ranges start and end on the window boundaries of `resolution`.
    pub(crate) fn is_aligned(&self, resolution: Resolution) -> bool {
        let length = resolution.ms().max(1);
        [self.end, self.step, self.length].iter().all(|ms| ms % length == 0)
    }

    /// Returns the starts and ends of ranges that split `window`, sorted and without duplicates.
    pub(crate) fn boundaries_inside(&self, window: TimeRange) -> Vec<i64> {
        let step = self.step.max(1);
        let inside = |first: i64| {
            let count_up_to = |time: i64| {
                let steps = time.saturating_sub(first).div_euclid(step);
                steps.saturating_add(1).clamp(0, self.count as i64)
            };
            (count_up_to(window.start)..count_up_to(window.end - 1)).map(move |n| first + n * step)
        };
        let starts = inside(self.end.saturating_sub(self.length));
        let mut all: Vec<i64> = starts.chain(inside(self.end)).collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Returns the rollup windows within `time` that a range boundary falls inside. The boundaries
    /// are `back` milliseconds before the end of each range: pass 0 for the ends, or the range
    /// length for the starts.
    pub(super) fn split_windows(
        &self,
        back: i64,
        resolution: Resolution,
        time: TimeRange,
    ) -> impl Iterator<Item = TimeRange> {
        let (first, step) = (self.end.saturating_sub(back), self.step.max(1));
        let last = step.saturating_mul(self.count as i64 - 1).saturating_add(first);
        let mut after = time.start;
        std::iter::from_fn(move || {
            loop {
                let bound = match after < first {
                    true => first,
                    false => first.saturating_add(
                        ((after.saturating_sub(first)) / step + 1).saturating_mul(step),
                    ),
                };
                if bound > last || bound >= time.end {
                    return None;
                }
                let window = resolution.window(bound);
                after = window.end;
                if bound < window.end {
                    return Some(window);
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;

    /// Returns the unusable 5m windows in the first two hours. All times are in minutes.
    fn unusable_ranges(end: i64, step: i64, count: usize, length: i64) -> Vec<(i64, i64)> {
        let ranges =
            Ranges { end: end * MINUTE, step: step * MINUTE, count, length: length * MINUTE };
        let ranges = vec![ranges];
        let rollups = Rollups { coarsest: Resolution::Hour, ranges, ..Rollups::default() };
        let unusable_ranges =
            rollups.unusable_ranges(Resolution::FiveMinutes, TimeRange::new(0, 120 * MINUTE));
        unusable_ranges.iter().map(|t| (t.start / MINUTE, t.end / MINUTE)).collect()
    }

    #[test]
    fn windows_split_by_range_boundaries_are_unusable() {
        assert_eq!(unusable_ranges(60, 10, 7, 30), []);
        assert_eq!(unusable_ranges(61, 10, 1, 30), [(30, 35), (60, 65)]);
        assert_eq!(unusable_ranges(61, 30, 3, 30), [(30, 35), (60, 65), (90, 95)]);
        assert_eq!(unusable_ranges(61, 4, 3, 2), [(55, 70)]);
        assert_eq!(unusable_ranges(12, 3, 400, 0), [(10, 120)]);
        assert_eq!(unusable_ranges(-30, 10, 3, 7), []);
        assert_eq!(unusable_ranges(118, 10, 1, 200), [(115, 120)]);
    }

    #[test]
    fn resolution_without_needed_columns_is_unusable() {
        let time = TimeRange::new(0, 120 * MINUTE);
        let needs = RollupNeeds { products: true, ..RollupNeeds::default() };
        let of = |coarsest| Rollups { coarsest, needs, ..Rollups::default() };
        assert_eq!(of(Resolution::Hour).unusable_ranges(Resolution::FiveMinutes, time), [time]);
        assert_eq!(of(Resolution::Hour).unusable_ranges(Resolution::Hour, time), []);
        assert_eq!(of(Resolution::FiveMinutes).unusable_ranges(Resolution::Hour, time), [time]);
    }
}
