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
use super::{dispatch, encode_queries, group, operand};
use crate::annotations::Annotations;
use crate::ast::AggregateOp;
use crate::codec::{Codec, decode_bytes, encode_bytes, malformed};
use crate::engine::Query;
use crate::eval::aggregate::partial;
use crate::eval::attempt::Restart;
use crate::eval::collect_vector;
use crate::eval::context::{Context, locked};
use crate::eval::root::{NodeKey, Root, Target};
use crate::eval::row::Batch;
use crate::eval::sample_stats::Counts;
use crate::eval::stream::BatchStream;
use crate::plan::{Flow, Node, Shardable};
use crate::source::{
    MAX_SHARD_REQUEST_BYTES, Reservation, SelectRequest, ShardOutput, ShardPlan, ShardTask, Sharder,
};

/// Number of groups whose shards are planned concurrently when the query starts. The others are
/// planned when they are evaluated, because planning may start a read.
const PLANNED_IN_ADVANCE: usize = 4;

/// The state that the roots of an evaluation need to shard their aggregations.
pub(crate) struct Coordinator {
    sharder: Arc<dyn Sharder>,
    /// The query of each root.
    queries: Vec<Query>,
    hash_labels: bool,
    /// The number of steps of each grid, by root.
    scope_steps: Vec<Vec<usize>>,
    /// The plans that were made in advance, by the plan node of the group's first aggregation.
    plans: HashMap<NodeKey, Option<ShardPlan>>,
    /// The selectors that shards may read instead of the coordinator.
    selectors: HashSet<NodeKey>,
    /// The results of the groups of several plan nodes, by plan node.
    early_results: Mutex<HashMap<NodeKey, EarlyResult>>,
}

/// The result of a plan node that was evaluated before its turn, with its side effects.
struct EarlyResult {
    batch: Batch,
    annotations: Annotations,
    counts: Vec<Counts>,
    peak_samples: u64,
}

impl Coordinator {
    /// Enables sharding in `contexts` if a root has an aggregation that can be sharded. Evaluates the
    /// large groups of several plan nodes.
    pub(crate) async fn install(
        contexts: &[Context<'_>],
        roots: &[Root<'_>],
        sharder: &Arc<dyn Sharder>,
        hash_labels: bool,
    ) -> Result<(), Error> {
        let groups = group::find(contexts, roots);
        let mut pending = Vec::new();
        for group in groups.iter().take(PLANNED_IN_ADVANCE) {
            let own = group.iter().map(|target| &contexts[target.root]);
            pending.push(plan_shards(own, sharder, group));
        }
        let plans = try_join_all(pending).await?;
        let plans: HashMap<_, _> = groups.iter().map(|group| group[0].node()).zip(plans).collect();
        let may_be_sharded = groups.iter().filter(|g| plans.get(&g[0].node()) != Some(&None));
        let selectors: HashSet<_> = may_be_sharded.flatten().map(Target::selector).collect();
        if selectors.is_empty() {
            return Ok(());
        }
        let steps = |root: &Root<'_>| root.plan.scopes.iter().map(|one| one.grid.steps).collect();
        let this = Arc::new(Self {
            sharder: Arc::clone(sharder),
            queries: roots.iter().map(|root| root.query.clone()).collect(),
            hash_labels: hash_labels || roots.iter().any(|root| root.plan.converts_histograms),
            scope_steps: roots.iter().map(steps).collect(),
            plans,
            selectors,
            early_results: Mutex::default(),
        });
        for ctx in contexts {
            ctx.coordinator.get_or_init(|| Arc::clone(&this));
        }
        for group in &groups {
            if group.len() > 1 {
                let detached =
                    |one: &Target<'_>| contexts[one.root].detached(&roots[one.root].plan);
                this.evaluate_early(group.iter().map(detached).collect(), group).await?;
            }
        }
        Ok(())
    }

    /// Returns whether shards may read the series of a selector, so that prefetching is useless.
    pub(crate) fn may_shard(&self, selector: NodeKey) -> bool {
        self.selectors.contains(&selector)
    }

    /// Evaluates a group unless it is small, and keeps the results.
    async fn evaluate_early(
        &self,
        contexts: Vec<Context<'_>>,
        group: &[Target<'_>],
    ) -> Result<(), Error> {
        let batches = self.evaluate(&contexts, group).await?;
        for ((target, own), batch) in group.iter().zip(&contexts).zip(batches) {
            let (annotations, counts) = (own.take_annotations(), own.take_counts());
            let result =
                EarlyResult { batch, annotations, counts, peak_samples: own.peak_samples() };
            locked(&self.early_results).insert(target.node(), result);
        }
        Ok(())
    }

    /// Takes the early result of a plan node, if any, and adds its side effects to the query.
    fn take_early_result(&self, ctx: &Context<'_>, node: &Node) -> Result<Option<Batch>, Error> {
        let Some(result) = locked(&self.early_results).remove(&(ctx.root, node.id)) else {
            return Ok(None);
        };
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
        group: &[Target<'_>],
    ) -> Result<Vec<Batch>, Error> {
        let ctx = &contexts[0];
        let shards = match self.plans.get(&group[0].node()) {
            Some(shards) => *shards,
            None => plan_shards(contexts.iter(), &self.sharder, group).await?,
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
        group: &[Target<'_>],
        ShardPlan { shards, concurrency, .. }: ShardPlan,
    ) -> Result<Vec<Batch>, Error> {
        let (ctx, first) = (&contexts[0], &group[0].shardable);
        let request = self.request(contexts, group).await?;
        let _request_guard = ctx.reserve(request.len(), 0)?;
        let bits = shards.clamp(1, 1 << HashRange::MAX_BITS).next_power_of_two().ilog2();
        let selections: Vec<_> =
            requests(contexts.iter(), group).into_iter().map(|r| r.selection).collect();
        let task =
            |range| ShardTask { range, selections: selections.clone(), request: request.clone() };
        let tasks = HashRange::ALL.split(bits).map(task).collect();
        let outputs = dispatch(ctx, first.node.id, &self.sharder, (tasks, concurrency));
        let (mut senders, mut merges) = (Vec::new(), Vec::new());
        for (ctx, target) in contexts.iter().zip(group) {
            let (sender, parts) = mpsc::channel(0);
            senders.push(sender);
            merges.push(self.merge(ctx, &target.shardable, parts.map(Ok).boxed()));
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
        let has_one_step = self.scope_steps[ctx.root].iter().all(|steps| *steps == 1);
        labels.verify(ctx, has_one_step && !ctx.options.delayed_name_removal)?;
        Ok(merged)
    }

    /// Evaluates the operands that every shard needs, and returns the request for the shards.
    async fn request(
        &self,
        contexts: &[Context<'_>],
        group: &[Target<'_>],
    ) -> Result<Bytes, Error> {
        let mut roots: Vec<usize> = group.iter().map(|target| target.root).collect();
        roots.sort_unstable();
        roots.dedup();
        let queries: Vec<_> = roots.iter().map(|root| &self.queries[*root]).collect();
        let mut request = encode_queries(contexts[0].options, &queries);
        // The shard has only the roots of the group.
        let in_shard = |(root, id): NodeKey| (roots.partition_point(|other| *other < root), id);
        let nodes: Vec<NodeKey> = group.iter().map(|target| in_shard(target.node())).collect();
        (nodes, self.hash_labels).encode(&mut request);
        for (ctx, target) in contexts.iter().zip(group) {
            for join in &target.shardable.joins {
                let (_, one) = join.sides();
                let batch = collect_vector(ctx, one).await?;
                in_shard((target.root, one.id)).encode(&mut request);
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
        for (scope, (counts, steps)) in counts.iter().zip(&self.scope_steps[ctx.root]).enumerate() {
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

/// Plans the shards of a group. `contexts` has the context of each plan node.
fn plan_shards<'a>(
    contexts: impl Iterator<Item = &'a Context<'a>> + Clone,
    sharder: &Arc<dyn Sharder>,
    group: &[Target<'_>],
) -> BoxFuture<'static, Result<Option<ShardPlan>, Error>> {
    // Shards break ties in label order, but converted series follow all stored series.
    let breaks_ties = |Target { shardable: one, .. }: &Target<'_>| {
        one.aggregation.is_some_and(|a| matches!(a.op, AggregateOp::Topk | AggregateOp::Bottomk))
    };
    if contexts.clone().any(|ctx| ctx.converts_histograms) && group.iter().any(breaks_ties) {
        return std::future::ready(Ok(None)).boxed();
    }
    sharder.plan(requests(contexts, group))
}

/// Returns the storage requests of a group, once for equal matchers and time ranges.
#[expect(clippy::mutable_key_type, reason = "the hash of a matcher ignores its regex cache")]
fn requests<'a>(
    contexts: impl Iterator<Item = &'a Context<'a>>,
    group: &[Target<'_>],
) -> Vec<SelectRequest> {
    let mut seen = HashSet::new();
    let all = contexts.zip(group.iter().map(|target| &target.shardable));
    let distinct = all.filter(|(_, Shardable { selection, .. })| {
        seen.insert((&selection.matchers, selection.range.start, selection.range.end))
    });
    distinct.flat_map(|(ctx, one)| ctx.requests(one.selector, one.selection.clone())).collect()
}

/// Returns whether shards have returned the output series of a selector or range function.
pub(crate) fn has_series(ctx: &Context<'_>, node: &Node) -> bool {
    ctx.coordinator.get().is_some_and(|coordinator| {
        matches!(node.flow(), Flow::Stored)
            && locked(&coordinator.early_results).contains_key(&(ctx.root, node.id))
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
        let Some(shardable) = node.shardable() else { return Ok(None) };
        if ctx.read_of(shardable.selector).1 > 1 {
            return coordinator.take_early_result(ctx, node);
        }
        let target = Target { root: ctx.root, shardable };
        Ok(coordinator.evaluate(slice::from_ref(ctx), slice::from_ref(&target)).await?.pop())
    }
    .boxed()
}
