//! Tests which series a head accepts when its series memory is short.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use varve_model::{Labels, METRIC_NAME, MatchOp, Matcher, TenantId, TimeRange};
use varve_runtime::Clock;
use varve_runtime::memory::MemoryPool;
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};

use super::group_limit::metric;
use super::harness::{Fixture, tenant};
use crate::{
    AppendContext, AppendLimits, HeadError, MemoryGrant, Partition, RefusalReason, Result,
    SeriesMemory, SeriesOrigin,
};

/// The memory for the new series of senders, in bytes. It holds about 70 series.
const THRESHOLD: u64 = 33_000;

/// The series memory of a node that hosts one partition.
struct NodeMemory {
    partition: Arc<Partition>,
    pending: MemoryPool,
}

impl SeriesMemory for NodeMemory {
    fn grant(&self, _: &TenantId, origin: SeriesOrigin, bytes: u64) -> Result<MemoryGrant> {
        let is_active = matches!(origin, SeriesOrigin::Released | SeriesOrigin::Moved);
        let limit = if is_active { THRESHOLD / 2 * 3 } else { THRESHOLD };
        let free = limit.saturating_sub(self.partition.series_memory());
        let granted = bytes.min(free);
        if granted > 0 && granted + self.pending.used() > free {
            return Err(HeadError::MemoryInUse);
        }
        let lease = self.pending.lease();
        lease.force(granted);
        Ok(MemoryGrant { lease, shortage: (granted < bytes).then(|| "too little".to_owned()) })
    }
}

/// A partition whose memory is full of 50 series of the metric `healthy` and some of `spike`.
struct FullHead {
    fixture: Fixture,
    memory: NodeMemory,
}

impl FullHead {
    async fn new() -> Self {
        let fixture = Fixture::new(1).await;
        let partition = Arc::clone(&fixture.partition);
        let memory = NodeMemory { partition, pending: MemoryPool::new(u64::MAX) };
        let head = Self { fixture, memory };
        assert_eq!(head.write("healthy", 100..150).await, 50);
        assert!((1..50).contains(&head.write("spike", 1000..1500).await));
        assert!(head.fixture.partition.series_memory() <= THRESHOLD);
        head
    }

    /// Writes one sample to each series, and returns the number of accepted samples.
    async fn write(&self, name: &str, ids: Range<u32>) -> u64 {
        self.fixture.clock.advance(Duration::from_millis(1));
        let mut batch = WriteBatch::new(tenant("t"));
        for labels in metric(name, ids) {
            let mut series = BatchSeries::new(SeriesId::New(labels));
            series.floats.push(self.fixture.clock.now_ms(), 1.0, 0);
            batch.series.push(series);
        }
        let context = AppendContext { memory: Some(&self.memory), ..AppendContext::default() };
        let append =
            self.fixture.partition.append(batch.encode(), AppendLimits::default(), context);
        let outcome = append.await.unwrap();
        assert!(outcome.refusals.iter().all(|r| r.reason == RefusalReason::MemoryLimit));
        outcome.samples
    }

    /// Ships and releases all samples.
    async fn release(&self) {
        let partition = &self.fixture.partition;
        for key in partition.uncut() {
            let cut = partition.cut(key.window_end, true).await.unwrap().unwrap();
            partition.shipped(&cut, BTreeMap::from([(tenant("t"), 7)])).await.unwrap();
        }
        partition.release().await.unwrap();
    }

    /// Deletes the metric `name`.
    async fn delete(&self, name: &str) {
        let selectors = [vec![Matcher::new(MatchOp::Equal, METRIC_NAME, name).unwrap()]];
        let (partition, id) = (&self.fixture.partition, tenant("t"));
        partition.deactivate_deleted_series(&id, &selectors, TimeRange::ALL).await.unwrap();
        self.release().await;
    }

    async fn delete_spike(&self) {
        self.delete("spike").await;
    }
}

#[tokio::test]
async fn concurrent_batches_with_refused_series_need_no_retry() {
    let head = FullHead::new().await;
    let accepted = tokio::join!(head.write("healthy", 100..200), head.write("healthy", 100..200));
    assert_eq!(accepted, (50, 50));
}

#[tokio::test]
async fn deletion_frees_only_the_memory_of_deleted_series() {
    let head = FullHead::new().await;
    head.delete_spike().await;
    assert!((1..50).contains(&head.write("spike", 2000..2500).await));
    assert_eq!(head.write("healthy", 100..150).await, 50);
}

#[tokio::test]
async fn released_series_that_do_not_return_free_their_memory() {
    let head = FullHead::new().await;
    head.delete_spike().await;
    head.fixture.clock.advance(Duration::from_secs(20 * 60));
    head.fixture.partition.deactivate_idle_series().await.unwrap();
    assert_eq!(head.fixture.partition.series_memory(), 0);
}

#[tokio::test]
async fn ended_head_keeps_no_memory_for_released_series() {
    let head = FullHead::new().await;
    head.fixture.partition.end().await.unwrap();
    head.delete_spike().await;
    assert_eq!(head.fixture.partition.series_memory(), 0);
}

#[tokio::test]
async fn second_deletion_frees_the_memory_of_released_series() {
    let head = FullHead::new().await;
    head.delete("absent").await;
    let before = head.fixture.partition.series_memory();
    head.delete("healthy").await;
    assert!((1..before / 2).contains(&head.fixture.partition.series_memory()));
}

#[tokio::test]
async fn release_without_a_deletion_charges_only_the_labels() {
    let head = FullHead::new().await;
    head.release().await;
    assert!((1..THRESHOLD / 2).contains(&head.fixture.partition.series_memory()));
}

#[tokio::test]
async fn flood_does_not_displace_released_series_that_are_still_active() {
    let head = FullHead::new().await;
    head.release().await;
    assert!((1..500).contains(&head.write("spike", 2000..2500).await));
    assert_eq!(head.write("healthy", 100..150).await, 50);
}

#[tokio::test]
async fn release_frees_memory_regardless_of_the_number_of_labels() {
    for count in [1, 16, 17, 18, 64] {
        let head = FullHead::new().await;
        let mut batch = WriteBatch::new(tenant("t"));
        // The series share their pairs, whose memory would hide the cost of the labels.
        for id in 0..1000_u64 {
            let value = |label: u64| (id >> (label % 10) & 1).to_string();
            let pairs: Vec<_> = (0..count).map(|n| (format!("l{n:02}"), value(n))).collect();
            let labels = Labels::from_sorted(pairs.iter().map(|(n, v)| (&**n, &**v)));
            let mut series = BatchSeries::new(SeriesId::New(labels));
            series.floats.push(head.fixture.clock.now_ms(), 1.0, 0);
            batch.series.push(series);
        }
        head.fixture.append(batch).await;
        let before = head.fixture.partition.series_memory();
        head.release().await;
        assert!(head.fixture.partition.series_memory() < before, "{count} labels");
    }
}

#[tokio::test]
async fn series_that_have_ended_during_a_backlog_keep_only_their_hash() {
    let head = FullHead::new().await;
    head.release().await;
    let (partition, id) = (&head.fixture.partition, tenant("t"));
    let later = head.fixture.clock.now_ms() + 31 * 60_000;
    head.fixture.append(super::harness::floats("backlog", &[(later, 1.0)])).await;
    let before = partition.series_memory();
    partition.seal().await.unwrap();
    assert_eq!(partition.series_count(&id, varve_model::HashRange::ALL), 1);
    assert!(partition.series_memory() < before / 3, "{} of {before}", partition.series_memory());
}
