//! Test helpers: an in-memory series source, a limited memory budget and functions to run queries.

use std::sync::Arc;

use futures::StreamExt;
use futures::executor::block_on;
use futures::future::{BoxFuture, FutureExt};
use futures::stream::BoxStream;
use varve_model::{Error, Series};
use varve_promql::engine::{Cancel, Engine, EngineOptions, Query};
use varve_promql::parse::{Options, SequenceValue, parse_series_desc};
use varve_promql::source::{
    Estimate, MemoryBudget, OverBudget, Reservation, SelectRequest, Selection, SeriesBatch,
    SeriesSource,
};
use varve_promql::value::QueryOutput;
use varve_runtime::memory::{Lease, MemoryPool};

/// A memory budget with a fixed limit.
pub(crate) struct Budget(Lease);

impl Budget {
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self(MemoryPool::new(u64::MAX).child("query", "test", limit as u64).lease()))
    }

    pub(crate) fn used(&self) -> usize {
        self.0.bytes() as usize
    }
}

impl MemoryBudget for Budget {
    fn reserve(&self, bytes: usize) -> Result<(), OverBudget> {
        self.0.reserve(bytes)
    }

    fn release(&self, bytes: usize) {
        // A lease would hide this bug.
        assert!(bytes <= self.used(), "released more memory than was reserved");
        self.0.release(bytes);
    }
}

/// An in-memory source that returns its series in batches of size `batch`.
pub(crate) struct MemorySource {
    pub(crate) series: Vec<Series>,
    pub(crate) batch: usize,
    pub(crate) budget: Arc<Budget>,
    /// If set, the error to return instead of series.
    pub(crate) error: Option<Error>,
}

impl SeriesSource for MemorySource {
    fn select(&self, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        let budget = Arc::clone(&request.budget);
        if let Some(error) = &self.error {
            return futures::stream::iter([Err(error.clone())]).boxed();
        }
        let matching = |s: &&Series| {
            request.selection.matchers.iter().all(|m| m.matches(s.labels.get(m.name())))
        };
        let selected: Vec<Series> = self.series.iter().filter(matching).cloned().collect();
        let batches: Vec<_> = selected.chunks(self.batch.max(1)).map(<[Series]>::to_vec).collect();
        let charged = move |series: Vec<Series>| {
            let bytes = series.iter().map(Series::memory).sum();
            let reserved = Reservation::new(&budget, bytes)?;
            Ok(SeriesBatch::new(series, reserved))
        };
        futures::stream::iter(batches).map(charged).boxed()
    }

    fn count(&self, selection: Selection) -> BoxFuture<'static, Result<u64, Error>> {
        let estimate = self.estimate(selection);
        estimate.map(|estimate| estimate.map(|e| e.series)).boxed()
    }

    fn estimate(&self, selection: Selection) -> BoxFuture<'static, Result<Estimate, Error>> {
        if let Some(error) = &self.error {
            return std::future::ready(Err(error.clone())).boxed();
        }
        let mut estimate = Estimate { requests: 1, ..Estimate::default() };
        let Selection { matchers, range, .. } = selection;
        let is_match = |s: &&Series| matchers.iter().all(|m| m.matches(s.labels.get(m.name())));
        for s in self.series.iter().filter(is_match) {
            let times = s.floats.times.iter().chain(&s.histograms.times);
            let samples = times.filter(|t| range.contains(**t)).count() as u64;
            estimate.series += u64::from(samples > 0);
            estimate.samples += samples;
            estimate.bytes += 16 * samples;
        }
        std::future::ready(Ok(estimate)).boxed()
    }
}

/// Builds series from descriptions, with one sample per minute starting at time zero.
pub(crate) fn series(descriptions: &[&str]) -> Vec<Series> {
    let one = |text: &&str| {
        let (labels, values) = parse_series_desc(text).expect("valid series description");
        let mut s = Series { labels, ..Series::default() };
        for (i, v) in values.into_iter().enumerate() {
            let time = i as i64 * 60_000;
            match v {
                SequenceValue::Omitted => {}
                SequenceValue::Float(v) => s.floats.push(time, v, 0),
                SequenceValue::Histogram { histogram, .. } => {
                    s.histograms.push(time, Arc::from(histogram), 0);
                }
            }
        }
        s
    };
    descriptions.iter().map(one).collect()
}

/// Returns an engine with all language features enabled.
pub(crate) fn engine(delayed_name_removal: bool) -> Engine {
    Engine::new(EngineOptions {
        threads: 3,
        delayed_name_removal,
        parse: Options::all(),
        ..EngineOptions::default()
    })
}

/// Runs a query and asserts that all of its memory is released.
pub(crate) fn run_query(
    engine: &Engine,
    memory: MemorySource,
    query: &Query,
    cancel: Cancel,
) -> Result<QueryOutput, Error> {
    let budget = Arc::clone(&memory.budget);
    let shared: Arc<dyn MemoryBudget> = Arc::clone(&budget) as _;
    let result = block_on(engine.run(query, Arc::new(memory), shared, cancel));
    assert_eq!(budget.used(), 0, "memory is still reserved after {}", query.text);
    result
}

/// Runs a query without a memory limit.
pub(crate) fn run_unlimited(
    engine: &Engine,
    series: Vec<Series>,
    query: &Query,
) -> Result<QueryOutput, Error> {
    let budget = Budget::new(usize::MAX);
    let memory = MemorySource { series, batch: 2, budget, error: None };
    run_query(engine, memory, query, Cancel::default())
}
