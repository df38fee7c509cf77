//! The query engine, which turns query text into a result.
//!
//! The engine parses, plans and evaluates queries. It owns a pool of worker threads but no data,
//! and it reads the clock only to profile queries run with `analyze`. The caller provides the
//! series source, the memory budget, and a cancellation token that enforces the query timeout.

use std::future::poll_fn;
use std::ops::Range;
use std::pin::pin;
use std::slice;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::Poll;

use bytes::Bytes;
use futures::future::{self, Either};
use futures::task::AtomicWaker;
use serde::{Deserialize, Serialize};
use varve_model::rollup::Resolution;
use varve_model::{Error, ErrorKind, Matcher};

use crate::ast::Expr;
use crate::eval::{Environment, Root, Workers, shard};
use crate::explain::PlanNode;
use crate::parse;
use crate::part::{self, Part, SyntaxTree};
use crate::plan::{Grid, Plan};
use crate::source::{MemoryBudget, Reservation, Selection, SeriesSource, ShardOutput, Sharder};
use crate::value::{QueryOutput, ReadEstimate};

/// Version of the encodings of shards and parts, of the kinds of their errors, and of the plan's
/// node numbering. Increase it when one of them changes.
const PROTOCOL_VERSION: u32 = 8;

/// Returns whether an error is caused by the query and its series, and not by a limit or a failure.
pub fn is_query_error(error: &Error) -> bool {
    matches!(error.kind, ErrorKind::Execution | ErrorKind::RejectedLabel)
}

/// Options for parsing and evaluating queries.
#[derive(Clone, Debug)]
pub struct EngineOptions {
    /// Lookback delta of instant selectors, in milliseconds.
    pub lookback_ms: i64,
    /// Step of subqueries that do not specify one, in milliseconds.
    pub default_subquery_step_ms: i64,
    /// Maximum number of samples that one query may hold in memory at a time. 0 means no limit.
    pub max_samples: u64,
    /// Maximum number of threads that one query may use, including the calling thread. The
    /// additional threads are shared by all queries.
    pub threads: usize,
    /// Whether metric names are dropped at the end of the query rather than immediately
    /// (`promql-delayed-name-removal`).
    pub delayed_name_removal: bool,
    /// Whether start timestamps are used to detect counter resets (`use-start-timestamps`).
    pub start_timestamps: bool,
    /// Whether the `__type__` and `__unit__` labels are taken into account
    /// (`type-and-unit-labels`).
    pub type_and_unit_labels: bool,
    /// Whether selectors for classic histograms also return series that are converted from native
    /// histograms with custom buckets (`promql-native-histograms-as-classic`).
    pub histograms_as_classic: bool,
    /// Whether query statistics are also reported per step (`promql-per-step-stats`).
    pub per_step_stats: bool,
    /// Whether query costs are reported (`query-cost`). If enabled, the statistics also count
    /// samples that were read outside the evaluated ranges.
    pub query_cost: bool,
    /// Parser options, which enable optional language features.
    pub parse: parse::Options,
}

impl Default for EngineOptions {
    fn default() -> Self {
        Self {
            lookback_ms: 5 * 60 * 1000,
            default_subquery_step_ms: 60 * 1000,
            max_samples: 50_000_000,
            threads: 1,
            delayed_name_removal: false,
            start_timestamps: false,
            type_and_unit_labels: false,
            histograms_as_classic: false,
            per_step_stats: false,
            query_cost: false,
            parse: parse::Options::default(),
        }
    }
}

impl EngineOptions {
    /// Returns a string that identifies the version and the options that affect query semantics.
    ///
    /// Two engines with the same fingerprint return the same results, and can exchange shards and
    /// parts. Options that each query can override are not included.
    pub fn language_fingerprint(&self) -> String {
        let Self { parse, default_subquery_step_ms, .. } = self;
        let features =
            (self.delayed_name_removal, self.type_and_unit_labels, self.histograms_as_classic);
        let version = env!("CARGO_PKG_VERSION");
        format!("{version}/{PROTOCOL_VERSION} {parse:?} {default_subquery_step_ms} {features:?}")
    }
}

/// An instant or range query.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Query {
    /// The PromQL expression. All parts of a query share this text.
    #[serde(with = "crate::codec::shared_text")]
    pub text: Arc<str>,
    /// First evaluation time, in milliseconds since the epoch.
    pub start_ms: i64,
    /// Upper bound for the last evaluation time. Equal to `start_ms` for an instant query.
    pub end_ms: i64,
    /// The step in milliseconds, or 0 for an instant query.
    pub step_ms: i64,
    /// Overrides [`EngineOptions::lookback_ms`].
    pub lookback_ms: Option<i64>,
    /// Overrides [`EngineOptions::start_timestamps`].
    pub start_timestamps: Option<bool>,
    /// The coarsest resolution of rollups (downsampled data) that the query may read when finer
    /// data is also available, even if the result is then approximate. `None` allows any resolution
    /// that gives the same result as raw samples.
    pub max_source_resolution: Option<Resolution>,
    /// Limits on the data read.
    pub limits: ReadLimits,
    /// Whether to profile each plan node and return the costs in [`QueryOutput::plan`].
    pub analyze: bool,
    /// The subexpression to evaluate instead of the whole query, if any.
    pub part: Option<Part>,
    /// Whether the statistics of a query that is split by day must count each series once, which
    /// requires an additional read. Otherwise, a series may be counted once for each day.
    pub exact_series_count: bool,
    /// Whether the statistics must be exact for each step, so that no cached result may be used.
    pub exact_stats: bool,
}

/// The properties of a range query whose steps can be evaluated separately.
pub struct Splittable {
    /// The reads of the query; see [`Engine::selections`].
    pub selections: Vec<Selection>,
    /// The sum of the steps of all subqueries, in milliseconds. Their alignment can shift the reads
    /// of a step by this amount.
    pub subquery_steps_ms: i64,
    /// Whether all corrections of classic histograms come from one call with the steps of the
    /// query. Only then can their [counts](crate::annotations::Monotonicity) be joined.
    pub has_one_quantile_call: bool,
}

/// Limits on the series and samples that a query may read. Both are counted in the same way as in
/// `QueryStats`. 0 means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadLimits {
    /// Maximum number of series, summed over all selectors.
    pub series: u64,
    /// Maximum number of samples. A histogram counts as several samples, depending on its size.
    pub samples: u64,
}

impl ReadLimits {
    /// Returns the error for a query that exceeds the limit on series.
    pub fn series_error(&self) -> Error {
        let message = format!(
            "query would load too many series into memory in query execution: the limit is {} \
             (query_max_series)",
            self.series
        );
        Error::new(varve_model::ErrorKind::CostLimit, message)
    }

    /// Returns the error for a query that exceeds the limit on samples.
    pub fn samples_error(&self) -> Error {
        let message = format!(
            "query would read too many samples in query execution: the limit is {} \
             (query_max_samples_read)",
            self.samples
        );
        Error::new(varve_model::ErrorKind::CostLimit, message)
    }
}

impl Query {
    /// Creates an instant query that is evaluated at `time_ms`.
    pub fn instant(text: impl Into<String>, time_ms: i64) -> Self {
        Self { text: text.into().into(), start_ms: time_ms, end_ms: time_ms, ..Self::default() }
    }

    /// Creates a range query that is evaluated every `step_ms` from `start_ms` to `end_ms`.
    pub fn range(text: impl Into<String>, start_ms: i64, end_ms: i64, step_ms: i64) -> Self {
        Self { text: text.into().into(), start_ms, end_ms, step_ms, ..Self::default() }
    }

    /// Returns the number of evaluation times.
    pub fn steps(&self) -> usize {
        Grid::of(self).steps
    }

    /// Returns the range query for the steps with the given indexes, which must not be empty.
    pub fn for_steps(&self, steps: Range<usize>) -> Self {
        let grid = Grid::of(self);
        let (start_ms, last_ms) = (grid.time(steps.start), grid.time(steps.end - 1));
        // A query whose start equals its end would be evaluated like an instant query.
        let is_single = steps.len() == 1 && !grid.is_instant() && grid.step > 1;
        Self { start_ms, end_ms: last_ms.saturating_add(is_single.into()), ..self.clone() }
    }
}

/// A cancellation token for one query. Clones share the same state.
///
/// A query that is waiting for series stops immediately. A query that is computing checks the token
/// at least every few milliseconds.
#[derive(Clone, Debug, Default)]
pub struct Cancel(Arc<CancelState>);

#[derive(Debug, Default)]
struct CancelState {
    reason: AtomicU8,
    waker: AtomicWaker,
    /// Stops the blocking reads that run on the query's thread.
    interrupt: varve_runtime::Interrupt,
}

const CANCELED: u8 = 1;
const EXPIRED: u8 = 2;

impl Cancel {
    /// Cancels the query because the caller no longer needs the result.
    pub fn cancel(&self) {
        self.trigger(CANCELED);
    }

    /// Cancels the query because it has timed out.
    pub fn expire(&self) {
        self.trigger(EXPIRED);
    }

    fn trigger(&self, reason: u8) {
        self.0.reason.store(reason, Ordering::Release);
        self.0.interrupt.trigger();
        self.0.waker.wake();
    }

    /// Waits until the query is canceled or times out, and returns the corresponding error.
    async fn canceled(&self) -> Error {
        poll_fn(|context| {
            self.0.waker.register(context.waker());
            self.check().map_or_else(Poll::Ready, |()| Poll::Pending)
        })
        .await
    }

    /// Runs `work` until it finishes, or until the query is canceled or times out.
    ///
    /// # Errors
    /// Returns the error of `work`, or a `Canceled` or `Timeout` error.
    pub async fn guard<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let mut work = pin!(work);
        let work = poll_fn(|context| self.0.interrupt.scope(|| work.as_mut().poll(context)));
        match future::select(pin!(work), pin!(self.canceled())).await {
            // An interrupted read does not know whether the query has timed out.
            Either::Left((Err(error), _)) if error.kind == ErrorKind::Canceled => {
                self.check().and(Err(error))
            }
            Either::Left((output, _)) => output,
            Either::Right((error, _)) => Err(error),
        }
    }

    /// Returns a `Canceled` or `Timeout` error if the query has been canceled or has timed out.
    ///
    /// The call first waits while the query's tenant is [paced](varve_runtime::cpu).
    pub fn check(&self) -> Result<(), Error> {
        varve_runtime::cpu::checkpoint();
        match self.0.reason.load(Ordering::Acquire) {
            0 => Ok(()),
            EXPIRED => {
                Err(Error::new(ErrorKind::Timeout, "query timed out in expression evaluation"))
            }
            _ => {
                Err(Error::new(ErrorKind::Canceled, "query was canceled in expression evaluation"))
            }
        }
    }
}

/// The PromQL engine.
#[derive(Clone, Debug)]
pub struct Engine {
    options: Arc<EngineOptions>,
    workers: Arc<Workers>,
}

impl Engine {
    /// Creates an engine and starts its worker threads.
    pub fn new(options: EngineOptions) -> Self {
        let workers = Arc::new(Workers::new(options.threads));
        Self { options: Arc::new(options), workers }
    }

    /// Returns the options that the engine was created with.
    pub fn options(&self) -> &EngineOptions {
        &self.options
    }

    /// Evaluates a query. If `source` has members, they evaluate as much of the query as possible.
    ///
    /// CPU-intensive work runs on the thread that polls the future, so call this where blocking is
    /// allowed.
    ///
    /// # Errors
    /// - `Invalid` if the query cannot be parsed.
    /// - `Execution` if evaluation fails or requires an unsupported feature.
    /// - `ExecutionLimit` or `CostLimit` if the query exceeds one of its limits.
    /// - `Canceled` or `Timeout` if `cancel` is triggered.
    /// - Any error returned by `source`, with its kind unchanged.
    pub async fn run(
        &self,
        query: &Query,
        source: Arc<dyn SeriesSource>,
        budget: Arc<dyn MemoryBudget>,
        cancel: Cancel,
    ) -> Result<QueryOutput, Error> {
        let outputs = self.run_together(slice::from_ref(query), (source, None), budget, cancel);
        Ok(outputs.await?.swap_remove(0))
    }

    /// Evaluates a query like [`Self::run`], and divides it into shards if `sharder` finds it large.
    ///
    /// `source` must return the stored series of all hash ranges, with unchanged labels.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::run`], and any error returned by `sharder`.
    pub async fn run_sharded(
        &self,
        query: &Query,
        source: Arc<dyn SeriesSource>,
        sharder: Arc<dyn Sharder>,
        budget: Arc<dyn MemoryBudget>,
        cancel: Cancel,
    ) -> Result<QueryOutput, Error> {
        let (queries, sharder) = (slice::from_ref(query), Some(sharder));
        Ok(self.run_together(queries, (source, sharder), budget, cancel).await?.swap_remove(0))
    }

    /// Evaluates the request of a [`ShardTask`](crate::source::ShardTask), without sharding it
    /// further. `source` must return only the series in the task's hash range.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::run`], or `Unavailable` if the request comes from an
    /// engine with a different version or different options.
    pub async fn run_shard(
        &self,
        request: Bytes,
        source: Arc<dyn SeriesSource>,
        budget: Arc<dyn MemoryBudget>,
        cancel: Cancel,
    ) -> Result<ShardOutput, Error> {
        cancel.check()?;
        let mut request = &request[..];
        let mut queries = shard::decode_queries(&self.options, &mut request)?;
        self.parse_parts(&mut queries);
        let (exprs, options) = (self.parse_all(&queries)?, self.options_of(&queries[0]));
        let env = self.environment(&options, &queries[0], (source, budget, cancel));
        let roots =
            Root::plan_all(&options, queries.into_iter().zip(exprs.iter().map(Arc::as_ref)))?;
        let data = env.cancel.guard(Box::pin(shard::run(&env, &roots, request))).await?;
        let reserved = Reservation::new(&env.budget, data.len())?;
        Ok(ShardOutput { data: data.into_boxed_slice().into(), reserved })
    }

    /// Evaluates the parts that one member has of a divided query, or a single query. Overlapping
    /// selectors share their reads and shards, even if they belong to different parts.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::run_sharded`]. The error of one part fails all parts.
    pub async fn run_together(
        &self,
        queries: &[Query],
        (source, sharder): (Arc<dyn SeriesSource>, Option<Arc<dyn Sharder>>),
        budget: Arc<dyn MemoryBudget>,
        cancel: Cancel,
    ) -> Result<Vec<QueryOutput>, Error> {
        cancel.check()?;
        let Some(first) = queries.first() else { return Ok(Vec::new()) };
        let (exprs, options) = (self.parse_all(queries)?, self.options_of(first));
        // The API does not limit the number of steps of a part, and the statistics count each step.
        let parts = queries.iter().filter(|query| query.part.is_some());
        let steps = parts.map(Query::steps).fold(0, usize::saturating_add);
        let _stats_guard = Reservation::new(&budget, steps.saturating_mul(2 * size_of::<u64>()))?;
        let resources = (source, budget, cancel);
        let run = async |queries: Vec<Query>| {
            let env = self.environment(&options, &queries[0], resources.clone());
            let roots =
                Root::plan_all(&options, queries.into_iter().zip(exprs.iter().map(Arc::as_ref)))?;
            env.cancel.guard(Box::pin(crate::eval::run(&env, &roots, sharder.clone()))).await
        };
        // All parts read from one source, so they add their labels in the same way.
        if queries
            .iter()
            .all(|query| query.part.as_ref().is_some_and(|p| p.result_labels.is_some()))
        {
            let has_labels = first.part.as_ref().is_some_and(|part| !part.labels.is_empty());
            match run(queries.to_vec()).await {
                Ok(mut outputs) => {
                    let parts = queries.iter().flat_map(|query| &query.part);
                    parts
                        .zip(&mut outputs)
                        .for_each(|(part, one)| part.add_result_labels(&mut one.value));
                    return Ok(outputs);
                }
                // A stored series has one of the labels, or the error message lacks them.
                Err(error) if is_query_error(&error) && has_labels => {}
                Err(error) => return Err(error),
            }
        }
        let mut queries = queries.to_vec();
        queries
            .iter_mut()
            .flat_map(|query| &mut query.part)
            .for_each(|part| part.result_labels = None);
        run(queries).await
    }

    fn environment<'a>(
        &'a self,
        options: &'a EngineOptions,
        query: &Query,
        (source, budget, cancel): (Arc<dyn SeriesSource>, Arc<dyn MemoryBudget>, Cancel),
    ) -> Environment<'a> {
        let source = query.part.iter().fold(source, |source, part| part.source(source));
        Environment { options, workers: &self.workers, source, budget, cancel }
    }

    /// Returns the expression that a query evaluates: its whole text, or its part.
    ///
    /// # Errors
    /// Fails if the text is invalid or does not contain the part.
    pub fn parse(&self, query: &Query) -> Result<Arc<Expr>, Error> {
        let whole = || parse::parse_expr(&query.text, &self.options.parse);
        match &query.part {
            Some(Part { syntax: SyntaxTree(Some(expr)), .. }) => Ok(Arc::clone(expr)),
            Some(part) => part::extract(&whole()?, part.span),
            None => Ok(Arc::new(whole()?)),
        }
    }

    fn parse_all(&self, queries: &[Query]) -> Result<Vec<Arc<Expr>>, Error> {
        queries.iter().map(|query| self.parse(query)).collect()
    }

    /// Parses the common text of received parts once, so that [`Self::parse`] need not repeat that
    /// work. An invalid part remains unchanged.
    pub fn parse_parts(&self, parts: &mut [Query]) {
        let mut whole = None;
        for Query { text, part, .. } in parts {
            if let Some(Part { span, syntax: SyntaxTree(syntax @ None), .. }) = part
                && let Ok(whole) =
                    whole.get_or_insert_with(|| parse::parse_expr(text, &self.options.parse))
            {
                *syntax = part::extract(whole, *span).ok();
            }
        }
    }

    /// Returns the matchers and time range that each selector of a query will read, or an empty
    /// list if the query is invalid.
    ///
    /// The info series that the `info` function reads are not included, because their matchers
    /// depend on the data.
    pub fn selections(&self, query: &Query) -> Vec<Selection> {
        self.plan(query).map(|plan| self.stored_selections(query, &plan)).unwrap_or_default()
    }

    fn stored_selections(&self, query: &Query, plan: &Plan) -> Vec<Selection> {
        // Matchers on renamed labels apply only after the series are read.
        let labels = query.part.as_ref().map_or(&[][..], |part| &part.labels);
        let is_stored = |m: &&Matcher| labels.iter().all(|label| label.moved() != Some(m.name()));
        let stored = |selection: Selection| match labels {
            [] => selection,
            _ => Selection {
                matchers: selection.matchers.iter().filter(is_stored).cloned().collect(),
                ..selection
            },
        };
        plan.reads(&self.options).into_iter().map(|leaf| stored(leaf.selection)).collect()
    }

    /// Returns whether a query may convert native histograms to classic series. Indexes cannot count
    /// the converted series.
    pub fn converts_histograms(&self, query: &Query) -> bool {
        self.plan(query).is_some_and(|plan| plan.converts_histograms)
    }

    /// Describes a range query that can be evaluated for ranges of its steps separately, so that
    /// their results are joined by their labels. Returns `None` for any other query.
    pub fn splittable(&self, query: &Query) -> Option<Splittable> {
        // With a lookback of zero, the first step behaves differently from the others.
        if query.step_ms == 0 || query.lookback_ms.unwrap_or(self.options.lookback_ms) <= 0 {
            return None;
        }
        let (expr, options) = (self.parse(query).ok()?, self.options_of(query));
        let plan = crate::plan::plan(&options, query, &expr).ok()?;
        plan.is_splittable(&options, &expr).then(|| Splittable {
            selections: self.stored_selections(query, &plan),
            subquery_steps_ms: plan.subquery_steps_ms(),
            has_one_quantile_call: plan.has_one_quantile_call(0..=plan.root.id),
        })
    }

    /// Plans a query, or returns `None` if it is invalid.
    fn plan(&self, query: &Query) -> Option<Plan> {
        crate::plan::plan(&self.options_of(query), query, &*self.parse(query).ok()?).ok()
    }

    /// Returns the engine options with the query's overrides applied.
    fn options_of(&self, query: &Query) -> Arc<EngineOptions> {
        match query.start_timestamps {
            Some(start_timestamps) if start_timestamps != self.options.start_timestamps => {
                Arc::new(EngineOptions { start_timestamps, ..(*self.options).clone() })
            }
            _ => Arc::clone(&self.options),
        }
    }

    /// Estimates how many series and samples a query would read, without reading any samples.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::explain`].
    pub async fn estimate(
        &self,
        query: &Query,
        source: Arc<dyn SeriesSource>,
    ) -> Result<ReadEstimate, Error> {
        crate::eval::estimate(&self.options, query, &*self.parse(query)?, &source).await
    }

    /// Plans a query and estimates the cost of each plan node, without reading any samples.
    ///
    /// # Errors
    /// Returns the same parse and planning errors as [`Self::run`], and any error returned by
    /// `source`.
    pub async fn explain(
        &self,
        query: &Query,
        source: Arc<dyn SeriesSource>,
    ) -> Result<PlanNode, Error> {
        crate::eval::explain(&self.options, query, &*self.parse(query)?, &source).await
    }
}
