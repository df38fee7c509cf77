//! Deduplicates the samples of several replicas that are all available, in one pass in time order.

use super::{HaDedup, NEIGHBORS, Point, StoredSamples};

/// A filter that selects one series from the samples of several replicas.
///
/// It keeps the samples that live writes would store if no replica lagged.
#[derive(Debug, Default)]
pub struct ReplicaMerge {
    dedup: HaDedup,
    /// The most recently kept samples.
    recent: Vec<Point>,
}

impl ReplicaMerge {
    /// Returns whether to keep a sample from `replica`. Replicas are numbered from 1.
    ///
    /// Samples must be passed in time order. The kept samples have increasing timestamps.
    pub fn accept(&mut self, replica: u16, sample: Point) -> bool {
        let is_repeated = self.recent.last().is_some_and(|last| last.time >= sample.time);
        let is_kept = self.dedup.accept(replica, sample, &self.recent) && !is_repeated;
        if is_kept {
            if self.recent.len() == 4 * NEIGHBORS {
                self.recent.drain(..2 * NEIGHBORS);
            }
            self.recent.push(sample);
        }
        is_kept
    }
}

/// Samples sorted by time.
impl StoredSamples for Vec<Point> {
    fn newest_value(&self, _time: i64) -> Option<f64> {
        self.last().map(|last| last.value)
    }

    fn around(&self, _time: i64, _count: usize) -> Vec<Point> {
        self.clone()
    }
}
