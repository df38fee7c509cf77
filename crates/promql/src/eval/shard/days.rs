//! Splits a long range query into fragments of whole days.
//!
//! Each fragment is an ordinary range query. Except for the first fragment, it starts one step
//! early and that step is discarded. Its remaining steps then have the same values and sample
//! counts as in the whole query, because only the first step of a query is treated specially.
//! The early step reads the previous day, so it is omitted if it would make no difference.
//!
//! Several roots are split together if their steps coincide, so that one fragment evaluates a step
//! for all of them. A root may start later than the others.

use std::ops::Range;
use std::sync::Arc;

use futures::StreamExt;
use futures::future::{BoxFuture, FutureExt, try_join_all};
use varve_model::{Column, DAY_MS, Error, HashRange, Series, TimeRange};

use super::report::Report;
use super::{dispatch, encode_queries};
use crate::annotations::Annotation;
use crate::codec::{Codec, malformed};
use crate::concatenation::Concatenation;
use crate::engine::EngineOptions;
use crate::eval::attempt::{self, Restart, Strategy};
use crate::eval::context::{Context, Environment, MemoryGuard};
use crate::eval::result;
use crate::eval::root::{NodeKey, Root};
use crate::eval::row::Row;
use crate::eval::sample_stats::Counts;
use crate::plan::{Grid, Node, Op, Plan, RangeFn, ScopeKind};
use crate::source::{ShardPlan, ShardTask, Sharder};
use crate::value::QueryValue;

/// The number of split intervals in a row of a one-hour rollup.
const DAYS_PER_WEEK: i64 = 7;

/// The days of a range query that can be split.
pub(crate) struct Days<'a> {
    roots: &'a [Root<'a>],
    /// The steps of the root that starts first.
    grid: Grid,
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
        options: &EngineOptions,
        roots: &'a [Root<'a>],
        sharder: &'a Arc<dyn Sharder>,
    ) -> Option<Self> {
        let grid = roots.iter().map(|root| root.plan.root.grid).min_by_key(|grid| grid.start)?;
        let day = sharder.split_interval_ms().max(1);
        let length = |grid: Grid| grid.last().saturating_sub(grid.start);
        let is_splittable = |Root { expr, plan, .. }: &Root<'_>| {
            let own = plan.root.grid;
            (own.step, own.last()) == (grid.step, grid.last())
                && !own.is_instant()
                && plan.is_splittable(options, expr)
        };
        if length(grid) <= day || !roots.iter().all(is_splittable) {
            return None;
        }
        // Consecutive fragments read overlapping time ranges. The overlap is at most half of a
        // fragment.
        let reach = |Root { plan, .. }: &Root<'_>| {
            let longest = plan.leaves().iter().map(|leaf| leaf.selection.length_ms()).max()?;
            Some(longest.saturating_sub(length(plan.root.grid)))
        };
        let overlap = roots.iter().filter_map(reach).max()?.saturating_add(grid.step);
        let min_days = usize::try_from(overlap.saturating_mul(2) / DAY_MS).ok()?.saturating_add(1);
        // Days are left-open, like blocks. The first fragment needs two steps to be a range query.
        let day_of = |step: usize| grid.time(step).saturating_sub(1).div_euclid(day);
        let later = (2..grid.steps).filter(|step| day_of(*step) != day_of(step - 1));
        let starts: Vec<usize> = [0].into_iter().chain(later).collect();
        let is_long = starts.len() > min_days;
        let starts_early = !roots.iter().all(|root| reads_only_disjoint_rates(&root.plan));
        is_long.then_some(Self { roots, grid, sharder, starts, min_days, starts_early })
    }

    /// Groups the days into about as many fragments as `shards` requests. Returns `None` if there
    /// is only one fragment.
    pub(crate) fn split(self, shards: ShardPlan) -> Option<Split<'a>> {
        let grid = self.grid;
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

    /// Returns the index of each root that has some of the given steps, with its own indexes of
    /// these steps.
    fn own_steps(&self, steps: &Range<usize>) -> Vec<(usize, Range<usize>)> {
        let own = |root: &Root<'_>| {
            let skipped = self.grid.steps.saturating_sub(root.plan.root.grid.steps);
            (root.index, steps.start.saturating_sub(skipped)..steps.end.saturating_sub(skipped))
        };
        self.roots.iter().map(own).filter(|(_, steps)| !steps.is_empty()).collect()
    }

    /// Plans the queries that evaluate the given steps, and the step before them if necessary.
    fn plan_fragment(
        &self,
        options: &EngineOptions,
        steps: &Range<usize>,
    ) -> Result<Vec<Root<'a>>, Error> {
        let query = |(root, steps): (usize, Range<usize>)| {
            let Root { query, expr, .. } = &self.roots[root];
            // A query with one step would be evaluated as an instant query.
            let early = usize::from(self.starts_early || steps.len() == 1);
            (query.for_steps(steps.start.saturating_sub(early)..steps.end), *expr)
        };
        Root::plan_all(options, self.own_steps(steps).into_iter().map(query))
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
    /// Evaluates the fragments and concatenates the results of each root.
    pub(crate) async fn evaluate(
        self,
        env: &Environment<'_>,
        contexts: &[Context<'_>],
    ) -> Result<Vec<QueryValue>, Error> {
        let (roots, mut all) = (self.days.roots, Vec::new());
        for (ctx, root) in contexts.iter().zip(roots) {
            let (series, guard) = (Concatenation::default(), ctx.reserve(0, 0)?);
            all.push(Progress { ctx, root, series, series_read: 0, guard });
        }
        let has_aggregations = roots.iter().any(|root| root.aggregations().next().is_some());
        match self.shards.shards > self.fragments.len() && has_aggregations {
            true => self.shard_each_fragment(env, &mut all).await?,
            false => self.dispatch_fragments(&contexts[0], &mut all).await?,
        }
        let mut values = Vec::new();
        for progress in &mut all {
            values.push(progress.finish().await?);
        }
        Ok(values)
    }

    /// Coordinates the fragments one after another, and shards their aggregations by hash range.
    async fn shard_each_fragment(
        &self,
        env: &Environment<'_>,
        all: &mut [Progress<'_>],
    ) -> Result<(), Error> {
        for steps in &self.fragments {
            let roots = self.days.plan_fragment(env.options, steps)?;
            let sharder = Some(Arc::clone(self.days.sharder));
            let strategy = Strategy { sharder, ..Strategy::default() };
            let outputs = evaluate_fragment(env, &roots, strategy).await?;
            for ((root, steps), (series, effects)) in
                self.days.own_steps(steps).into_iter().zip(outputs)
            {
                all[root].add_effects(&steps, effects)?;
                series.into_iter().try_for_each(|one| all[root].add_series(&steps, &one))?;
            }
        }
        Ok(())
    }

    /// Runs each fragment as one shard. `ctx` is the context of the first root.
    async fn dispatch_fragments(
        &self,
        ctx: &Context<'_>,
        all: &mut [Progress<'_>],
    ) -> Result<(), Error> {
        let (mut tasks, mut grids) = (Vec::new(), Vec::new());
        for steps in &self.fragments {
            let roots = self.days.plan_fragment(ctx.options, steps)?;
            let reads = roots.iter().flat_map(|root| root.plan.reads(ctx.options));
            let selections = reads.map(|leaf| leaf.selection).collect();
            let queries: Vec<_> = roots.iter().map(|root| &root.query).collect();
            let mut request = encode_queries(ctx.options, &queries);
            Vec::<NodeKey>::new().encode(&mut request);
            tasks.push(ShardTask { range: HashRange::ALL, selections, request: request.into() });
            grids.push(roots.iter().map(|root| root.plan.root.grid).collect::<Vec<_>>());
        }
        let tasks = (tasks, self.shards.concurrency);
        let mut outputs = dispatch(ctx, self.days.roots[0].plan.root.id, self.days.sharder, tasks);
        for (steps, grids) in self.fragments.iter().zip(grids) {
            let output = outputs.next().await.ok_or_else(malformed)??;
            let mut input = &output.data[..];
            for ((root, steps), grid) in self.days.own_steps(steps).into_iter().zip(grids) {
                all[root].add_effects(&steps, Codec::decode(&mut input)?)?;
                for _ in 0..usize::decode(&mut input)? {
                    let row = Row::decode(&mut input, grid.steps)?;
                    all[root].add_series(&steps, &result::series(grid, row))?;
                }
            }
        }
        Ok(())
    }
}

/// The report and the sample counts of a fragment.
type Effects = (Report, Counts);
/// The result of one root for the steps of a fragment.
type FragmentOutput = (Vec<Series>, Effects);

/// Evaluates a fragment in this process.
fn evaluate_fragment<'a>(
    env: &'a Environment<'a>,
    roots: &'a [Root<'a>],
    strategy: Strategy,
) -> BoxFuture<'a, Result<Vec<FragmentOutput>, Error>> {
    async move {
        let (results, mut outputs) = (attempt::evaluate(env, roots, strategy).await?, Vec::new());
        for (Root { plan, .. }, (value, ctx)) in roots.iter().zip(results) {
            let QueryValue::Matrix(series) = value else { return Err(malformed()) };
            outputs.push((series, (Report::take(&ctx, plan), ctx.total_counts(plan))));
        }
        Ok(outputs)
    }
    .boxed()
}

/// Evaluates a fragment for a coordinator and returns the encoded output of each root.
pub(super) async fn encode(env: &Environment<'_>, roots: &[Root<'_>]) -> Result<Vec<u8>, Error> {
    let (outputs, mut out) =
        (evaluate_fragment(env, roots, Strategy::default()).await?, Vec::new());
    for (root, (series, effects)) in roots.iter().zip(outputs) {
        (effects, series.len()).encode(&mut out);
        for one in series {
            env.cancel.check()?;
            Row::of_series(&root.plan.root.grid, one).encode(&mut out);
        }
    }
    Ok(out)
}

/// The result of one root for the fragments so far.
struct Progress<'a> {
    ctx: &'a Context<'a>,
    root: &'a Root<'a>,
    series: Concatenation,
    /// The sum of the numbers of series that the fragments read.
    series_read: u64,
    guard: MemoryGuard,
}

impl Progress<'_> {
    /// Takes the result for all fragments.
    async fn finish(&mut self) -> Result<QueryValue, Error> {
        let (ctx, Root { query, plan, .. }) = (self.ctx, self.root);
        // A series was counted once for each fragment that read it.
        let mut series_read = self.series_read;
        if query.exact_series_count || (1..series_read).contains(&query.limits.series) {
            if plan.converts_histograms {
                return Err(ctx.restart(Restart::Unsplit));
            }
            let leaves = plan.leaves().into_iter();
            let counts: Vec<_> = leaves.map(|leaf| ctx.source.count(leaf.selection)).collect();
            series_read = try_join_all(counts).await?.into_iter().sum();
        }
        ctx.count(0, &Counts { series: series_read, ..Counts::new(plan.root.grid.steps) })?;
        result::matrix(ctx, std::mem::take(&mut self.series).into_unsorted()).await
    }

    /// Adds the side effects of the fragment with the given steps to the query.
    fn add_effects(
        &mut self,
        steps: &Range<usize>,
        (report, fragment): Effects,
    ) -> Result<(), Error> {
        let ctx = self.ctx;
        if report.annotations.iter().any(Annotation::has_count) {
            return Err(ctx.restart(Restart::Unsplit));
        }
        report.add_to(ctx, false);
        self.series_read += fragment.series;
        let mut counts = Counts::new(self.root.plan.root.grid.steps);
        for (to, from) in
            [(&mut counts.touched, &fragment.touched), (&mut counts.read, &fragment.read)]
        {
            let extra_steps = from.len().checked_sub(steps.len()).ok_or_else(malformed)?;
            to[steps.clone()].copy_from_slice(&from[extra_steps..]);
        }
        ctx.count(0, &counts)
    }

    /// Appends the samples that a series has at the given steps.
    fn add_series(&mut self, steps: &Range<usize>, fragment: &Series) -> Result<(), Error> {
        let ctx = self.ctx;
        ctx.check()?;
        // A fragment may start with a step that belongs to the previous fragment.
        let start_ms = self.root.plan.root.grid.time(steps.start);
        let own = TimeRange::new(start_ms.saturating_sub(1), i64::MAX);
        let samples = fragment.floats.indices(own).len() + fragment.histograms.indices(own).len();
        let is_new = !self.series.contains(&fragment.labels);
        let bytes = fragment.memory() - if is_new { 0 } else { fragment.labels.memory() };
        let mut guard = ctx.reserve(bytes, samples as u64)?;
        guard.assign(self.root.plan.root.id);
        self.guard.merge(guard);
        self.series.append(fragment, own);
        Ok(())
    }
}
