//! Tests for the limits on the number of series per metric name and per group.

use varve_disk::Crash;
use varve_model::{HashRange, Labels};
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};

use super::harness::{Fixture, T0, tenant};
use crate::{AppendContext, AppendLimits, AppendOutcome, GroupLimits, GroupSetting, RefusalReason};

fn labels(name: &str, id: u32) -> Labels {
    Labels::from_pairs([("__name__", name), ("id", &id.to_string())]).unwrap()
}

pub(super) fn metric(name: &str, ids: std::ops::Range<u32>) -> Vec<Labels> {
    ids.map(|id| labels(name, id)).collect()
}

/// Returns limits per metric name.
pub(super) fn limits(default: u64, overrides: &[(&str, u64)]) -> AppendLimits {
    let limits =
        GroupLimits { setting: GroupSetting::PerMetric, ..by(&["__name__"], default, overrides) };
    AppendLimits { groups: vec![limits], ..AppendLimits::default() }
}

/// Returns an entry of `series_groups`. The values of an override are separated by commas.
pub(super) fn by(names: &[&str], default: u64, overrides: &[(&str, u64)]) -> GroupLimits {
    let values = |values: &str| values.split(',').map(str::to_owned).collect();
    GroupLimits {
        setting: GroupSetting::SeriesGroups,
        by: names.iter().map(|name| (*name).to_owned()).collect(),
        default,
        overrides: overrides.iter().map(|(group, limit)| (values(group), *limit)).collect(),
    }
}

fn pods(name: &str, cluster: &str, namespace: &str, ids: std::ops::Range<u32>) -> Vec<Labels> {
    let place = |labels: Labels| {
        labels.builder().set("cluster", cluster).set("namespace", namespace).build()
    };
    metric(name, ids).into_iter().map(place).collect()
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
async fn group_limits_refuse_only_the_new_series_of_full_groups() {
    let fixture = Fixture::new(5).await;
    let groups =
        vec![by(&["cluster"], 6, &[("big", 9)]), by(&["cluster", "namespace"], 4, &[("big,x", 0)])];
    let limits = AppendLimits { groups, ..AppendLimits::default() };
    let accepted = async |series: Vec<Labels>| {
        let outcome = append(&fixture, &series, &limits).await;
        let detail = outcome.refusals.last().map(|refusal| refusal.detail.clone());
        (outcome.samples, detail.unwrap_or_default())
    };
    let full = |group: &str, limit: u64, setting: &str| {
        format!("group {group} has reached its limit of {limit} series (series_groups[].{setting})")
    };
    // A series that one limit refuses does not count toward the other limit.
    let namespace = full(r#"{cluster="a", namespace="x"}"#, 4, "max_series");
    assert_eq!(accepted(pods("m", "a", "x", 0..20)).await, (4, namespace));
    let cluster = full(r#"{cluster="a"}"#, 6, "max_series");
    assert_eq!(accepted(pods("m", "a", "y", 0..3)).await, (2, cluster));
    let overridden = full(r#"{cluster="big"}"#, 9, "overrides[].max_series");
    assert_eq!(accepted(pods("m", "big", "x", 0..20)).await, (9, overridden));
    assert_eq!(accepted(metric("m", 0..3)).await.0, 3);
    let unlabeled = full(r#"{cluster="", namespace=""}"#, 4, "max_series");
    assert_eq!(accepted(metric("n", 0..3)).await, (1, unlabeled));

    assert_eq!(accepted(pods("up", "a", "x", 0..5)).await.0, 5);
    let of_rules = AppendLimits { is_rule_result: true, ..limits.clone() };
    assert_eq!(append(&fixture, &pods("rule", "a", "x", 0..2), &of_rules).await.samples, 2);
    let by = ["cluster".to_owned()];
    let mut largest = fixture.partition.largest_groups(&tenant("t"), &by, HashRange::ALL, 2);
    largest.sort();
    assert_eq!(
        largest,
        [(r#"{cluster="a"}"#.to_owned(), 13), (r#"{cluster="big"}"#.to_owned(), 9)]
    );
}

#[tokio::test]
async fn new_limit_counts_the_existing_series() {
    let fixture = Fixture::new(6).await;
    append(&fixture, &pods("m", "a", "x", 0..300), &AppendLimits::default()).await;
    let limits =
        AppendLimits { groups: vec![by(&["cluster"], 310, &[])], ..AppendLimits::default() };
    let (first, second) = (pods("m", "a", "x", 300..400), pods("m", "a", "y", 0..100));
    let (a, b) =
        tokio::join!(append(&fixture, &first, &limits), append(&fixture, &second, &limits));
    assert_eq!(a.samples + b.samples, 10);
}
