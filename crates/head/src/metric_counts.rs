//! Counts the series of a metric name that are in a hash range, for the series limit per metric.
//!
//! The length of a postings list is not enough, because it includes the series that a split has
//! moved out of the range. A metric is counted when its count is first requested, and the count is
//! then updated as series are added and removed. The counts never affect how an entry is applied.

use hashbrown::HashMap;
use parking_lot::Mutex;
use varve_model::HashRange;

use crate::dictionary::PairId;
use crate::series::Series;

/// The number of series in a hash range, by the label pair of their metric name. An entry stays
/// correct if its pair ID is reused, because it counts the series that have this ID.
#[derive(Debug, Default)]
pub(crate) struct MetricCounts(Mutex<HashMap<PairId, (HashRange, u64)>>);

impl MetricCounts {
    /// Returns the number of series in `range` that have `pair`. Calls `count` if it is not known.
    pub(crate) fn get(&self, pair: PairId, range: HashRange, count: impl FnOnce() -> u64) -> u64 {
        let mut counts = self.0.lock();
        match counts.get(&pair) {
            Some((counted, series)) if *counted == range => *series,
            _ => {
                let series = count();
                counts.insert(pair, (range, series));
                series
            }
        }
    }

    /// Records that `series` was added (`change` is 1) or removed (`change` is -1).
    pub(crate) fn update(&mut self, series: &Series, change: i64) {
        let counts = self.0.get_mut();
        if counts.is_empty() {
            return;
        }
        for pair in &*series.pairs {
            if let Some((range, count)) = counts.get_mut(pair)
                && range.contains(series.first_hash())
            {
                *count = count.saturating_add_signed(change);
            }
        }
    }
}
