//! Divides aggregations into hash ranges and merges their partial results.
//!
//! Results are merged in the order of their ranges as they arrive. The coordinator holds only the
//! merged result and the results of the shards in flight.

use std::collections::{HashMap, HashSet};
use std::slice;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures::SinkExt;
use futures::channel::mpsc;
use futures::future::{BoxFuture, FutureExt, try_join, try_join_all};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use varve_model::{Error, HashRange};

use super::label_check::LabelCheck;
use super::report::Report;
use super::{dispatch, encode_query, group, operand};
use crate::annotations::Annotations;
use crate::ast::AggregateOp;
use crate::codec::{Codec, decode_bytes, encode_bytes, malformed};
use crate::engine::Query;
use crate::eval::aggregate::partial;
use crate::eval::attempt::Restart;
use crate::eval::collect_vector;
use crate::eval::context::{Context, locked};
use crate::eval::row::Batch;
use crate::eval::sample_stats::Counts;
use crate::eval::stream::BatchStream;
use crate::plan::{Flow, Node, NodeId, Plan, Shardable};
use crate::source::{
    MAX_SHARD_REQUEST_BYTES, Reservation, SelectRequest, ShardOutput, ShardPlan, ShardTask, Sharder,
};

/// Number of groups whose shards are planned concurrently when the query starts. The others are
/// planned when they are evaluated, because planning may start a read.
const PLANNED_IN_ADVANCE: usize = 4;

/// The state that a query needs to shard its aggregations.
pub(crate) struct Coordinator {
    sharder: Arc<dyn Sharder>,
    /// The start of every request.
    encoded_query: Vec<u8>,
    hash_labels: bool,
    /// The number of steps of each grid of the plan.
    scope_steps: Vec<usize>,
    /// The plans that were made in advance, by the plan node of the group's first aggregation.
    plans: HashMap<NodeId, Option<ShardPlan>>,
    /// The selectors that shards may read instead of the coordinator.
    selectors: HashSet<NodeId>,
    /// The results of the groups of several plan nodes, by plan node.
    early_results: Mutex<HashMap<NodeId, EarlyResult>>,
}

/// The result of a plan node that was evaluated before its turn, with its side effects.
struct EarlyResult {
    batch: Batch,
    annotations: Annotations,
    counts: Vec<Counts>,
    peak_samples: u64,
}

impl Coordinator {
    /// Enables sharding in `ctx` if the plan has an aggregation that can be sharded. Evaluates the large
    /// groups of several plan nodes.
    pub(crate) async fn install(
        ctx: &Context<'_>,
        (query, plan): (&Query, &Plan),
        sharder: &Arc<dyn Sharder>,
        hash_labels: bool,
    ) -> Result<(), Error> {
        let groups = group::find(ctx, plan);
        let first = groups.iter().take(PLANNED_IN_ADVANCE);
        let pending: Vec<_> = first.map(|group| plan_shards(ctx, sharder, group)).collect();
        let plans = try_join_all(pending).await?;
        let plans: HashMap<_, _> = groups.iter().map(|group| group[0].node.id).zip(plans).collect();
        let may_be_sharded = groups.iter().filter(|g| plans.get(&g[0].node.id) != Some(&None));
        let selectors: HashSet<_> = may_be_sharded.flatten().map(|one| one.selector).collect();
        if selectors.is_empty() {
            return Ok(());
        }
        let this = ctx.coordinator.get_or_init(|| Self {
            sharder: Arc::clone(sharder),
            encoded_query: encode_query(ctx.options, query),
            hash_labels: hash_labels || plan.converts_histograms,
            scope_steps: plan.scopes.iter().map(|scope| scope.grid.steps).collect(),
            plans,
            selectors,
            early_results: Mutex::default(),
        });
        for group in &groups {
            if group.len() > 1 {
                this.evaluate_early(ctx, plan, group).await?;
            }
        }
        Ok(())
    }

    /// Returns whether shards may read the series of a selector, so that prefetching is useless.
    pub(crate) fn may_shard(&self, selector: NodeId) -> bool {
        self.selectors.contains(&selector)
    }

    /// Evaluates a group unless it is small, and keeps the results.
    async fn evaluate_early(
        &self,
        ctx: &Context<'_>,
        plan: &Plan,
        group: &[Shardable<'_>],
    ) -> Result<(), Error> {
        let contexts: Vec<_> = group.iter().map(|_| ctx.detached(plan)).collect();
        let batches = self.evaluate(&contexts, group).await?;
        for ((target, own), batch) in group.iter().zip(&contexts).zip(batches) {
            let (annotations, counts) = (own.take_annotations(), own.take_counts());
            let result =
                EarlyResult { batch, annotations, counts, peak_samples: own.peak_samples() };
            locked(&self.early_results).insert(target.node.id, result);
        }
        Ok(())
    }

    /// Takes the early result of a plan node, if any, and adds its side effects to the query.
    fn take_early_result(&self, ctx: &Context<'_>, node: &Node) -> Result<Option<Batch>, Error> {
        let Some(result) = locked(&self.early_results).remove(&node.id) else { return Ok(None) };
        let EarlyResult { batch: Batch { rows, guard }, annotations, counts, peak_samples } =
            result;
        annotations.into_iter().for_each(|annotation| ctx.annotate(annotation));
        ctx.record_peak_samples(peak_samples);
        self.count(ctx, &counts)?;
        drop(guard);
        ctx.batch(rows).map(Some)
    }

    /// Evaluates each plan node of a group in its own context. Returns no batches if the group is small.
    async fn evaluate(
        &self,
        contexts: &[Context<'_>],
        group: &[Shardable<'_>],
    ) -> Result<Vec<Batch>, Error> {
        let ctx = &contexts[0];
        let shards = match self.plans.get(&group[0].node.id) {
            Some(shards) => *shards,
            None => plan_shards(ctx, &self.sharder, group).await?,
        };
        let Some(shards) = shards else { return Ok(Vec::new()) };
        match self.run_shards(contexts, group, shards).await {
            // The query may have several errors, and only an evaluation in query order finds the
            // error that Prometheus reports. An unsharded query may also need less memory, because
            // each concurrent shard can hold the state of all groups.
            Err(error) if error.kind.is_execution() => {
                Err(ctx.restart(Restart::Unsharded(Some(error))))
            }
            result => result,
        }
    }

    async fn run_shards(
        &self,
        contexts: &[Context<'_>],
        group: &[Shardable<'_>],
        ShardPlan { shards, concurrency, .. }: ShardPlan,
    ) -> Result<Vec<Batch>, Error> {
        let (ctx, first) = (&contexts[0], &group[0]);
        let request = self.request(contexts, group).await?;
        let _request_guard = ctx.reserve(request.len(), 0)?;
        let bits = shards.clamp(1, 1 << HashRange::MAX_BITS).next_power_of_two().ilog2();
        let selections: Vec<_> = requests(ctx, group).into_iter().map(|r| r.selection).collect();
        let task =
            |range| ShardTask { range, selections: selections.clone(), request: request.clone() };
        let tasks = HashRange::ALL.split(bits).map(task).collect();
        let outputs = dispatch(ctx, first.node.id, &self.sharder, (tasks, concurrency));
        let (mut senders, mut merges) = (Vec::new(), Vec::new());
        for (ctx, target) in contexts.iter().zip(group) {
            let (sender, parts) = mpsc::channel(0);
            senders.push(sender);
            merges.push(self.merge(ctx, target, parts.map(Ok).boxed()));
        }
        Ok(try_join(distribute(outputs, senders), try_join_all(merges)).await?.1)
    }

    /// Merges the parts of all shards for one plan node.
    async fn merge(
        &self,
        ctx: &Context<'_>,
        target: &Shardable<'_>,
        parts: BoxStream<'static, Result<ShardOutput, Error>>,
    ) -> Result<Batch, Error> {
        let mut labels = LabelCheck::default();
        let partials = self.partials(ctx, parts, &mut labels);
        let merged = match target.aggregation {
            Some(aggregation) => partial::merge(ctx, target.node, aggregation, partials).await?,
            None => super::series::merge(ctx, target.node, partials).await?,
        };
        let has_one_step = self.scope_steps.iter().all(|steps| *steps == 1);
        labels.verify(ctx, has_one_step && !ctx.options.delayed_name_removal)?;
        Ok(merged)
    }

    /// Evaluates the operands that every shard needs, and returns the request for the shards.
    async fn request(
        &self,
        contexts: &[Context<'_>],
        group: &[Shardable<'_>],
    ) -> Result<Bytes, Error> {
        let mut request = self.encoded_query.clone();
        let node_ids: Vec<NodeId> = group.iter().map(|target| target.node.id).collect();
        (node_ids, self.hash_labels).encode(&mut request);
        for (ctx, target) in contexts.iter().zip(group) {
            for join in &target.joins {
                let (_, one) = join.sides();
                let batch = collect_vector(ctx, one).await?;
                one.id.encode(&mut request);
                encode_bytes(&operand::encode(ctx, join, &batch.rows)?, &mut request);
                if request.len() > MAX_SHARD_REQUEST_BYTES {
                    return Err(ctx.restart(Restart::Unsharded(None)));
                }
            }
        }
        Ok(request.into())
    }

    /// Adds the sample counts of each grid to the query.
    fn count(&self, ctx: &Context<'_>, counts: &[Counts]) -> Result<(), Error> {
        for (scope, (counts, steps)) in counts.iter().zip(&self.scope_steps).enumerate() {
            match (counts.touched.len(), counts.read.len()) {
                (0, 0) => {}
                lengths if lengths == (*steps, *steps) => ctx.count(scope, counts)?,
                _ => return Err(malformed()),
            }
        }
        Ok(())
    }

    /// Adds the side effects of each output to the query, and yields the remaining partial result.
    fn partials<'a>(
        &'a self,
        ctx: &'a Context<'a>,
        outputs: BoxStream<'a, Result<ShardOutput, Error>>,
        labels: &'a mut LabelCheck,
    ) -> BoxStream<'a, Result<ShardOutput, Error>> {
        let partial = move |output: Result<ShardOutput, Error>| {
            let ShardOutput { data, reserved } = output?;
            let mut input = &data[..];
            if !bool::decode(&mut input)? {
                let error = Option::<String>::decode(&mut input)?.map(Error::execution);
                return Err(ctx.restart(Restart::Unsharded(error)));
            }
            let (report, counts) = <(Report, Vec<Counts>)>::decode(&mut input)?;
            report.add_to(ctx, true);
            self.count(ctx, &counts)?;
            labels.merge(ctx, &mut input)?;
            Ok(ShardOutput { data: data.slice(data.len() - input.len()..), reserved })
        };
        outputs.map(partial).boxed()
    }
}

/// Sends each part of the outputs to the merge of its plan node.
async fn distribute(
    mut outputs: BoxStream<'static, Result<ShardOutput, Error>>,
    mut merges: Vec<mpsc::Sender<ShardOutput>>,
) -> Result<(), Error> {
    while let Some(ShardOutput { data, reserved }) = outputs.try_next().await? {
        let (budget, mut input) = (Arc::clone(reserved.budget()), &data[..]);
        drop(reserved);
        let mut parts = Vec::new();
        for _ in &merges {
            let data = data.slice_ref(decode_bytes(&mut input)?);
            parts.push(ShardOutput { reserved: Reservation::new(&budget, data.len())?, data });
        }
        for (merge, part) in merges.iter_mut().zip(parts) {
            // A merge ends early only if it fails, and its error then fails the query.
            let _ = merge.send(part).await;
        }
    }
    Ok(())
}

fn plan_shards(
    ctx: &Context<'_>,
    sharder: &Arc<dyn Sharder>,
    group: &[Shardable<'_>],
) -> BoxFuture<'static, Result<Option<ShardPlan>, Error>> {
    // Shards break ties in label order, but converted series follow all stored series.
    let breaks_ties = |one: &Shardable<'_>| {
        one.aggregation.is_some_and(|a| matches!(a.op, AggregateOp::Topk | AggregateOp::Bottomk))
    };
    if ctx.converts_histograms && group.iter().any(breaks_ties) {
        return std::future::ready(Ok(None)).boxed();
    }
    sharder.plan(requests(ctx, group))
}

/// Returns the storage requests of a group, once for equal matchers and time ranges.
#[expect(clippy::mutable_key_type, reason = "the hash of a matcher ignores its regex cache")]
fn requests(ctx: &Context<'_>, group: &[Shardable<'_>]) -> Vec<SelectRequest> {
    let mut seen = HashSet::new();
    let distinct = group.iter().filter(|Shardable { selection, .. }| {
        seen.insert((&selection.matchers, selection.range.start, selection.range.end))
    });
    distinct.flat_map(|one| ctx.requests(one.selector, one.selection.clone())).collect()
}

/// Returns whether shards have returned the output series of a selector or range function.
pub(crate) fn has_series(ctx: &Context<'_>, node: &Node) -> bool {
    ctx.coordinator.get().is_some_and(|coordinator| {
        matches!(node.flow(), Flow::Stored)
            && locked(&coordinator.early_results).contains_key(&node.id)
    })
}

/// Returns the output series of a selector or range function, if shards have returned them.
pub(crate) fn series<'a>(ctx: &'a Context<'a>, node: &'a Node) -> Option<BatchStream<'a>> {
    let coordinator = ctx.coordinator.get().filter(|_| has_series(ctx, node))?;
    let batch = async move { coordinator.take_early_result(ctx, node)?.ok_or_else(malformed) };
    Some(stream::once(batch).boxed())
}

/// Evaluates an aggregation in shards. Returns `None` if it is small or cannot be sharded.
pub(crate) fn aggregate<'a>(
    ctx: &'a Context<'a>,
    node: &'a Node,
) -> BoxFuture<'a, Result<Option<Batch>, Error>> {
    async move {
        let Some(coordinator) = ctx.coordinator.get() else { return Ok(None) };
        let Some(target) = node.shardable() else { return Ok(None) };
        if ctx.read_of(target.selector).1 > 1 {
            return coordinator.take_early_result(ctx, node);
        }
        Ok(coordinator.evaluate(slice::from_ref(ctx), slice::from_ref(&target)).await?.pop())
    }
    .boxed()
}
