//! Groups encoded series from different sources by label set.

use std::collections::HashMap;
use std::ops::Range;

use foldhash::fast::RandomState;
use varve_block::{EncodedRollup, EncodedSeries};
use varve_model::{Error, LabelMap, Labels};

use super::{Parts, SERIES_PER_YIELD, yield_point};

/// A value that belongs to a series.
pub(super) trait Labeled {
    /// Returns the label set of the series.
    fn labels(&self) -> &Labels;
}

impl Labeled for EncodedSeries {
    fn labels(&self) -> &Labels {
        &self.labels
    }
}

impl Labeled for EncodedRollup {
    fn labels(&self) -> &Labels {
        &self.labels
    }
}

/// A mapping that assigns a number to each distinct label set, in order of first appearance.
#[derive(Default)]
pub(super) struct SeriesNumbering {
    known: LabelMap<u32>,
    /// Series numbers by the memory address of the label set. Blocks read by the same store-gateway
    /// share label set allocations, so a lookup by address avoids hashing the labels again.
    shared: HashMap<usize, u32, RandomState>,
    /// The label sets, indexed by number.
    pub(super) labels: Vec<Labels>,
}

impl SeriesNumbering {
    /// Returns the series number assigned to each encoded series in `parts`.
    pub(super) async fn of<T: Labeled + Sync>(
        &mut self,
        parts: &Parts<T>,
    ) -> Result<Vec<u32>, Error> {
        let Self { known, shared, labels } = self;
        let mut numbers = Vec::with_capacity(parts.iter().map(Vec::len).sum());
        // Growing the map rehashes all label sets, so reserve capacity up front. Use the larger of
        // two estimates for the number of distinct series. The first is the size of the largest
        // part. The second is the total size of the parts that do not share label set allocations,
        // because these parts mostly hold different series.
        let is_own = |part: &&Vec<T>| part.first().is_some_and(|one| !one.labels().is_shared());
        let largest = parts.iter().map(Vec::len).max().unwrap_or(0);
        known.reserve(largest.max(parts.iter().filter(is_own).map(Vec::len).sum()));
        for some in parts.iter().flat_map(|part| part.chunks(SERIES_PER_YIELD)) {
            yield_point().await?;
            for one in some.iter().map(Labeled::labels) {
                let mut look_up = || {
                    *known.entry(one.clone()).or_insert_with(|| {
                        labels.push(one.clone());
                        labels.len() as u32 - 1
                    })
                };
                numbers.push(match one.is_shared() {
                    true => *shared.entry(one.as_bytes().as_ptr().addr()).or_insert_with(look_up),
                    false => look_up(),
                });
            }
        }
        Ok(numbers)
    }
}

/// The position of an encoded series in `Parts`: the index of the response part, and the index of
/// the series within that part.
type Location = (u32, u32);

/// Encoded series, grouped by label set.
pub(super) struct GroupedSeries<T> {
    parts: Parts<T>,
    locations: Vec<Location>,
    /// For each series, its range in `locations`.
    series: Vec<Range<usize>>,
}

impl<T> Default for GroupedSeries<T> {
    fn default() -> Self {
        Self { parts: Vec::new(), locations: Vec::new(), series: Vec::new() }
    }
}

impl<T> GroupedSeries<T> {
    /// Groups the encoded series by series number. `numbers` holds one number per encoded series,
    /// each less than `count`. The order within each group is preserved.
    pub(super) fn new(parts: Parts<T>, numbers: &[u32], count: usize) -> Self {
        let mut sizes = vec![0; count];
        numbers.iter().for_each(|n| sizes[*n as usize] += 1);
        let mut series = Vec::with_capacity(count);
        let mut start = 0;
        for size in sizes {
            series.push(start..start);
            start += size;
        }
        let within = |(part, all): (u32, &Vec<_>)| (0..all.len() as u32).map(move |at| (part, at));
        let mut locations = vec![(0, 0); numbers.len()];
        for (location, number) in (0..).zip(&parts).flat_map(within).zip(numbers) {
            let group = &mut series[*number as usize];
            locations[group.end] = location;
            group.end += 1;
        }
        Self { parts, locations, series }
    }

    /// Reorders the groups, so that the group of series number `order[i]` is at index `i`.
    pub(super) fn reordered(self, order: &[u32]) -> Self {
        let series = order.iter().map(|number| self.series[*number as usize].clone());
        Self { series: series.collect(), ..self }
    }

    /// Returns the encoded series in the group at index `series`.
    pub(super) fn of(&self, series: usize) -> impl Iterator<Item = &T> + Clone {
        let locations = &self.locations[self.series[series].clone()];
        locations.iter().map(|(part, at)| &self.parts[*part as usize][*at as usize])
    }

    /// Returns the total number of encoded series in all groups.
    pub(super) fn len(&self) -> usize {
        self.locations.len()
    }
}
