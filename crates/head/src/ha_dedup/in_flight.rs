//! Samples that deduplication has accepted, but that may not be applied to the head yet. They count
//! as stored, so that concurrent batches cannot fill the same gap twice.

use std::cell::RefCell;
use std::collections::BTreeMap;

use varve_block::ha::Point;

/// The accepted samples of one tenant's in-flight batches, oldest batch first.
#[derive(Default)]
pub(super) struct InFlight(RefCell<Vec<AcceptedSamples>>);

/// The accepted samples of one batch. Most batches are never searched, so samples are indexed only
/// on demand.
#[derive(Default)]
struct AcceptedSamples {
    batch: u64,
    unindexed: Vec<(u64, Point)>,
    /// Samples by label hash and timestamp.
    indexed: BTreeMap<(u64, i64), Point>,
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
            accepted.unindexed.push((hash, sample));
        }
    }

    /// Adds at least a series' `count` closest samples on each side of `time` to `out`, unsorted.
    pub(super) fn around(&self, hash: u64, time: i64, count: usize, out: &mut Vec<Point>) {
        for AcceptedSamples { unindexed, indexed, .. } in &mut *self.0.borrow_mut() {
            indexed.extend(unindexed.drain(..).map(|(hash, sample)| ((hash, sample.time), sample)));
            let before = indexed.range((hash, i64::MIN)..(hash, time)).rev().take(count);
            let after = indexed.range((hash, time)..=(hash, i64::MAX)).take(count);
            out.extend(before.chain(after).map(|(_, sample)| *sample));
        }
    }
}
