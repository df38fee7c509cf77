//! An in-memory fake of a set of queriers, which divides every query into a fixed number of
//! shards.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use futures::executor::block_on;
use futures::future::{BoxFuture, FutureExt, ready};
use futures::stream::{self, BoxStream, StreamExt};
use varve_model::{Column, Error, HashRange, Series, TimeRange};
use varve_promql::engine::{Cancel, Engine, Query};
use varve_promql::source::{
    Estimate, MemoryBudget, OverBudget, Reservation, SelectRequest, Selection, SeriesBatch,
    SeriesSource, ShardOutput, ShardPlan, ShardTask, Sharder,
};
use varve_promql::value::QueryOutput;

use crate::store::Budget;

/// The series of one hash range. Like real storage, it holds a whole select in memory.
struct Store {
    series: Arc<Vec<Series>>,
    range: HashRange,
    /// The metric names of all series returned so far.
    selected: Mutex<Vec<String>>,
}

impl Store {
    fn new(series: &Arc<Vec<Series>>, range: HashRange) -> Arc<Self> {
        Arc::new(Self { series: Arc::clone(series), range, selected: Mutex::default() })
    }

    fn read(&self, Selection { matchers, range, .. }: &Selection) -> Vec<Series> {
        let is_match = |s: &&Series| {
            self.range.contains(s.labels.hash64())
                && matchers.iter().all(|m| m.matches(s.labels.get(m.name())))
        };
        let in_range = |s: &Series| Series {
            labels: s.labels.clone(),
            floats: s.floats.clone().filter_times(|time| range.contains(time)),
            histograms: s.histograms.clone().filter_times(|time| range.contains(time)),
        };
        self.series.iter().filter(is_match).map(in_range).filter(|s| !s.is_empty()).collect()
    }
}

impl SeriesSource for Store {
    fn select(&self, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        let series = self.read(&request.selection);
        let names = series.iter().map(|s| s.labels.metric_name().to_owned());
        self.selected.lock().expect("not poisoned").extend(names);
        let batch = |series: &[Series]| {
            let bytes = series.iter().map(|s| s.labels.memory() + 16 * s.len()).sum();
            Ok(SeriesBatch::new(series.to_vec(), Reservation::new(&request.budget, bytes)?))
        };
        stream::iter(series.chunks(3).map(batch).collect::<Vec<_>>()).boxed()
    }

    fn count(&self, selection: Selection) -> BoxFuture<'static, Result<u64, Error>> {
        ready(Ok(self.read(&selection).len() as u64)).boxed()
    }

    fn estimate(&self, _: Selection) -> BoxFuture<'static, Result<Estimate, Error>> {
        ready(Ok(Estimate::default())).boxed()
    }
}

/// A budget that records its highest usage.
struct PeakBudget {
    budget: Arc<Budget>,
    peak: AtomicUsize,
}

impl MemoryBudget for PeakBudget {
    fn reserve(&self, bytes: usize) -> Result<(), OverBudget> {
        self.budget.reserve(bytes)?;
        self.peak.fetch_max(self.budget.used(), Ordering::SeqCst);
        Ok(())
    }

    fn release(&self, bytes: usize) {
        self.budget.release(bytes);
    }
}

/// The stored series and the way in which queries over them are sharded.
#[derive(Clone)]
pub(super) struct Fleet {
    pub(super) coordinator: Engine,
    pub(super) executor: Engine,
    series: Arc<Vec<Series>>,
    /// The number of shards, or 0 to treat every query as small.
    pub(super) shards: usize,
    pub(super) split_interval_ms: i64,
    /// The time range that is split by week.
    pub(super) rolled_up: Option<TimeRange>,
    /// The memory limit that the coordinator and its shards share.
    pub(super) memory_limit: usize,
    tasks: Arc<Mutex<Vec<ShardTask>>>,
}

/// The result of a query, and the way in which it was evaluated.
pub(super) struct Run {
    pub(super) result: Result<QueryOutput, Error>,
    /// The hash range of each shard.
    pub(super) tasks: Vec<HashRange>,
    /// The time ranges that the shards select.
    pub(super) selected: Vec<TimeRange>,
    /// The metric names that the coordinator read itself, sorted and without duplicates.
    pub(super) read_by_coordinator: Vec<String>,
    pub(super) peak_memory: usize,
}

impl Fleet {
    /// Creates a fleet that neither shards nor splits queries.
    pub(super) fn new(engine: &Engine, mut series: Vec<Series>) -> Self {
        series.sort_by(|a, b| a.labels.cmp(&b.labels));
        Self {
            coordinator: engine.clone(),
            executor: engine.clone(),
            series: Arc::new(series),
            shards: 0,
            split_interval_ms: i64::MAX,
            rolled_up: None,
            memory_limit: usize::MAX,
            tasks: Arc::default(),
        }
    }

    pub(super) fn with_shards(&self, shards: usize) -> Self {
        Self { shards, ..self.clone() }
    }

    pub(super) fn with_split_interval(mut self, split_interval_ms: i64) -> Self {
        self.split_interval_ms = split_interval_ms;
        self
    }

    /// Runs the parts of one query together, and asserts that all of their memory is released.
    pub(super) fn run_together(&self, parts: &[Query]) -> Result<Vec<QueryOutput>, Error> {
        let source: Arc<dyn SeriesSource> = Store::new(&self.series, HashRange::ALL);
        let (sharder, budget) = (Arc::new(self.clone()) as _, Budget::new(self.memory_limit));
        let (source, cancel) = ((source, Some(sharder)), Cancel::default());
        let result = block_on(self.coordinator.run_together(parts, source, budget.clone(), cancel));
        assert_eq!(budget.used(), 0, "memory is still reserved after {}", parts[0].text);
        result
    }

    /// Runs a query and asserts that all of its memory is released.
    pub(super) fn run(&self, query: &Query) -> Run {
        let source = Store::new(&self.series, HashRange::ALL);
        let budget =
            Arc::new(PeakBudget { budget: Budget::new(self.memory_limit), peak: 0.into() });
        let result = block_on(self.coordinator.run_sharded(
            query,
            Arc::clone(&source) as _,
            Arc::new(self.clone()),
            Arc::clone(&budget) as _,
            Cancel::default(),
        ));
        assert_eq!(budget.budget.used(), 0, "memory is still reserved after {}", query.text);
        let mut read_by_coordinator = source.selected.lock().expect("not poisoned").clone();
        read_by_coordinator.sort();
        read_by_coordinator.dedup();
        let tasks = std::mem::take(&mut *self.tasks.lock().expect("not poisoned"));
        let selected = tasks.iter().flat_map(|task| &task.selections).map(|s| s.range).collect();
        let tasks = tasks.iter().map(|task| task.range).collect();
        Run {
            result,
            tasks,
            selected,
            read_by_coordinator,
            peak_memory: budget.peak.load(Ordering::SeqCst),
        }
    }
}

impl Sharder for Fleet {
    fn plan(&self, _: Vec<SelectRequest>) -> BoxFuture<'static, Result<Option<ShardPlan>, Error>> {
        let plan = ShardPlan { shards: self.shards, concurrency: 2, rolled_up: self.rolled_up };
        ready(Ok((self.shards > 0).then_some(plan))).boxed()
    }

    fn evaluate(
        &self,
        task: ShardTask,
        budget: Arc<dyn MemoryBudget>,
    ) -> BoxFuture<'static, Result<ShardOutput, Error>> {
        self.tasks.lock().expect("not poisoned").push(task.clone());
        let (engine, source) = (self.executor.clone(), Store::new(&self.series, task.range));
        async move { engine.run_shard(task.request, source, budget, Cancel::default()).await }
            .boxed()
    }

    fn split_interval_ms(&self) -> i64 {
        self.split_interval_ms
    }
}
