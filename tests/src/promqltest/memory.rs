//! A backend that runs the engine over in-memory series. Histograms get the same reset hints as in
//! Prometheus' storage.

use std::sync::Arc;

use futures::executor::block_on;
use futures::future::{BoxFuture, FutureExt, ready};
use futures::stream::{BoxStream, StreamExt};
use varve_model::rollup::Windows;
use varve_model::{Counts, Error, HashRange, Histogram, ResetHint, Series};
use varve_promql::engine::{Cancel, Engine, Query};
use varve_promql::source::{
    DecodedBatch, Estimate, MemoryBudget, OverBudget, Reservation, SelectRequest, Selection,
    SeriesBatch, SeriesSource, ShardOutput, ShardPlan, ShardTask, Sharder,
};

use super::rollup::read_with_rollups;
use super::{Backend, QueryResult};

/// An unlimited memory budget that tracks usage.
#[derive(Default)]
pub struct Unlimited(std::sync::atomic::AtomicI64);

impl Unlimited {
    /// Returns the number of bytes that are currently reserved.
    fn in_use(&self) -> i64 {
        self.0.load(std::sync::atomic::Ordering::SeqCst)
    }
}

impl MemoryBudget for Unlimited {
    fn reserve(&self, bytes: usize) -> Result<(), OverBudget> {
        self.0.fetch_add(bytes as i64, std::sync::atomic::Ordering::SeqCst);
        Ok(())
    }

    fn release(&self, bytes: usize) {
        self.0.fetch_sub(bytes as i64, std::sync::atomic::Ordering::SeqCst);
    }
}

/// A backend that stores series in memory and queries them with the engine.
pub struct Memory {
    engine: Engine,
    store: Store,
    sharding: Option<Sharding>,
}

/// The way in which a backend divides every query.
#[derive(Clone, Copy)]
struct Sharding {
    shards: usize,
    split_interval_ms: i64,
}

/// A sharder that evaluates all shards over the same store.
struct ForcedShards {
    engine: Engine,
    store: Store,
    sharding: Sharding,
}

/// An in-memory series source.
#[derive(Clone, Default)]
struct Store {
    series: Arc<Vec<Series>>,
    /// Whether to return downsampled data (rollups) instead of raw samples where the query permits.
    rolled_up: bool,
    /// The hashes of the series to return.
    range: HashRange,
    budget: Arc<Unlimited>,
}

impl Memory {
    /// Creates an empty backend that serves raw samples.
    pub fn new() -> Self {
        Self { engine: Engine::new(super::options()), store: Store::default(), sharding: None }
    }

    /// Creates an empty backend that divides every query into `shards` shards where possible. Range
    /// queries are split at multiples of `split_interval_ms`.
    pub fn sharded(shards: usize, split_interval_ms: i64) -> Self {
        Self { sharding: Some(Sharding { shards, split_interval_ms }), ..Self::new() }
    }

    /// Creates an empty backend that returns downsampled data (rollups) instead of raw samples
    /// where the query permits.
    pub fn rolled_up() -> Self {
        let store = Store { rolled_up: true, ..Store::default() };
        Self { store, ..Self::new() }
    }
}

impl Default for Memory {
    fn default() -> Self {
        Self::new()
    }
}

impl Backend for Memory {
    fn clear(&mut self) {
        self.store = Store { rolled_up: self.store.rolled_up, ..Store::default() };
    }

    fn load(&mut self, series: Vec<Series>) {
        let all = Arc::make_mut(&mut self.store.series);
        series.into_iter().for_each(|s| append(all, s));
        if self.sharding.is_some() {
            // Shards restore the label order of real storage.
            all.sort_by(|a, b| a.labels.cmp(&b.labels));
        }
    }

    fn evaluate(&mut self, query: &Query) -> Result<QueryResult, String> {
        let (source, budget) = (Arc::new(self.store.clone()), Arc::clone(&self.store.budget));
        let (engine, cancel) = (&self.engine, Cancel::default());
        let result = match self.sharding {
            None => block_on(engine.run(query, source, budget, cancel)),
            Some(sharding) => {
                let store = self.store.clone();
                let sharder = Arc::new(ForcedShards { engine: engine.clone(), store, sharding });
                block_on(engine.run_sharded(query, source, sharder, budget, cancel))
            }
        };
        let result =
            result.map(|output| QueryResult::of(output, &query.text)).map_err(|e| e.to_string());
        assert_eq!(
            self.store.budget.in_use(),
            0,
            "memory is still reserved after query {}",
            query.text
        );
        result
    }
}

impl Sharder for ForcedShards {
    fn plan(&self, _: Vec<SelectRequest>) -> BoxFuture<'static, Result<Option<ShardPlan>, Error>> {
        let plan = ShardPlan { shards: self.sharding.shards, concurrency: 2, rolled_up: None };
        ready(Ok(Some(plan))).boxed()
    }

    fn evaluate(
        &self,
        task: ShardTask,
        budget: Arc<dyn MemoryBudget>,
    ) -> BoxFuture<'static, Result<ShardOutput, Error>> {
        let source = Arc::new(Store { range: task.range, ..self.store.clone() });
        let (engine, cancel) = (self.engine.clone(), Cancel::default());
        async move { engine.run_shard(task.request, source, budget, cancel).await }.boxed()
    }

    fn split_interval_ms(&self) -> i64 {
        self.sharding.split_interval_ms
    }
}

/// Returns the series with the reset hints that Prometheus' storage would assign to its histograms.
pub fn with_stored_hints(series: &[Series]) -> Vec<Series> {
    let mut stored = Vec::new();
    series.iter().for_each(|series| append(&mut stored, series.clone()));
    stored
}

fn append(all: &mut Vec<Series>, new: Series) {
    let at = all.iter().position(|s| s.labels == new.labels).unwrap_or_else(|| {
        all.push(Series { labels: new.labels.clone(), ..Series::default() });
        all.len() - 1
    });
    let series = &mut all[at];
    let newest = series.floats.times.last().max(series.histograms.times.last()).copied();
    let oldest = new.floats.times.first().into_iter().chain(new.histograms.times.first()).min();
    assert!(
        oldest.is_none_or(|oldest| Some(*oldest) > newest),
        "{}: loaded samples must be newer than the stored samples",
        new.labels
    );
    let Series { floats, histograms, .. } = new;
    for i in 0..histograms.len() {
        let mut h = (*histograms.values[i]).clone();
        let t = histograms.times[i];
        let earlier = |times: &[i64]| times[..times.partition_point(|x| *x < t)].last().copied();
        let last_float = earlier(&floats.times).max(series.floats.times.last().copied());
        let follows_histogram = series.histograms.times.last().copied() > last_float;
        let previous = series.histograms.values.last().filter(|_| follows_histogram);
        h.reset_hint = hint(previous.map(|b| &**b), &h);
        series.histograms.push(t, Arc::new(h), histograms.start(i));
    }
    for i in 0..floats.len() {
        series.floats.push(floats.times[i], floats.values[i], floats.start(i));
    }
}

/// Returns the reset hint that Prometheus' storage would assign to `current`.
///
/// The hint is `NotCounterReset` only if Prometheus would append `current` to the same chunk as
/// `previous`.
fn hint(previous: Option<&Histogram>, current: &Histogram) -> ResetHint {
    match (previous, current.reset_hint) {
        (_, ResetHint::Gauge) => ResetHint::Gauge,
        (_, ResetHint::CounterReset) | (None, _) => ResetHint::Unknown,
        (Some(b), _) if b.reset_hint == ResetHint::Gauge || b.is_stale() => ResetHint::Unknown,
        (Some(b), _) if continues(b, current) => ResetHint::NotCounterReset,
        _ => ResetHint::Unknown,
    }
}

/// Returns whether Prometheus would append `current` to the chunk that contains `previous`.
fn continues(previous: &Histogram, current: &Histogram) -> bool {
    if current.is_stale() {
        return true;
    }
    let layout = previous.schema == current.schema
        && previous.zero_threshold == current.zero_threshold
        && previous.custom_bounds == current.custom_bounds;
    let (old, new) = (buckets(previous), buckets(current));
    let at = |all: &[(bool, i64, f64)], key: (bool, i64)| {
        all.iter().find(|b| (b.0, b.1) == key).map_or(0.0, |b| b.2)
    };
    layout
        && current.count() >= previous.count()
        && current.zero_count() >= previous.zero_count()
        && old.iter().all(|(negative, i, c)| at(&new, (*negative, *i)) >= *c)
}

/// Returns the non-empty buckets as `(is_negative, index, count)`.
pub(crate) fn buckets(h: &Histogram) -> Vec<(bool, i64, f64)> {
    let (positive, negative) = match &h.to_float().counts {
        Counts::Float { positive, negative, .. } => (positive.clone(), negative.clone()),
        Counts::Int { .. } => unreachable!("to_float returns float counts"),
    };
    let mut out = Vec::new();
    for (is_negative, spans, counts) in
        [(false, &h.positive_spans, positive), (true, &h.negative_spans, negative)]
    {
        let mut counts = counts.into_iter();
        let mut index = 0i64;
        for s in spans {
            index += i64::from(s.offset);
            for _ in 0..s.length {
                let c = counts.next().unwrap_or(0.0);
                if c != 0.0 {
                    out.push((is_negative, index, c));
                }
                index += 1;
            }
        }
    }
    out
}

impl SeriesSource for Store {
    fn select(&self, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        let series = Arc::clone(&self.series);
        let budget = Arc::clone(&request.budget);
        let selected: Vec<(Series, Windows)> = series
            .iter()
            .filter(|s| self.range.contains(s.labels.hash64()))
            .filter(|s| {
                request.selection.matchers.iter().all(|m| m.matches(s.labels.get(m.name())))
            })
            .map(|s| match self.rolled_up {
                true => read_with_rollups(s, &request.selection),
                false => (samples_in_range(s, &request), Windows::default()),
            })
            .filter(|(s, _)| !s.is_empty())
            .collect();
        // Use small batches, so that operators must handle several.
        let batches: Vec<_> = selected
            .chunks(3)
            .map(|batch| {
                let bytes = batch.iter().map(|(s, _)| s.memory()).sum();
                let reserved = Reservation::new(&budget, bytes).expect("the budget is unlimited");
                let (series, windows) = batch.iter().cloned().unzip();
                Ok(SeriesBatch::lazy(move || Ok(DecodedBatch { series, windows, reserved })))
            })
            .collect();
        futures::stream::iter(batches).boxed()
    }

    fn count(&self, _: Selection) -> BoxFuture<'static, Result<u64, Error>> {
        unreachable!("test scripts do not count series")
    }

    fn estimate(&self, _: Selection) -> BoxFuture<'static, Result<Estimate, Error>> {
        unreachable!("test scripts do not explain queries")
    }
}

/// Returns the samples of `s` that are in the requested range. Omitting all other samples makes
/// tests fail if the engine requests too short a range.
fn samples_in_range(s: &Series, request: &SelectRequest) -> Series {
    let mut out = Series { labels: s.labels.clone(), ..Series::default() };
    for i in (0..s.floats.len()).filter(|i| request.selection.range.contains(s.floats.times[*i])) {
        out.floats.push(s.floats.times[i], s.floats.values[i], s.floats.start(i));
    }
    for i in
        (0..s.histograms.len()).filter(|i| request.selection.range.contains(s.histograms.times[*i]))
    {
        let h = Arc::clone(&s.histograms.values[i]);
        out.histograms.push(s.histograms.times[i], h, s.histograms.start(i));
    }
    out
}
