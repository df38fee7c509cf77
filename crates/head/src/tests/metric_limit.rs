//! Tests for the limit on the number of series per metric name.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use varve_disk::Crash;
use varve_model::{HashRange, Labels, WINDOW_MS};
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};

use super::harness::{Fixture, T0, tenant};
use crate::{AppendContext, AppendLimits, AppendOutcome, MetricLimits, RefusalReason};

fn labels(name: &str, id: u32) -> Labels {
    Labels::from_pairs([("__name__", name), ("id", &id.to_string())]).unwrap()
}

fn metric(name: &str, ids: std::ops::Range<u32>) -> Vec<Labels> {
    ids.map(|id| labels(name, id)).collect()
}

fn limits(default: u64, overrides: &[(&str, u64)]) -> AppendLimits {
    let overrides: HashMap<_, _> = overrides.iter().map(|(k, v)| ((*k).to_owned(), *v)).collect();
    AppendLimits { per_metric: MetricLimits { default, overrides }, ..AppendLimits::default() }
}

async fn append(fixture: &Fixture, series: &[Labels], limits: &AppendLimits) -> AppendOutcome {
    let mut batch = WriteBatch::new(tenant("t"));
    for labels in series {
        let mut one = BatchSeries::new(SeriesId::New(labels.clone()));
        one.floats.push(T0 + 1, 1.0, 0);
        batch.series.push(one);
    }
    let context = AppendContext::default();
    fixture.partition.append(batch.encode(), limits.clone(), context).await.unwrap()
}

#[tokio::test]
async fn limit_refuses_only_new_series_of_its_metric() {
    let fixture = Fixture::new(1).await;
    // Refused series do not count toward the tenant's limit.
    let limits = AppendLimits { max_series: 11, ..limits(3, &[("small", 1), ("free", 0)]) };
    let series = [metric("big", 0..20), metric("small", 0..2), metric("free", 0..6)].concat();
    let outcome = append(&fixture, &series, &limits).await;
    assert_eq!((outcome.samples, outcome.refusals.len()), (10, 18));
    assert!(outcome.refusals.iter().all(|r| r.reason == RefusalReason::MetricSeriesLimit));
    assert_eq!(
        [&outcome.refusals[0].detail, &outcome.refusals[17].detail],
        [
            "metric \"big\" has reached its limit of 3 series (max_series_per_metric)",
            "metric \"small\" has reached its limit of 1 series (max_series_per_metric_overrides)"
        ]
    );
    assert_eq!(append(&fixture, &series, &limits).await.references, outcome.references);
}

#[tokio::test]
async fn lowered_limit_keeps_existing_series_after_a_restart() {
    let fixture = Fixture::new(2).await;
    append(&fixture, &metric("m", 0..5), &limits(0, &[])).await;
    fixture.partition.seal().await.unwrap();
    assert_eq!(append(&fixture, &metric("m", 5..9), &limits(7, &[])).await.samples, 2);
    let fixture = fixture.crash(Crash::Power).await;
    assert_eq!(append(&fixture, &metric("m", 0..9), &limits(2, &[])).await.samples, 7);
    assert_eq!(append(&fixture, &metric("m", 7..12), &limits(8, &[])).await.samples, 1);
}

#[tokio::test]
async fn concurrent_batches_count_each_series_once() {
    let (fixture, limits) = (Fixture::new(3).await, limits(10, &[]));
    let (same, other) = (metric("m", 0..8), metric("m", 8..16));
    let (a, b, c) = tokio::join!(
        append(&fixture, &same, &limits),
        append(&fixture, &same, &limits),
        append(&fixture, &other, &limits),
    );
    assert_eq!([a.samples, b.samples, c.samples], [8, 8, 2]);
}

#[tokio::test]
async fn series_that_a_split_has_moved_away_do_not_count() {
    let fixture = Fixture::new(4).await;
    let lower = HashRange::of(0, 1);
    let (inside, outside): (Vec<_>, Vec<_>) =
        metric("m", 0..100).into_iter().partition(|labels| lower.contains(labels.hash64()));
    let before = limits(20, &[]);
    assert_eq!(append(&fixture, &outside[..9], &before).await.samples, 9);
    assert_eq!(append(&fixture, &inside[..4], &before).await.samples, 4);
    let after = AppendLimits { range_bits: 1, ..before };
    assert_eq!(append(&fixture, &inside[4..8], &after).await.samples, 4);
    let outcome = append(&fixture, &inside[8..20], &after).await;
    assert_eq!(outcome.samples, 2);
    assert!(outcome.refusals[0].detail.ends_with("a partition's share is 10"), "{outcome:?}");
}

#[tokio::test]
async fn released_series_no_longer_count() {
    let (fixture, limits) = (Fixture::new(5).await, limits(3, &[]));
    assert_eq!(append(&fixture, &metric("m", 0..2), &limits).await.samples, 2);
    assert_eq!(append(&fixture, &metric("m", 2..4), &limits).await.samples, 1);
    // One series stays active in the next window.
    let mut active = BatchSeries::new(SeriesId::New(labels("m", 0)));
    active.floats.push(T0 + WINDOW_MS + 1, 1.0, 0);
    fixture.append(WriteBatch { series: vec![active], ..WriteBatch::new(tenant("t")) }).await;
    let cut = fixture.partition.cut(T0 + WINDOW_MS, true).await.unwrap().unwrap();
    fixture.partition.shipped(&cut, BTreeMap::from([(tenant("t"), 7)])).await.unwrap();
    fixture.clock.advance(Duration::from_secs(301));
    fixture.partition.seal().await.unwrap();
    assert_eq!(append(&fixture, &metric("m", 4..9), &limits).await.refusals.len(), 3);
}
