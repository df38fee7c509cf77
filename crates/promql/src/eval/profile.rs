//! Profiling of plan nodes for queries that enable `analyze`.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures::{Stream, StreamExt};
use varve_model::rollup::Resolutions;

use crate::explain::Cost;
use crate::source::ReadStats;

/// The cost measured so far for one plan node.
#[derive(Debug, Default)]
pub(crate) struct NodeProfile {
    series: AtomicU64,
    samples: AtomicU64,
    nanos: AtomicU64,
    /// The highest peak memory usage in any shard, in bytes.
    shard_memory: AtomicU64,
    resolutions: Mutex<Resolutions>,
    /// The storage requests and bytes of the node's selects.
    pub(crate) reads: Arc<ReadStats>,
}

impl NodeProfile {
    /// Records series and samples that the node has read or produced.
    pub(crate) fn count(&self, series: usize, samples: u64) {
        self.series.fetch_add(series as u64, Ordering::Relaxed);
        self.samples.fetch_add(samples, Ordering::Relaxed);
    }

    /// Records the resolutions that the node has read.
    pub(crate) fn read(&self, resolutions: Resolutions) {
        let mut read = self.resolutions.lock().unwrap_or_else(PoisonError::into_inner);
        *read = read.union(resolutions);
    }

    /// Adds to the time spent in the node.
    pub(crate) fn add_time(&self, time: Duration) {
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        self.nanos.fetch_add(nanos, Ordering::Relaxed);
    }

    /// Adds the cost that a shard measured. If the shard does not have its own series, as in a query
    /// that is split by day, the highest series count is kept.
    pub(crate) fn add_shard(&self, cost: &Cost, has_own_series: bool) {
        match has_own_series {
            true => self.series.fetch_add(cost.series, Ordering::Relaxed),
            false => self.series.fetch_max(cost.series, Ordering::Relaxed),
        };
        self.samples.fetch_add(cost.samples, Ordering::Relaxed);
        self.shard_memory.fetch_max(cost.memory, Ordering::Relaxed);
        self.reads.add(cost.requests, cost.bytes);
        self.read(cost.resolutions);
        self.add_time(Duration::try_from_secs_f64(cost.seconds).unwrap_or_default());
    }

    /// Wraps a stream to record the time spent producing its items, excluding the consumer's time.
    pub(crate) fn watch<'a, T: Send + 'a>(
        &'a self,
        items: impl Stream<Item = T> + Send + Unpin + 'a,
    ) -> impl Stream<Item = T> + Send + 'a {
        futures::stream::unfold(items, |mut items| async {
            let started = Instant::now();
            let item = items.next().await;
            self.add_time(started.elapsed());
            item.map(|item| (item, items))
        })
    }

    /// Returns the measured cost. `memory` is the node's peak memory usage in bytes.
    pub(crate) fn cost(&self, memory: usize) -> Cost {
        let of = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Cost {
            series: of(&self.series),
            samples: of(&self.samples),
            bytes: self.reads.bytes(),
            requests: self.reads.requests(),
            memory: of(&self.shard_memory).max(memory as u64),
            resolutions: *self.resolutions.lock().unwrap_or_else(PoisonError::into_inner),
            seconds: of(&self.nanos) as f64 / 1e9,
        }
    }
}
