//! Tests that overlapping selectors see the same samples, and otherwise only their own data.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use varve_model::rollup::Resolution;
use varve_model::{Error, Labels, Series, TimeRange};
use varve_promql::engine::{Cancel, Engine, EngineOptions, Query};
use varve_promql::source::{
    Delegate, Estimate, Member, PartOutputs, SelectRequest, Selection, SeriesBatch, SeriesSource,
    Sharder, SourceLabel,
};
use varve_promql::value::{QueryOutput, QueryValue, Value};
use varve_runtime::config::HumanDuration;

use super::world::World;
use super::{DAY, HOUR, MINUTE, QUERIES, T0, assert_close, counters, day, numbers};
use crate::{Session, ShardService, ShardingConfig};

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

/// The local tenant of a query, which evaluates all of its parts together.
#[derive(Clone)]
struct Tenant {
    engine: Engine,
    session: Arc<Session>,
    source: (Arc<dyn SeriesSource>, Option<Arc<dyn Sharder>>),
}

impl Tenant {
    /// Opens a session with the given number of shards, or with probes if it is 0.
    fn new(world: &World, engine: &Engine, forced_shards: usize) -> Self {
        let split_interval = HumanDuration::from_secs(600);
        let config = ShardingConfig { forced_shards, split_interval, ..ShardingConfig::default() };
        let service = Arc::new(ShardService::new(config, world.reader.clone(), engine.clone(), 2));
        let session = world.session();
        let source = session.source_for(Vec::new());
        let sharder = service.sharder(&source, Duration::from_secs(600));
        Self { engine: engine.clone(), session, source: (source, sharder) }
    }

    async fn run(self, queries: Vec<Query>) -> Vec<QueryOutput> {
        let Self { engine, session, source } = self;
        let outputs = engine.run_together(&queries, source, session.budget(), Cancel::default());
        outputs.await.unwrap_or_else(|e| panic!("{}: {e}", queries[0].text))
    }

    /// Runs a query that is divided between this tenant and a tenant without series.
    async fn run_divided(self, query: &Query) -> QueryOutput {
        let member = |value, delegate: Arc<dyn Delegate>| Member {
            labels: vec![SourceLabel::new("tenant", value)],
            delegate,
            guests: None,
        };
        let members = vec![member("1", Arc::new(self.clone())), member("2", Arc::new(NoSeries))];
        let source = (Arc::new(Divided(members)) as _, None);
        Self { source, ..self }.run(vec![query.clone()]).await.remove(0)
    }
}

impl Delegate for Tenant {
    fn evaluate(&self, parts: Vec<Query>) -> PartOutputs {
        stream::once(self.clone().run(parts)).flat_map(stream::iter).map(Ok).boxed()
    }
}

struct NoSeries;

impl Delegate for NoSeries {
    fn evaluate(&self, _: Vec<Query>) -> PartOutputs {
        stream::repeat(Ok(QueryOutput::default())).boxed()
    }
}

/// A source whose members evaluate all selectors.
struct Divided(Vec<Member>);

impl SeriesSource for Divided {
    fn members(&self) -> &[Member] {
        &self.0
    }

    fn select(&self, _: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        unreachable!()
    }

    fn count(&self, _: Selection) -> BoxFuture<'static, Result<u64, Error>> {
        unreachable!()
    }

    fn estimate(&self, _: Selection) -> BoxFuture<'static, Result<Estimate, Error>> {
        unreachable!()
    }
}

/// Returns the samples that a result has at [`NOW`].
fn newest(value: QueryValue) -> Vec<(Labels, Value)> {
    let last = |Series { labels, floats, .. }| {
        let at = floats.times.iter().position(|time| *time == NOW)?;
        Some((labels, Value::Float(floats.values[at])))
    };
    match value {
        QueryValue::Vector(all) => all.into_iter().map(|one| (one.labels, one.value)).collect(),
        QueryValue::Matrix(all) => all.into_iter().filter_map(last).collect(),
        other => panic!("{other:?} has no series"),
    }
}

#[tokio::test]
async fn overlapping_selectors_see_the_same_samples_while_the_head_changes() {
    check_generated_queries("changing-head", OPERATORS, |text, _| Query::instant(text, NOW), false)
        .await;
}

#[tokio::test]
async fn overlapping_parts_see_the_same_samples_while_the_head_changes() {
    const FURTHER_OPERATORS: &[&str] = &[
        "min by (a, b) (X)",
        "max by (a, b) (X)",
        "avg by (a, b) (X)",
        // The part has other steps than the query.
        "last_over_time(sum by (a, b) (X)[2m:30s])",
    ];
    let query = |text, case| match case % 2 {
        0 => Query::instant(text, NOW),
        _ => Query::range(text, NOW - 25 * MINUTE, NOW, 5 * MINUTE),
    };
    let operators = [OPERATORS, FURTHER_OPERATORS].concat();
    check_generated_queries("changing-parts", &operators, query, true).await;
}

/// Asserts that all operands of generated queries have the same series and values.
async fn check_generated_queries(
    name: &str,
    operators: &[&'static str],
    query: fn(String, usize) -> Query,
    is_divided: bool,
) {
    let operand = (select(MATCHERS), select(SELECTORS), select(operators.to_vec()));
    let cases = (proptest::collection::vec(operand, 2..5), select(&[0, 2, 4][..]));
    let (mut runner, engine) = (TestRunner::deterministic(), Engine::new(EngineOptions::default()));
    let ((world, reads), mut sharded) = (changing_world(name), 0);
    for case in 0..200 {
        let (operands, shards) = cases.new_tree(&mut runner).unwrap().current();
        let text = |((matchers, _), selector, operator): &(Matchers, &str, &str)| {
            operator.replace('X', &selector.replace('M', matchers))
        };
        let text = union(&operands.iter().map(text).collect::<Vec<_>>());
        world.data.head.lock().clear();
        reads.store(0, Ordering::Relaxed);
        let (tenant, query) = (Tenant::new(&world, &engine, shards), query(text.clone(), case));
        let output = match is_divided {
            true => tenant.clone().run_divided(&query).await,
            false => tenant.clone().run(vec![query]).await.remove(0),
        };
        sharded += usize::from(tenant.session.coverage().shards > 0);

        let mut by_series: BTreeMap<_, BTreeMap<usize, Value>> = BTreeMap::new();
        (0..12).for_each(|i| _ = by_series.insert((i % 3, i / 3), BTreeMap::new()));
        for (labels, value) in newest(output.value) {
            let number = |name| labels.get(name).parse::<usize>().unwrap();
            let values = by_series.entry((number("a"), number("b"))).or_default();
            values.insert(number("n"), value);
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
        let tenant = Tenant::new(&world, &engine, shards);
        tenant.clone().run(vec![Query::instant(text, NOW)]).await;
        assert_eq!(tenant.session.coverage().shards, shards as u64, "{text}");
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
