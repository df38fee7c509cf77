//! Tests that sessions return the same results from rollups as from raw samples. The tests cover
//! late samples and expired raw samples.

mod block_filters;
mod overlapping_selectors;
mod partial_results;
mod shard_requests;
mod tails;
mod world;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::StreamExt;
use object_store::memory::InMemory;
use varve_bucket::{Bucket, BucketConfig};
use varve_model::rollup::Resolution;
use varve_model::{Error, ErrorKind, FloatSamples, Labels, Series, TimeRange, stale_nan};
use varve_promql::engine::{Cancel, Engine, EngineOptions, Query};
use varve_promql::value::{QueryOutput, QueryValue, Value};
use varve_testkit::FaultyStore;

use self::world::{World, named};
use crate::block_retry::BlockRetry;

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
/// Start of the first day.
const T0: i64 = 20_000 * DAY;

/// Queries, each with the resolutions that it reads when evaluated at the end of the second day.
const QUERIES: [(&str, &str); 11] = [
    ("sum by (i) (rate(m_total[6h]))", "1h"),
    ("increase(m_total[1d])", "1h"),
    ("sum_over_time(m_total[6h])", "1h"),
    ("count_over_time(m_total[6h])", "1h"),
    ("max_over_time(m_total[6h]) - min_over_time(m_total[6h])", "1h"),
    ("changes(m_total[6h])", "1h"),
    ("stddev_over_time(m_total[6h])", "1h"),
    ("m_total", "1h"),
    ("sum_over_time(m_total[25m])", "5m"),
    ("increase(m_total[377m])", "1h raw"),
    ("quantile_over_time(0.5, m_total[6h])", "raw"),
];

/// Returns three counters with one sample per minute for three days, each with its own rate and
/// reset period.
fn counters() -> Vec<Series> {
    let counter = |i: i64| {
        let mut floats = FloatSamples::default();
        for minute in 1..=3 * DAY / MINUTE {
            let value = (minute * (i + 1)) % (700 + 100 * i) / 2;
            floats.push(T0 + minute * MINUTE, value as f64, 0);
        }
        let labels = Labels::from_pairs([("__name__", "m_total"), ("i", &i.to_string())]);
        Series { labels: labels.expect("valid labels"), floats, ..Series::default() }
    };
    (0..3).map(counter).collect()
}

fn day(n: i64) -> TimeRange {
    TimeRange::new(T0 + n * DAY, T0 + (n + 1) * DAY)
}

impl World {
    async fn run(&self, query: &Query) -> (QueryOutput, Vec<Resolution>) {
        let (engine, session) = (Engine::new(EngineOptions::default()), self.session());
        let output = engine.run(query, session.source(), session.budget(), Cancel::default());
        let output = output.await.unwrap_or_else(|e| panic!("{}: {e}", query.text));
        (output, session.coverage().resolutions.iter().collect())
    }

    /// Runs a query with rollups and with raw samples only, and asserts that the results match.
    /// Returns the resolutions that the first run read.
    async fn compare(&self, text: &str, time: i64) -> Vec<Resolution> {
        let query = Query::instant(text, time);
        let raw = Query { max_source_resolution: Some(Resolution::Raw), ..query.clone() };
        let ((ours, read), (expected, _)) = (self.run(&query).await, self.run(&raw).await);
        assert_close(text, &numbers(&ours), &numbers(&expected));
        assert_eq!(ours.annotations, expected.annotations, "{text}");
        read
    }
}

fn numbers(output: &QueryOutput) -> BTreeMap<String, f64> {
    let QueryValue::Vector(samples) = &output.value else { panic!("expected a vector") };
    let number = |value: &Value| match value {
        Value::Float(v) => *v,
        Value::Histogram(_) => panic!("unexpected histogram"),
    };
    samples.iter().map(|s| (s.labels.to_string(), number(&s.value))).collect()
}

fn assert_close(text: &str, ours: &BTreeMap<String, f64>, expected: &BTreeMap<String, f64>) {
    assert!(!expected.is_empty() && ours.keys().eq(expected.keys()), "{text}: {ours:?}");
    for (series, expected) in expected {
        let ours = ours[series];
        assert!((ours - expected).abs() <= 1e-12 * expected.abs(), "{text}: {ours} {expected}");
    }
}

fn names(resolutions: &[Resolution]) -> String {
    let names: Vec<String> = resolutions.iter().rev().map(ToString::to_string).collect();
    names.join(" ")
}

#[tokio::test]
async fn rollups_return_the_same_results_as_raw_samples() {
    let (world, all) = (World::new("rollups-match-raw"), counters());
    let mut days = Vec::new();
    for n in 0..3 {
        days.push(world.add(Resolution::Raw, day(n), &all).await);
    }
    let both = TimeRange::new(T0, T0 + 2 * DAY);
    world.add(Resolution::FiveMinutes, both, &all).await;
    world.add(Resolution::Hour, both, &all).await;
    let end = both.end;
    for (text, resolutions) in QUERIES {
        assert_eq!(names(&world.compare(text, end).await), resolutions, "{text}");
        // Also compare at an unaligned time, and at a time without rollups.
        world.compare(text, end - 17 * MINUTE - 1234).await;
        world.compare(text, end + 3 * HOUR).await;
    }

    // After raw samples have expired, queries over whole windows return the same results. Other
    // queries return approximations.
    let mut before = Vec::new();
    for (text, _) in QUERIES {
        before.push(numbers(&world.run(&Query::instant(text, end)).await.0));
    }
    world.expire(end, &days[..2]).await;
    for ((text, resolutions), before) in QUERIES.into_iter().zip(before) {
        let (after, read) = world.run(&Query::instant(text, end)).await;
        assert!(!read.contains(&Resolution::Raw), "{text}");
        let is_exact = !resolutions.contains("raw");
        assert_eq!(after.infos(text).is_empty(), is_exact, "{text}: {:?}", after.annotations);
        let after = numbers(&after);
        assert_eq!(after.len(), 3, "{text}");
        if is_exact {
            assert_close(text, &after, &before);
        }
    }
    // A request for raw samples returns the kept samples within the range.
    let range = TimeRange::new(end - 10 * MINUTE - 1, end + 2 * MINUTE);
    let sorted = world.session().sorted(&[vec![named("m_total")]], (range, None), None).await;
    let batches: Vec<_> = sorted.expect("series").1.collect().await;
    assert_eq!(batches.len(), 3);
    for batch in batches {
        let times = &batch.decode().expect("valid").series[0].floats.times;
        let (kept, raw) = times.split_at(times.partition_point(|t| *t <= end));
        assert!((2..=11).contains(&kept.len()) && kept[0] > range.start, "{times:?}");
        assert_eq!(raw, [end + MINUTE, end + 2 * MINUTE]);
    }
}

#[tokio::test]
async fn series_exist_at_the_same_steps_after_raw_samples_expire() {
    // Two pods take turns, with several changes in some hours. The second writes no stale markers.
    let pod = |i: i64| {
        let mut floats = FloatSamples::default();
        for start in (T0 + (3 + 19 * i) * MINUTE..T0 + 6 * HOUR).step_by(38 * MINUTE as usize) {
            (0..38).for_each(|n| floats.push(start + n * 30_000, n as f64, 0));
            if i == 0 {
                floats.push(start + 19 * MINUTE, stale_nan(), 0);
            }
        }
        let labels = Labels::from_pairs([("__name__", "m_total"), ("i", &i.to_string())]);
        Series { labels: labels.expect("valid labels"), floats, ..Series::default() }
    };
    let all = [pod(0), pod(1)];
    for resolution in [Resolution::FiveMinutes, Resolution::Hour] {
        let world = World::new(&format!("lifetimes-{resolution}"));
        let raw = world.add(Resolution::Raw, day(0), &all).await;
        world.add(resolution, day(0), &all).await;
        let results = async || {
            let mut results = Vec::new();
            for text in [
                "timestamp(m_total)",
                "count_over_time(m_total[3m])",
                "absent_over_time(m_total{i=\"1\"}[7m])",
                "0 * max_over_time(m_total[3m])",
                "0 * sum_over_time(m_total[3m])",
                "0 * rate(m_total[3m])",
            ] {
                let query = Query::range(text, T0 + 1234, T0 + 7 * HOUR, 70_000);
                let QueryValue::Matrix(series) = world.run(&query).await.0.value else {
                    panic!("expected a matrix");
                };
                assert!(!series.is_empty(), "{text}");
                results.push((text, series));
            }
            results
        };
        let before = results().await;
        world.expire(day(0).end, &[raw]).await;
        for (after, before) in results().await.into_iter().zip(before) {
            assert_eq!(after, before, "{resolution}");
        }
    }
}

#[tokio::test]
async fn only_series_with_late_samples_are_read_raw() {
    let (world, all) = (World::new("late-samples"), counters());
    world.add(Resolution::Raw, day(0), &all).await;
    world.add(Resolution::Hour, day(0), &all).await;
    let late = |i: usize, time: i64| {
        let mut floats = FloatSamples::default();
        floats.push(time, 1e6, 0);
        vec![Series { labels: all[i].labels.clone(), floats, ..Series::default() }]
    };
    // Add one late sample in a block, and one that has not shipped.
    let hour = |n: i64| T0 + n * HOUR;
    world.add(Resolution::Raw, TimeRange::new(hour(10), hour(12)), &late(1, hour(11) + 1)).await;
    *world.data.head.lock() = late(2, hour(20) + 7);
    for (text, _) in QUERIES {
        world.compare(text, hour(24)).await;
        world.compare(text, hour(12)).await;
    }
    let mut expected = [1, 2].map(|i: usize| all[i].labels.hash64()).to_vec();
    expected.sort_unstable();
    let requested = world.data.hashes.lock();
    assert!(requested.contains(&expected), "{requested:?}");
    assert!(requested.iter().flatten().all(|hash| expected.contains(hash)));
}

#[tokio::test]
async fn missing_block_error_names_the_block() {
    let (world, all) = (World::new("lost-block"), counters());
    let block = world.add(Resolution::Raw, day(0), &all).await;
    world.lose(&block, "samples.parquet").await;
    let (engine, session) = (Engine::new(EngineOptions::default()), world.session());
    let query = Query::instant("m_total", T0 + DAY);
    let output = engine.run(&query, session.source(), session.budget(), Cancel::default()).await;
    let error = output.expect_err("a file of the block is missing");
    assert_eq!(error.kind, ErrorKind::Corrupt, "{error}");
    assert!(error.message.contains(&block.id.to_string()), "{error}");
}

#[tokio::test]
async fn bucket_outage_during_a_retry_is_not_reported_as_corruption() {
    let store = FaultyStore::new(Arc::new(InMemory::new()));
    let config = BucketConfig { max_retries: 0, ..BucketConfig::default() };
    let bucket = Bucket::from_store(Arc::new(store.clone()), &config, Default::default());
    let session = World::with_bucket(bucket).session();
    store.outage(true);
    let collected = Error::new(ErrorKind::NotFound, "the block was garbage collected");
    let Err(error) = BlockRetry::default().repin(&session, 0, collected).await else {
        panic!("the catalog was read during the outage")
    };
    assert!(error.kind.is_retryable(), "{error:?}");
}

#[tokio::test]
async fn missing_raw_block_of_late_series_is_reported_as_corruption() {
    let (world, all) = (World::new("lost-replaced-block"), counters());
    let block = world.add(Resolution::Raw, day(0), &all).await;
    world.add(Resolution::Hour, day(0), &all).await;
    world.lose(&block, "samples.parquet").await;
    let query = Query::instant("sum_over_time(m_total[6h])", T0 + DAY);
    assert_eq!(world.run(&query).await.1, [Resolution::Hour]);

    let mut late = Series { labels: all[0].labels.clone(), ..Series::default() };
    late.floats.push(T0 + 20 * HOUR + 7, 1e6, 0);
    *world.data.head.lock() = vec![late];
    let (engine, session) = (Engine::new(EngineOptions::default()), world.session());
    let output = engine.run(&query, session.source(), session.budget(), Cancel::default()).await;
    let error = output.expect_err("the late sample requires the raw block");
    assert_eq!(error.kind, ErrorKind::Corrupt, "{error}");
    assert!(error.message.contains(&block.id.to_string()), "{error}");
}

#[tokio::test]
async fn count_group_order_is_independent_of_arrival_order() {
    let world = World::new("counted");
    let one = |(i, job): (&str, &str)| {
        let mut floats = FloatSamples::default();
        floats.push(T0, 1.0, 0);
        let labels = Labels::from_pairs([("__name__", "m"), ("i", i), ("job", job)]);
        Series { labels: labels.expect("valid labels"), floats, ..Series::default() }
    };
    let mut all = [("1", "b"), ("2", "c"), ("3", "a"), ("4", "c"), ("5", "b")].map(one);
    for _ in 0..all.len() {
        all.rotate_left(1);
        *world.data.head.lock() = all.to_vec();
        for (text, label, expected) in [
            ("count by (job) (m)", "job", "bca"),
            ("group without (i) (m)", "job", "bca"),
            // Another plan node uses the same series.
            ("count(m) < 0 or m", "i", "12345"),
        ] {
            let value = world.run(&Query::instant(text, T0)).await.0.value;
            let QueryValue::Vector(samples) = value else { panic!("expected a vector") };
            let found: String = samples.iter().map(|sample| sample.labels.get(label)).collect();
            assert_eq!(found, expected, "{text}");
        }
    }
}
