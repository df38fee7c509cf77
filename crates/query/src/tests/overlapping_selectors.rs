//! Tests that overlapping selectors see the same samples, and otherwise only their own data.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use varve_model::rollup::Resolution;
use varve_model::{Labels, Series, TimeRange};
use varve_promql::engine::{Cancel, Engine, EngineOptions, Query};
use varve_promql::value::{QueryOutput, QueryValue, Value};

use super::world::World;
use super::{DAY, HOUR, MINUTE, QUERIES, T0, assert_close, counters, day, numbers};
use crate::{ShardService, ShardingConfig};

/// The time of the queries over the head.
const NOW: i64 = T0 + HOUR;

/// Matchers, each with the condition on the numbers in the labels `a` and `b`.
type Matchers = (&'static str, fn(usize, usize) -> bool);

const MATCHERS: &[Matchers] = &[
    ("__name__='x'", |_, _| true),
    ("__name__='x', a='1'", |a, _| a == 1),
    ("__name__='x', a!='1'", |a, _| a != 1),
    ("__name__='x', a=~'0|1'", |a, _| a < 2),
    ("__name__='x', b=~'.*[02468]'", |_, b| b % 2 == 0),
    ("a='2', missing=''", |a, _| a == 2),
];

/// Expressions that return the newest value of each series that the matchers `M` select.
const SELECTORS: &[&str] = &[
    "{M}",
    "{M} offset -1m",
    "last_over_time({M}[5m])",
    "max_over_time({M}[2h])",
    "last_over_time({M}[30m] offset -20m)",
    "max_over_time({M}[3m:1m])",
];

/// Operators that keep the values and the labels `a` and `b` of their input `X`.
const OPERATORS: &[&str] = &[
    "X",
    "sum by (a, b) (X)",
    "sum by (a, b) (X)",
    "max by (a, b) (abs(X))",
    "quantile by (a, b) (0.5, X)",
    "avg by (a, b) (X and on () vector(1))",
    "sum by (a, b) (X and on (a, b) x)",
];

/// Returns the union of `operands`, whose series have the label `n` with the index of their operand.
fn union(operands: &[String]) -> String {
    let operands = operands.iter().enumerate();
    let labeled = operands.map(|(n, text)| format!("label_replace({text}, 'n', '{n}', '', '')"));
    labeled.collect::<Vec<_>>().join(" or ")
}

/// Returns a world in which every read of the head finds a new series, and a new value in all
/// series. Also returns the number of these reads.
fn changing_world(name: &str) -> (World, Arc<AtomicUsize>) {
    let (world, reads) = (World::new(name), Arc::new(AtomicUsize::new(0)));
    let counter = Arc::clone(&reads);
    *world.data.write.lock() = Some(Box::new(move |head| {
        let read = counter.fetch_add(1, Ordering::Relaxed);
        for i in head.len()..12 + read {
            let (a, b) = ((i % 3).to_string(), (i / 3).to_string());
            let labels = Labels::from_pairs([("__name__", "x"), ("a", &a), ("b", &b)]).unwrap();
            head.push(Series { labels, ..Series::default() });
        }
        let time = NOW - MINUTE + read as i64;
        head.iter_mut().for_each(|series| series.floats.push(time, read as f64, 0));
    }));
    (world, reads)
}

/// Runs an instant query with the given number of shards, or with probes if it is 0. Also returns the
/// number of evaluated shards.
async fn run(world: &World, engine: &Engine, text: &str, shards: usize) -> (QueryOutput, u64) {
    let config = ShardingConfig { forced_shards: shards, ..ShardingConfig::default() };
    let service = Arc::new(ShardService::new(config, world.reader.clone(), engine.clone(), 2));
    let (session, query) = (world.session(), Query::instant(text, NOW));
    let source = session.source_for(Vec::new());
    let sharder = service.sharder(&source, Duration::from_secs(600)).unwrap();
    let output = engine.run_sharded(&query, source, sharder, session.budget(), Cancel::default());
    (output.await.unwrap_or_else(|e| panic!("{text}: {e}")), session.coverage().shards)
}

#[tokio::test]
async fn overlapping_selectors_see_the_same_samples_while_the_head_changes() {
    let operand = (select(MATCHERS), select(SELECTORS), select(OPERATORS));
    let cases = (proptest::collection::vec(operand, 2..5), select(&[0, 2, 4][..]));
    let (mut runner, engine) = (TestRunner::deterministic(), Engine::new(EngineOptions::default()));
    let ((world, reads), mut sharded) = (changing_world("changing-head"), 0);
    for _ in 0..200 {
        let (operands, shards) = cases.new_tree(&mut runner).unwrap().current();
        let text = |((matchers, _), selector, operator): &(Matchers, &str, &str)| {
            operator.replace('X', &selector.replace('M', matchers))
        };
        let text = union(&operands.iter().map(text).collect::<Vec<_>>());
        world.data.head.lock().clear();
        reads.store(0, Ordering::Relaxed);
        let (output, shards) = run(&world, &engine, &text, shards).await;
        sharded += usize::from(shards > 0);

        let QueryValue::Vector(samples) = output.value else { panic!("{text}") };
        let mut by_series: BTreeMap<_, BTreeMap<usize, Value>> = BTreeMap::new();
        (0..12).for_each(|i| _ = by_series.insert((i % 3, i / 3), BTreeMap::new()));
        for sample in samples {
            let number = |name| sample.labels.get(name).parse::<usize>().unwrap();
            let values = by_series.entry((number("a"), number("b"))).or_default();
            values.insert(number("n"), sample.value.clone());
        }
        for ((a, b), values) in by_series {
            let expected = (0..operands.len()).filter(|n| (operands[*n].0.1)(a, b));
            let is_constant = values.values().all(|value| Some(value) == values.values().next());
            let is_complete = values.keys().copied().eq(expected);
            assert!(is_constant && is_complete, "{text}: a={a} b={b} has {values:?}");
        }
    }
    assert!(sharded > 30, "only {sharded} queries were sharded");
}

#[tokio::test]
async fn selector_that_another_one_contains_is_not_fetched() {
    let ((world, reads), engine) =
        (changing_world("fetches"), Engine::new(EngineOptions::default()));
    for (text, shards, fetches) in [
        ("sum(rate(x{a='1'}[5m])) / sum(rate(x[5m]))", 0, 1),
        ("sum(rate(x{a='1'}[5m])) / sum(rate(x[5m]))", 4, 4),
        ("sum(rate(x[5m])) / sum(rate(x[1h])) - count(x offset 1m)", 4, 4),
        ("x{a='1'} / scalar(sum(x))", 4, 4),
        ("sum(x{a='1'}) / sum(x{b='1'})", 0, 2),
    ] {
        let before = reads.load(Ordering::Relaxed);
        assert_eq!(run(&world, &engine, text, shards).await.1, shards as u64, "{text}");
        assert_eq!(reads.load(Ordering::Relaxed) - before, fetches, "{text}");
    }
}

#[tokio::test]
async fn selectors_with_different_rollups_keep_their_results_in_one_read() {
    let (world, all) = (World::new("overlapping-rollups"), counters());
    let (first, end) = (world.add(Resolution::Raw, day(0), &all).await, T0 + DAY);
    world.add(Resolution::Raw, day(1), &all).await;
    world.add(Resolution::FiveMinutes, day(0), &all).await;
    world.add(Resolution::Hour, TimeRange::new(T0, end), &all).await;
    let matchers = select(&["m_total", "m_total{i='1'}", "m_total{i!='2'}"][..]);
    let operands = proptest::collection::vec((select(&QUERIES[..]), matchers), 3);
    let cases = (operands, select(&[0, -17 * MINUTE, 2 * HOUR][..]));
    let mut runner = TestRunner::deterministic();
    for case in 0..40 {
        if case == 25 {
            world.expire(end, std::slice::from_ref(&first)).await;
        }
        let (operands, offset) = cases.new_tree(&mut runner).unwrap().current();
        let texts = operands.iter().map(|((text, _), selector)| text.replace("m_total", selector));
        let (texts, mut expected) = (texts.collect::<Vec<_>>(), BTreeMap::new());
        for n in 0..texts.len() {
            let mut alone = vec!["absent(vector(1))".to_owned(); texts.len()];
            alone[n].clone_from(&texts[n]);
            expected
                .extend(numbers(&world.run(&Query::instant(union(&alone), end + offset)).await.0));
        }
        let text = union(&texts);
        assert_close(
            &text,
            &numbers(&world.run(&Query::instant(&text, end + offset)).await.0),
            &expected,
        );
    }
}
