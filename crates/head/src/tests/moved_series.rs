//! Tests for the series state that one head hands over to another.

use std::collections::BTreeMap;
use std::time::Duration;

use varve_disk::Crash;
use varve_model::{HashRange, Labels, stale_nan};
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};

use super::group_limit::{limits, metric};
use super::harness::{Fixture, T0, tenant};
use crate::{AppendContext, AppendLimits};

impl Fixture {
    /// Writes `value` to each series, and returns the number of accepted samples.
    async fn write_all(&self, series: &[Labels], value: f64, limits: &AppendLimits) -> u64 {
        let mut batch = WriteBatch::new(tenant("t"));
        for labels in series {
            let mut one = BatchSeries::new(SeriesId::New(labels.clone()));
            one.floats.push(T0 + 1, value, 0);
            batch.series.push(one);
        }
        let context = AppendContext::default();
        self.partition.append(batch.encode(), limits.clone(), context).await.unwrap().samples
    }

    pub(super) fn hand_over(&self, to: &Self, range: HashRange) {
        for series in self.partition.moved_series(&tenant("t"), range, None) {
            to.partition.add_moved_series(&tenant("t"), &series, true);
        }
        for marker in self.partition.moved_markers(&tenant("t"), range) {
            to.partition.add_moved_markers(&tenant("t"), &marker).unwrap();
        }
    }

    fn counted_series(&self) -> u64 {
        self.partition.series_count(&tenant("t"), HashRange::ALL)
    }

    async fn pass_minutes(&self, minutes: u64) {
        self.clock.advance(Duration::from_secs(minutes * 60));
        self.partition.deactivate_idle_series().await.unwrap();
    }
}

/// Returns a head with 200 series of the metric `m`, and an empty head.
async fn heads() -> (Fixture, Fixture) {
    let old = Fixture::new(1).await;
    old.write_all(&metric("m", 0..200), 1.0, &AppendLimits::default()).await;
    (old, Fixture::new(2).await)
}

#[tokio::test]
async fn moved_series_count_toward_their_metric_and_are_never_refused() {
    let (old, new) = heads().await;
    old.hand_over(&new, HashRange::ALL);
    assert_eq!(new.write_all(&metric("m", 200..300), 1.0, &limits(210, &[])).await, 10);
    assert_eq!(new.write_all(&metric("m", 0..200), 1.0, &limits(5, &[])).await, 200);
    assert_eq!(new.counted_series(), 210);
}

#[tokio::test]
async fn only_series_in_the_range_are_handed_over() {
    let ((old, new), upper) = (heads().await, HashRange::of(u64::MAX, 1));
    old.hand_over(&new, upper);
    let inside = metric("m", 0..200).iter().filter(|l| upper.contains(l.hash64())).count();
    assert_eq!(new.counted_series(), inside as u64);
}

#[tokio::test]
async fn series_with_large_labels_are_handed_over_in_small_items() {
    let (old, new) = (Fixture::new(1).await, Fixture::new(2).await);
    let value = "x".repeat(100_000);
    for labels in metric("m", 0..10) {
        let large = labels.builder().set("query", value.as_str()).build();
        assert_eq!(old.write_all(&[large], 1.0, &AppendLimits::default()).await, 1);
    }
    old.hand_over(&new, HashRange::ALL);
    assert_eq!(new.counted_series(), 10);
    for head in [&old, &new] {
        let items = head.partition.moved_series(&tenant("t"), HashRange::ALL, None);
        let sizes: Vec<usize> = items.map(|item| item.len()).collect();
        assert_eq!(sizes.iter().sum::<usize>(), 10);
        assert!(sizes.iter().all(|size| size * value.len() < 512 << 10), "{sizes:?}");
    }
}

#[tokio::test]
async fn repeated_handover_neither_counts_twice_nor_revives_ended_series() {
    let ((old, new), unlimited) = (heads().await, AppendLimits::default());
    new.write_all(&metric("m", 0..50), 1.0, &unlimited).await;
    new.write_all(&metric("m", 50..80), stale_nan(), &unlimited).await;
    for _ in 0..2 {
        old.hand_over(&new, HashRange::ALL);
        assert_eq!(new.counted_series(), 170);
    }
}

#[tokio::test]
async fn series_that_return_to_their_first_head_count_again() {
    let (first, second) = heads().await;
    first.pass_minutes(20).await;
    let mut batch = WriteBatch::new(tenant("t"));
    for labels in metric("m", 0..50) {
        let mut one = BatchSeries::new(SeriesId::New(labels));
        one.floats.push(T0 + 2, 1.0, 0);
        batch.series.push(one);
    }
    second.append(batch).await;
    second.hand_over(&first, HashRange::ALL);
    assert_eq!(first.counted_series(), 50);
}

#[tokio::test]
async fn ended_series_do_not_count_but_may_return() {
    let (old, new) = (Fixture::new(1).await, Fixture::new(2).await);
    old.write_all(&metric("m", 0..20), stale_nan(), &AppendLimits::default()).await;
    old.hand_over(&new, HashRange::ALL);
    assert_eq!(new.write_all(&metric("m", 20..40), 1.0, &limits(5, &[])).await, 5);
    assert_eq!(new.write_all(&metric("m", 0..20), 1.0, &limits(5, &[])).await, 5);
}

#[tokio::test]
async fn released_and_moved_series_are_handed_over_too() {
    let ((old, new), newer) = (heads().await, Fixture::new(3).await);
    for key in old.partition.uncut() {
        let cut = old.partition.cut(key.window_end, true).await.unwrap().unwrap();
        old.partition.shipped(&cut, BTreeMap::from([(tenant("t"), 1)])).await.unwrap();
    }
    old.partition.release().await.unwrap();
    old.hand_over(&new, HashRange::ALL);
    new.hand_over(&newer, HashRange::ALL);
    assert_eq!(newer.counted_series(), 200);
}

#[tokio::test]
async fn moved_series_keep_their_age_and_free_their_memory() {
    let (old, new) = heads().await;
    old.pass_minutes(10).await;
    old.hand_over(&new, HashRange::ALL);
    new.pass_minutes(5).await;
    assert_eq!(new.counted_series(), 200);
    assert!((1..old.partition.series_memory() / 2).contains(&new.partition.series_memory()));
    new.pass_minutes(5).await;
    assert_eq!((new.counted_series(), new.partition.series_memory()), (0, 0));
}

#[tokio::test]
async fn handover_after_a_restart_restores_the_counts_per_metric() {
    let (old, new) = heads().await;
    old.hand_over(&new, HashRange::ALL);
    new.write_all(&metric("other", 0..1), 1.0, &AppendLimits::default()).await;
    new.partition.seal().await.unwrap();
    let new = new.crash(Crash::Power).await;
    assert_eq!(new.counted_series(), 201);
    old.hand_over(&new, HashRange::ALL);
    assert_eq!(new.write_all(&metric("m", 200..300), 1.0, &limits(210, &[])).await, 10);
}

#[tokio::test]
async fn series_without_labels_need_little_memory_and_are_never_refused() {
    let (old, new) = heads().await;
    for series in old.partition.moved_series(&tenant("t"), HashRange::ALL, None) {
        new.partition.add_moved_series(&tenant("t"), &series, false);
    }
    assert_eq!(new.counted_series(), 200);
    assert!((1..200 * 100).contains(&new.partition.series_memory()));
    assert_eq!(new.write_all(&metric("m", 0..200), 1.0, &limits(5, &[])).await, 200);
}

#[tokio::test]
async fn series_have_moved_away_if_neither_the_topology_nor_the_writes_include_them() {
    let (fixture, half) = (Fixture::new(40).await, HashRange::of(0, 1));
    let write = async |range: HashRange, time| {
        for labels in super::group_limit::metric("m", 0..400) {
            if range.contains(labels.hash64()) {
                let mut batch = super::harness::floats("m", &[(time, 1.0)]);
                batch.series[0].id = SeriesId::New(labels);
                fixture.append(batch).await;
            }
        }
    };
    let percent = |assigned| {
        let moved = fixture.partition.moved_away_memory(|_| assigned);
        100 * (moved.series + moved.released) / fixture.partition.series_memory()
    };
    write(HashRange::ALL, T0 + 1).await;
    assert_eq!(percent(half), 0, "the `partitions` limit prevents the split");
    write(half, T0 + 2).await;
    assert_eq!(percent(HashRange::ALL), 0, "the other series are only idle");
    assert!((40..60).contains(&percent(half)), "{}", percent(half));
}
