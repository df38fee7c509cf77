//! Splits a long range query into fragments of whole days.
//!
//! Each fragment is an ordinary range query. Except for the first fragment, it starts one step
//! early and that step is discarded. Its remaining steps then have the same values and sample
//! counts as in the whole query, because only the first step of a query is treated specially.
//! The early step reads the previous day, so it is omitted if it would make no difference.

use std::ops::Range;
use std::sync::Arc;

use futures::StreamExt;
use futures::future::{BoxFuture, FutureExt, try_join_all};
use varve_model::{Column, DAY_MS, Error, HashRange, Series, TimeRange};

use super::report::Report;
use super::{dispatch, encode_query};
use crate::annotations::Annotation;
use crate::ast::Expr;
use crate::codec::{Codec, malformed};
use crate::concatenation::Concatenation;
use crate::engine::Query;
use crate::eval::attempt::{self, Restart, Strategy};
use crate::eval::context::{Context, Environment, MemoryGuard};
use crate::eval::result;
use crate::eval::row::Row;
use crate::eval::sample_stats::Counts;
use crate::plan::{Grid, Node, NodeId, Op, Plan, RangeFn, ScopeKind, plan};
use crate::source::{ShardPlan, ShardTask, Sharder};
use crate::value::QueryValue;

/// The number of split intervals in a row of a one-hour rollup.
const DAYS_PER_WEEK: i64 = 7;

/// The days of a range query that can be split.
pub(crate) struct Days<'a> {
    query: &'a Query,
    expr: &'a Expr,
    plan: &'a Plan,
    sharder: &'a Arc<dyn Sharder>,
    /// The index of the first step of each day that has steps.
    starts: Vec<usize>,
    /// Minimum number of days in a fragment.
    min_days: usize,
    /// Whether fragments must start one step early.
    starts_early: bool,
}

/// A range query that is divided into at least two fragments.
pub(crate) struct Split<'a> {
    days: Days<'a>,
    /// The steps of each fragment.
    fragments: Vec<Range<usize>>,
    shards: ShardPlan,
}

impl<'a> Days<'a> {
    /// Returns the days of a query, or `None` if it is short or cannot be split.
    pub(crate) fn of(
        ctx: &Context<'_>,
        (query, expr, plan): (&'a Query, &'a Expr, &'a Plan),
        sharder: &'a Arc<dyn Sharder>,
    ) -> Option<Self> {
        let (grid, day) = (plan.root.grid, sharder.split_interval_ms().max(1));
        let length = grid.last().saturating_sub(grid.start);
        if length <= day || !plan.is_splittable(ctx.options, expr) {
            return None;
        }
        // Consecutive fragments read overlapping time ranges. The overlap is at most half of a
        // fragment.
        let ranges = plan.leaves().into_iter().map(|leaf| leaf.selection.range);
        let longest = ranges.map(|range| range.end.saturating_sub(range.start)).max()?;
        let overlap = longest.saturating_sub(length).saturating_add(grid.step);
        let min_days = usize::try_from(overlap.saturating_mul(2) / DAY_MS).ok()?.saturating_add(1);
        // Days are left-open, like blocks. The first fragment needs two steps to be a range query.
        let day_of = |step: usize| grid.time(step).saturating_sub(1).div_euclid(day);
        let later = (2..grid.steps).filter(|step| day_of(*step) != day_of(step - 1));
        let starts: Vec<usize> = [0].into_iter().chain(later).collect();
        let (is_long, starts_early) = (starts.len() > min_days, !reads_only_disjoint_rates(plan));
        is_long.then_some(Self { query, expr, plan, sharder, starts, min_days, starts_early })
    }

    /// Groups the days into about as many fragments as `shards` requests. Returns `None` if there
    /// is only one fragment.
    pub(crate) fn split(self, shards: ShardPlan) -> Option<Split<'a>> {
        let grid = self.plan.root.grid;
        let week = self.sharder.split_interval_ms().max(1).saturating_mul(DAYS_PER_WEEK);
        let week_of = |time: i64| time.saturating_sub(1).div_euclid(week);
        // A fragment that started within a row of a rollup would decode that whole row again.
        let may_start = |day: &usize| {
            let (before, time) = (grid.time(self.starts[*day] - 1), grid.time(self.starts[*day]));
            week_of(before) != week_of(time)
                || shards.rolled_up.is_none_or(|all| !all.contains(before) || !all.contains(time))
        };
        let candidates: Vec<usize> = (1..self.starts.len()).filter(may_start).collect();
        let min_parts = (candidates.len() + 1) / shards.shards.max(1);
        let (mut fragments, mut first_day, mut parts) = (Vec::new(), 0, 0);
        for day in candidates {
            parts += 1;
            if parts >= min_parts && day - first_day >= self.min_days {
                fragments.push(self.starts[first_day]..self.starts[day]);
                (first_day, parts) = (day, 0);
            }
        }
        fragments.push(self.starts[first_day]..grid.steps);
        (fragments.len() > 1).then_some(Split { days: self, fragments, shards })
    }

    /// Returns the query that evaluates the given steps, and the step before them if necessary.
    fn query_for(&self, steps: &Range<usize>) -> Query {
        let grid = self.plan.root.grid;
        // A query with one step would be evaluated as an instant query.
        let early = usize::from(self.starts_early || steps.len() == 1);
        let (start_ms, end_ms) =
            (grid.time(steps.start.saturating_sub(early)), grid.time(steps.end - 1));
        Query { start_ms, end_ms, ..self.query.clone() }
    }
}

/// Returns whether all selectors are arguments of `rate`, `increase` or `delta`, with ranges that do
/// not overlap. Neither the result nor the statistics of a step then depend on earlier samples.
///
/// Other functions can use the reset hint of a range's first histogram, which does depend on them.
fn reads_only_disjoint_rates(plan: &Plan) -> bool {
    let is_disjoint_rate = |node: &&Node| {
        let Op::Range(call) = &node.op else { return false };
        matches!(call.func, RangeFn::Rate | RangeFn::Increase | RangeFn::Delta)
            && call.source.extended.is_none()
            && call.source.range <= node.grid.step
    };
    let has_subqueries = plan.scopes.iter().any(|s| matches!(s.kind, ScopeKind::Subquery { .. }));
    !has_subqueries
        && plan.operators().into_iter().filter(is_disjoint_rate).count() == plan.leaves().len()
}

impl Split<'_> {
    /// Evaluates the fragments and concatenates their results.
    pub(crate) async fn evaluate(
        self,
        env: &Environment<'_>,
        ctx: &Context<'_>,
    ) -> Result<QueryValue, Error> {
        let Days { query, plan, .. } = self.days;
        let guard = ctx.reserve(0, 0)?;
        let mut all = Progress { plan, series: Concatenation::default(), series_read: 0, guard };
        match self.shards.shards > self.fragments.len() && !plan.shardable().is_empty() {
            true => self.shard_each_fragment(env, ctx, &mut all).await?,
            false => self.dispatch_fragments(ctx, &mut all).await?,
        }
        // A series was counted once for each fragment that read it.
        let Progress { series, mut series_read, guard: _guard, .. } = all;
        if query.exact_series_count || (1..series_read).contains(&query.limits.series) {
            if plan.converts_histograms {
                return Err(ctx.restart(Restart::Unsplit));
            }
            let leaves = plan.leaves().into_iter();
            let counts: Vec<_> = leaves.map(|leaf| ctx.source.count(leaf.selection)).collect();
            series_read = try_join_all(counts).await?.into_iter().sum();
        }
        ctx.count(0, &Counts { series: series_read, ..Counts::new(plan.root.grid.steps) })?;
        result::matrix(ctx, series.into_unsorted()).await
    }

    /// Coordinates the fragments one after another, and shards their aggregations by hash range.
    async fn shard_each_fragment(
        &self,
        env: &Environment<'_>,
        ctx: &Context<'_>,
        all: &mut Progress<'_>,
    ) -> Result<(), Error> {
        for steps in &self.fragments {
            let (query, sharder) = (self.days.query_for(steps), Arc::clone(self.days.sharder));
            let strategy = Strategy { sharder: Some(sharder), ..Strategy::default() };
            let (series, effects) =
                evaluate_fragment(env, &query, self.days.expr, strategy).await?;
            all.add_effects(ctx, steps, effects)?;
            for one in series {
                all.add_series(ctx, steps, &one)?;
            }
        }
        Ok(())
    }

    /// Runs each fragment as one shard.
    async fn dispatch_fragments(
        &self,
        ctx: &Context<'_>,
        all: &mut Progress<'_>,
    ) -> Result<(), Error> {
        let (mut tasks, mut grids) = (Vec::new(), Vec::new());
        for steps in &self.fragments {
            let query = self.days.query_for(steps);
            let plan = plan(ctx.options, &query, self.days.expr)?;
            let selections =
                plan.reads(ctx.options).into_iter().map(|leaf| leaf.selection).collect();
            let mut request = encode_query(ctx.options, &query);
            Vec::<NodeId>::new().encode(&mut request);
            tasks.push(ShardTask { range: HashRange::ALL, selections, request: request.into() });
            grids.push(plan.root.grid);
        }
        let tasks = (tasks, self.shards.concurrency);
        let mut outputs = dispatch(ctx, self.days.plan.root.id, self.days.sharder, tasks);
        for (steps, grid) in self.fragments.iter().zip(grids) {
            let output = outputs.next().await.ok_or_else(malformed)??;
            let mut input = &output.data[..];
            all.add_effects(ctx, steps, Codec::decode(&mut input)?)?;
            for _ in 0..usize::decode(&mut input)? {
                let row = Row::decode(&mut input, grid.steps)?;
                all.add_series(ctx, steps, &result::series(grid, row))?;
            }
        }
        Ok(())
    }
}

/// The report and the sample counts of a fragment.
type Effects = (Report, Counts);

/// Evaluates a fragment in this process.
fn evaluate_fragment<'a>(
    env: &'a Environment<'a>,
    query: &'a Query,
    expr: &'a Expr,
    strategy: Strategy,
) -> BoxFuture<'a, Result<(Vec<Series>, Effects), Error>> {
    async move {
        let plan = plan(env.options, query, expr)?;
        let (value, ctx) = attempt::evaluate(env, (query, expr, &plan), strategy).await?;
        let QueryValue::Matrix(series) = value else { return Err(malformed()) };
        Ok((series, (Report::take(&ctx, &plan), ctx.total_counts(&plan))))
    }
    .boxed()
}

/// Evaluates a fragment for a coordinator and returns the encoded output.
pub(super) async fn encode(
    env: &Environment<'_>,
    query: &Query,
    expr: &Expr,
) -> Result<Vec<u8>, Error> {
    let (series, effects) = evaluate_fragment(env, query, expr, Strategy::default()).await?;
    let grid = Grid::range(query.start_ms, query.end_ms, query.step_ms);
    let mut out = Vec::new();
    (effects, series.len()).encode(&mut out);
    for one in series {
        env.cancel.check()?;
        Row::of_series(&grid, one).encode(&mut out);
    }
    Ok(out)
}

/// The result of the fragments so far.
struct Progress<'a> {
    plan: &'a Plan,
    series: Concatenation,
    /// The sum of the numbers of series that the fragments read.
    series_read: u64,
    guard: MemoryGuard,
}

impl Progress<'_> {
    /// Adds the side effects of the fragment with the given steps to the query.
    fn add_effects(
        &mut self,
        ctx: &Context<'_>,
        steps: &Range<usize>,
        (report, fragment): Effects,
    ) -> Result<(), Error> {
        if report.annotations.iter().any(Annotation::has_count) {
            return Err(ctx.restart(Restart::Unsplit));
        }
        report.add_to(ctx, false);
        self.series_read += fragment.series;
        let mut counts = Counts::new(self.plan.root.grid.steps);
        for (to, from) in
            [(&mut counts.touched, &fragment.touched), (&mut counts.read, &fragment.read)]
        {
            let extra_steps = from.len().checked_sub(steps.len()).ok_or_else(malformed)?;
            to[steps.clone()].copy_from_slice(&from[extra_steps..]);
        }
        ctx.count(0, &counts)
    }

    /// Appends the samples that a series has at the given steps.
    fn add_series(
        &mut self,
        ctx: &Context<'_>,
        steps: &Range<usize>,
        fragment: &Series,
    ) -> Result<(), Error> {
        ctx.check()?;
        // A fragment may start with a step that belongs to the previous fragment.
        let start_ms = self.plan.root.grid.time(steps.start);
        let own = TimeRange::new(start_ms.saturating_sub(1), i64::MAX);
        let samples = fragment.floats.indices(own).len() + fragment.histograms.indices(own).len();
        let is_new = !self.series.contains(&fragment.labels);
        let bytes = fragment.memory() - if is_new { 0 } else { fragment.labels.memory() };
        let mut guard = ctx.reserve(bytes, samples as u64)?;
        guard.assign(self.plan.root.id);
        self.guard.merge(guard);
        self.series.append(fragment, own);
        Ok(())
    }
}
