//! Samples that deduplication has accepted, but that may not be applied to the head yet. They count
//! as stored, so that concurrent batches cannot fill the same gap twice.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::iter::successors;

use varve_block::ha::Point;

/// The accepted samples of one tenant's in-flight batches, oldest batch first.
#[derive(Default)]
pub(super) struct InFlight(RefCell<Vec<AcceptedSamples>>);

/// The accepted samples of one batch.
///
/// Most batches are never searched, and a search concerns few series. The first search therefore
/// only links the samples of each series, and a series is sorted when it is searched itself.
#[derive(Default)]
struct AcceptedSamples {
    batch: u64,
    /// The label hash and the sample, in the order of acceptance.
    samples: Vec<(u64, Point)>,
    /// For each linked sample, the position of the series' previous unsorted sample.
    previous: Vec<Option<u32>>,
    /// The position of each series' last linked sample, unless that sample is in `sorted`.
    last: hashbrown::HashMap<u64, u32>,
    /// Samples by label hash and timestamp.
    sorted: BTreeMap<(u64, i64), Point>,
}

impl InFlight {
    /// Adds a batch, which receives the samples of the following calls to [`InFlight::push`].
    pub(super) fn begin(&mut self, batch: u64) {
        self.0.get_mut().push(AcceptedSamples { batch, ..AcceptedSamples::default() });
    }

    /// Removes a batch that was applied or has failed.
    pub(super) fn end(&mut self, batch: u64) {
        self.0.get_mut().retain(|accepted| accepted.batch != batch);
    }

    pub(super) fn push(&self, hash: u64, sample: Point) {
        if let Some(accepted) = self.0.borrow_mut().last_mut() {
            accepted.samples.push((hash, sample));
        }
    }

    /// Adds at least a series' `count` closest samples on each side of `time` to `out`, unsorted.
    pub(super) fn around(&self, hash: u64, time: i64, count: usize, out: &mut Vec<Point>) {
        for accepted in &mut *self.0.borrow_mut() {
            accepted.sort_series(hash);
            let before = accepted.sorted.range((hash, i64::MIN)..(hash, time)).rev().take(count);
            let after = accepted.sorted.range((hash, time)..=(hash, i64::MAX)).take(count);
            out.extend(before.chain(after).map(|(_, sample)| *sample));
        }
    }
}

impl AcceptedSamples {
    /// Adds all samples of a series to `sorted`. A sample replaces an earlier one with its timestamp.
    fn sort_series(&mut self, hash: u64) {
        let Self { samples, previous, last, sorted, .. } = self;
        let linked = previous.len();
        last.reserve(samples.len() - linked);
        // A batch has fewer than 2^32 samples, because each takes a byte of `MAX_RAW_BYTES`.
        let unlinked = (linked as u32..).zip(&samples[linked..]);
        previous.extend(unlinked.map(|(position, (hash, _))| last.insert(*hash, position)));
        let positions = successors(last.remove(&hash), |position| previous[*position as usize]);
        for position in Vec::from_iter(positions).into_iter().rev() {
            let (_, sample) = samples[position as usize];
            sorted.insert((hash, sample.time), sample);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn search_returns_the_closest_samples_that_were_pushed_before_it(
            steps in vec((0u64..4, 0i64..30, any::<bool>()), 0..100),
        ) {
            let (mut in_flight, mut model) = (InFlight::default(), BTreeMap::new());
            in_flight.begin(0);
            for (step, (hash, time, searches)) in (0u32..).zip(steps) {
                in_flight.push(hash, Point::float(time, step.into()));
                model.insert((hash, time), f64::from(step));
                if searches {
                    let mut found = Vec::new();
                    in_flight.around(hash, time, 3, &mut found);
                    found.sort_by_key(|point| point.time);
                    let all = model.iter().filter(|((other, _), _)| *other == hash);
                    let all: Vec<_> = all.map(|((_, time), value)| (*time, *value)).collect();
                    let at = all.partition_point(|(other, _)| *other < time);
                    let found: Vec<_> = found.iter().map(|p| (p.time, p.value)).collect();
                    prop_assert_eq!(&found[..], &all[at.saturating_sub(3)..all.len().min(at + 3)]);
                }
            }
        }
    }
}
