//! Finding out which coded series are one series.

use std::collections::HashMap;
use std::ops::Range;

use foldhash::fast::RandomState;
use varve_block::{EncodedRollup, EncodedSeries};
use varve_model::{Error, LabelMap, Labels};

use super::{Parts, SERIES_IN_ONE_GO, pause};

/// Something of a series.
pub(super) trait Labelled {
    /// Which series it is of.
    fn labels(&self) -> &Labels;
}

impl Labelled for EncodedSeries {
    fn labels(&self) -> &Labels {
        &self.labels
    }
}

impl Labelled for EncodedRollup {
    fn labels(&self) -> &Labels {
        &self.labels
    }
}

/// Numbers series in the order in which they first came.
#[derive(Default)]
pub(super) struct Numbers {
    known: LabelMap<u32>,
    /// Blocks of one store share label sets, which are not looked at again.
    shared: HashMap<usize, u32, RandomState>,
    /// By number.
    pub(super) labels: Vec<Labels>,
}

impl Numbers {
    /// The number of each coded series.
    pub(super) async fn of<T: Labelled + Sync>(
        &mut self,
        parts: &Parts<T>,
    ) -> Result<Vec<u32>, Error> {
        let Self { known, shared, labels } = self;
        let mut numbers = Vec::with_capacity(parts.iter().map(Vec::len).sum());
        // A map that grows hashes all its label sets again, so it begins with room for the
        // largest part, or for all that share no labels: most of these are different series.
        let is_own = |part: &&Vec<T>| part.first().is_some_and(|one| !one.labels().is_shared());
        let largest = parts.iter().map(Vec::len).max().unwrap_or(0);
        known.reserve(largest.max(parts.iter().filter(is_own).map(Vec::len).sum()));
        for some in parts.iter().flat_map(|part| part.chunks(SERIES_IN_ONE_GO)) {
            pause().await?;
            for one in some.iter().map(Labelled::labels) {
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

/// Where a coded series is: its part, and its place in it.
type Location = (u32, u32);

/// Coded series, grouped by series.
pub(super) struct Grouped<T> {
    parts: Parts<T>,
    places: Vec<Location>,
    /// Of each series, those of its places.
    series: Vec<Range<usize>>,
}

impl<T> Default for Grouped<T> {
    fn default() -> Self {
        Self { parts: Vec::new(), places: Vec::new(), series: Vec::new() }
    }
}

impl<T> Grouped<T> {
    /// Groups by number, of which there are `count`. Within a group they stay in
    /// order.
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
        let mut places = vec![(0, 0); numbers.len()];
        for (place, number) in (0..).zip(&parts).flat_map(within).zip(numbers) {
            let group = &mut series[*number as usize];
            places[group.end] = place;
            group.end += 1;
        }
        Self { parts, places, series }
    }

    /// The same with the series in this order of their numbers.
    pub(super) fn arranged(self, order: &[u32]) -> Self {
        let series = order.iter().map(|number| self.series[*number as usize].clone());
        Self { series: series.collect(), ..self }
    }

    /// What came of a series.
    pub(super) fn of(&self, series: usize) -> impl Iterator<Item = &T> + Clone {
        let places = &self.places[self.series[series].clone()];
        places.iter().map(|(part, at)| &self.parts[*part as usize][*at as usize])
    }

    /// How many coded series there are.
    pub(super) fn len(&self) -> usize {
        self.places.len()
    }
}
