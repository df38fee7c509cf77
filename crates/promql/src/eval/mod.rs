//! Evaluation of a query plan.
//!
//! A scalar evaluates to one number per step. A vector evaluates to a stream of batches of rows
//! (`row::Batch`). A row is one series, and has one cell per step that holds the sample at that
//! step, if any. Operators process whole rows. Only operators that compare series within a step,
//! such as the set operators and `topk`, work step by step.

mod added_labels;
mod aggregate;
mod attempt;
mod binary;
mod common;
mod context;
mod cost;
mod cursor;
mod delegated;
mod distinct;
mod estimates;
mod explain;
pub(crate) mod exponential;
pub(crate) mod functions;
pub(crate) mod histogram;
pub(crate) mod hyperbolic;
mod info;
pub(crate) mod inverse_hyperbolic;
pub(crate) mod inverse_trig;
mod kahan;
mod keys;
mod memory;
pub(crate) mod number;
mod omitted;
pub(crate) mod power;
mod prefetch;
mod profile;
mod range;
mod result;
mod root;
mod row;
mod sample_stats;
mod scalar;
mod select;
pub(crate) mod shard;
mod shared_reads;
mod smooth;
mod stream;

pub(crate) mod trig;
mod workers;

use std::sync::Arc;
use varve_model::Error;

use futures::{StreamExt, TryStreamExt};

use self::attempt::Strategy;
use self::context::Context;
pub(crate) use self::context::Environment;
pub(crate) use self::cost::estimate;
use self::estimates::Estimates;
use self::explain::PlanExplainer;
use self::functions::{absent, date as date_functions, histograms, labels, map, sort};
pub(crate) use self::root::Root;
use self::row::{Batch, Row};
use self::select::SampleProperty;
use self::stream::{BatchStream, collect_batch, merge_duplicates};
pub(crate) use self::workers::Workers;
use crate::ast::{Expr, ValueType};
use crate::engine::{EngineOptions, Query};
use crate::explain::PlanNode;
use crate::plan::{Input, Node, Op};
use crate::source::{SeriesSource, Sharder};
use crate::value::QueryOutput;

/// Returns the output of each root. Large queries are divided into shards if there is a `sharder`.
pub(crate) async fn run(
    env: &Environment<'_>,
    roots: &[Root<'_>],
    sharder: Option<Arc<dyn Sharder>>,
) -> Result<Vec<QueryOutput>, Error> {
    let mut estimates = None;
    if let [Root { query, expr, plan, .. }] = roots {
        let fetch = || Estimates::fetch(env.options, (query, expr, plan), &env.source);
        match &query.part {
            Some(part) if part.estimates_only => {
                let costs = fetch().await?.costs(plan);
                return Ok(vec![QueryOutput { costs, ..QueryOutput::default() }]);
            }
            None if query.analyze => estimates = Some(fetch().await?),
            _ => {}
        }
    }
    let strategy = Strategy { sharder, split: true, ..Strategy::default() };
    let results = attempt::evaluate(env, roots, strategy).await?;
    let mut outputs = Vec::with_capacity(roots.len());
    for (Root { query, plan, .. }, (value, ctx)) in roots.iter().zip(results) {
        let explain =
            |estimates| PlanExplainer::new((&query.text, plan), estimates, Some(&ctx)).root();
        // A step-invariant node has the same position as its input.
        let nodes = plan.nodes.iter().enumerate().filter(|(_, node)| node.operator != "once");
        let costs = nodes.filter_map(|(id, node)| Some((node.span, ctx.cost(id)?)));
        outputs.push(QueryOutput {
            value,
            plan: estimates.as_ref().map(explain),
            costs: if query.part.is_some() { costs.collect() } else { Vec::new() },
            annotations: ctx.take_annotations(),
            stats: ctx.stats(plan),
        });
    }
    Ok(outputs)
}

/// Plans a parsed query and estimates the cost of each plan node.
pub(crate) async fn explain(
    options: &EngineOptions,
    query: &Query,
    expr: &Expr,
    source: &Arc<dyn SeriesSource>,
) -> Result<PlanNode, Error> {
    let plan = crate::plan::plan(options, query, expr)?;
    let estimates = Estimates::fetch(options, (query, expr, &plan), source).await?;
    Ok(PlanExplainer::new((&query.text, &plan), &estimates, None).root())
}

/// Evaluates a vector node. The memory of the returned batches is attributed to the node.
pub(crate) fn vector<'a>(ctx: &'a Context<'a>, node: &'a Node) -> BatchStream<'a> {
    let batches = match ctx.common(node.id) {
        Some(common) => common::rows(ctx, node, common),
        None => deduplicated(ctx, node),
    };
    let batches = batches.map(move |batch| record_output(ctx, node, batch?)).boxed();
    let Some(profile) = ctx.profile(node.id) else { return batches };
    // Selectors and `info` record their series and samples when they read them.
    let counts_output = node.selector().is_none() && !matches!(node.op, Op::Info(_));
    let count_batch = move |batch: &Batch| {
        if counts_output {
            profile.count(batch.rows.len(), batch.rows.iter().map(Row::samples).sum());
        }
    };
    profile.watch(batches).inspect_ok(count_batch).boxed()
}

/// Attributes a batch to the node that has produced it.
fn record_output(ctx: &Context<'_>, node: &Node, mut batch: Batch) -> Result<Batch, Error> {
    shard::check_labels(ctx, node, &batch)?;
    batch.guard.assign(node.id);
    Ok(batch)
}

/// Evaluates a vector node and calls `consume` with each batch, in order.
///
/// For a selector or range function, the thread that has decoded and evaluated a batch also consumes it.
pub(crate) async fn for_each_batch(
    ctx: &Context<'_>,
    node: &Node,
    consume: &mut (dyn FnMut(&Batch) -> Result<(), Error> + Send),
) -> Result<(), Error> {
    // These features replace or observe the stream of a node.
    let needs_stream = delegated::covers(ctx, node.id)
        || shard::has_series(ctx, node)
        || ctx.buffer_ranges
        || ctx.common(node.id).is_some()
        || ctx.profile(node.id).is_some()
        || may_have_duplicates(node)
        || node.grid.steps == 0;
    let direct = |batch| consume(&record_output(ctx, node, batch)?).map(|()| None);
    let mut errors = match &node.op {
        Op::Select(s) if !needs_stream => {
            select::evaluate(ctx, node, s, SampleProperty::Value, Box::new(direct))
        }
        Op::Range(call) if !needs_stream => range::evaluate(ctx, node, call, Box::new(direct)),
        _ => {
            return vector(ctx, node)
                .try_for_each(|batch| std::future::ready(consume(&batch)))
                .await;
        }
    };
    errors.try_next().await.map(drop)
}

/// Evaluates a vector node, merging series with equal labels if duplicates are possible.
fn deduplicated<'a>(ctx: &'a Context<'a>, node: &'a Node) -> BatchStream<'a> {
    let checks_converted = ctx.converts_histograms && node.checks_unchanged_labels(ctx.options);
    match checks_converted || may_have_duplicates(node) {
        true => map::merged(ctx, batches(ctx, node), merge_duplicates),
        false => batches(ctx, node),
    }
}

/// Returns whether the node can receive series with equal labels from an input that is evaluated
/// only once (`Op::Invariant`).
///
/// Such an input is evaluated like an instant query. With delayed name removal, instant evaluation
/// defers the check for duplicates to the end of the query (see `histogram_quantiles`). A node that
/// is evaluated over a range must instead check for duplicates itself, unless it maps whole
/// series (`Op::Map`).
fn may_have_duplicates(node: &Node) -> bool {
    let once = |i: &Input<'_>| match i {
        Input::Node(n) => matches!(n.op, Op::Invariant(_)) && n.value_type == ValueType::Vector,
        Input::Range(_) => false,
    };
    !node.grid.is_instant() && !matches!(node.op, Op::Map(..)) && node.inputs().iter().any(once)
}

fn batches<'a>(ctx: &'a Context<'a>, node: &'a Node) -> BatchStream<'a> {
    // A subquery without steps is not evaluated, so it cannot fail either.
    if node.grid.steps == 0 {
        return empty();
    }
    if let Some(rows) = delegated::rows(ctx, node).or_else(|| shard::series(ctx, node)) {
        return rows;
    }
    match &node.op {
        Op::Select(s) => select::rows(ctx, node, s, SampleProperty::Value),
        Op::Timestamp(s) => map::drop_names(ctx, select::rows(ctx, node, s, SampleProperty::Time)),
        Op::StartTimestamp(_) if !ctx.options.start_timestamps => empty(),
        Op::StartTimestamp(s) => {
            map::drop_names(ctx, select::rows(ctx, node, s, SampleProperty::Start))
        }
        Op::TimestampOf(arg) => map::timestamps(ctx, node.grid, arg),
        Op::Range(call) => range::rows(ctx, node, call),
        Op::Map(f, arg) => map::floats(ctx, vector(ctx, arg), |_, v| Some(f(v))),
        Op::Clamp(arg, min, max) => map::clamp(ctx, arg, min.as_deref(), max.as_deref()),
        Op::Round(arg, nearest) => map::round(ctx, arg, nearest.as_deref()),
        Op::Negate(arg) => map::negate(ctx, arg),
        Op::Date(part, arg) => date_functions::rows(ctx, node.grid, *part, arg.as_deref()),
        Op::HistogramMap(func, arg) => histograms::map(ctx, *func, arg),
        Op::HistogramQuantile(q, arg) => histograms::quantile(ctx, node, q, arg),
        Op::HistogramQuantiles(arg, label, qs) => histograms::quantiles(ctx, node, arg, label, qs),
        Op::HistogramFraction(lower, upper, arg) => {
            histograms::fraction(ctx, node, lower, upper, arg)
        }
        // A shard checks the labels of every operator, so it does not evaluate chains at once.
        Op::VectorScalar(b)
            if ctx.shard.is_some()
                || !matches!(b.vector.op, Op::VectorScalar(_) | Op::VectorBinary(_)) =>
        {
            binary::with_scalar(ctx, node, b)
        }
        Op::Plus(arg) => vector(ctx, arg),
        Op::Unused(arg) => {
            vector(ctx, arg).filter_map(|batch| std::future::ready(batch.err().map(Err))).boxed()
        }
        Op::Empty => empty(),
        Op::Fail(e) => futures::stream::once(std::future::ready(Err(e.clone()))).boxed(),
        Op::Invariant(inner) => invariant(ctx, node, inner),
        Op::VectorOf(_)
        | Op::Absent(..)
        | Op::AbsentOverTime(..)
        | Op::LabelReplace(_)
        | Op::LabelJoin(_)
        | Op::Sort { .. }
        | Op::SortByLabel { .. }
        | Op::Info(_)
        | Op::VectorScalar(_)
        | Op::VectorBinary(_)
        | Op::Aggregate(_) => futures::stream::once(single_batch(ctx, node)).boxed(),
        Op::Number(_)
        | Op::String(_)
        | Op::Time
        | Op::ScalarOf(_)
        | Op::ScalarBinary(..)
        | Op::ScalarNegate(_)
        | Op::MinOf(..)
        | Op::MaxOf(..)
        | Op::Matrix(_) => {
            let error = Err(Error::invalid("expected an instant vector"));
            futures::stream::once(async { error }).boxed()
        }
    }
}

fn empty<'a>() -> BatchStream<'a> {
    futures::stream::empty().boxed()
}

/// Evaluates the operators that produce their whole result as a single batch.
async fn single_batch<'a>(ctx: &'a Context<'a>, node: &'a Node) -> Result<Batch, Error> {
    ctx.check()?;
    match &node.op {
        Op::VectorOf(s) => {
            let scalars = scalar::scalar(ctx, s).await?;
            let mut row = Row::empty(varve_model::Labels::empty(), node.grid.steps);
            row.floats.copy_from_slice(scalars.values());
            ctx.batch(vec![row])
        }
        Op::Absent(arg, labels) => absent::absent(ctx, node, arg, labels).await,
        Op::AbsentOverTime(source, labels) => range::absent(ctx, node, source, labels).await,
        Op::LabelReplace(call) => labels::replace(ctx, call).await,
        Op::LabelJoin(call) => labels::join(ctx, call).await,
        Op::Sort { arg, descending } => sort::by_value(ctx, node, arg, *descending).await,
        Op::SortByLabel { arg, labels, descending } => {
            sort::by_label(ctx, node, arg, labels, *descending).await
        }
        Op::Info(call) => info::info(ctx, node, call).await,
        Op::VectorBinary(b) if ctx.shard.is_some() => shard::join(ctx, node, b).await,
        Op::VectorBinary(_) | Op::VectorScalar(_) => binary::chain(ctx, node).await,
        Op::Aggregate(a) => match shard::aggregate(ctx, node).await? {
            Some(merged) => Ok(merged),
            None => aggregate::aggregate(ctx, node, a).await,
        },
        _ => Err(Error::invalid("expected an instant vector")),
    }
}

/// Evaluates `inner` once and repeats its result at every step.
fn invariant<'a>(ctx: &'a Context<'a>, node: &'a Node, inner: &'a Node) -> BatchStream<'a> {
    let steps = node.grid.steps;
    let stream = vector(ctx, inner).and_then(move |batch| async move {
        let _cells_guard = ctx.reserve_cells(batch.rows.len(), steps)?;
        let rows = batch.rows.iter().map(|once| {
            ctx.check()?;
            let mut row = Row::empty(once.labels.clone(), steps);
            row.drop_name = once.drop_name;
            (0..steps).for_each(|step| row.set(step, once.cell(0)));
            Ok(row)
        });
        ctx.batch(rows.collect::<Result<_, Error>>()?)
    });
    stream.boxed()
}

/// Evaluates a vector node and collects the result into a single batch.
pub(crate) async fn collect_vector<'a>(
    ctx: &'a Context<'a>,
    node: &'a Node,
) -> Result<Batch, Error> {
    collect_batch(ctx, vector(ctx, node)).await
}
