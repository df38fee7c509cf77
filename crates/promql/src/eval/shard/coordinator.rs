//! Divides aggregations into hash ranges and merges their partial results.
//!
//! Results are merged in the order of their ranges as they arrive. The coordinator holds only the
//! merged result and the results of the shards in flight.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt, try_join_all};
use futures::stream::{BoxStream, StreamExt};
use varve_model::{Error, HashRange};

use super::label_check::LabelCheck;
use super::report::Report;
use super::{dispatch, encode_query, operand};
use crate::ast::AggregateOp;
use crate::classic;
use crate::codec::{Codec, encode_bytes, malformed};
use crate::engine::Query;
use crate::eval::aggregate::partial;
use crate::eval::attempt::Restart;
use crate::eval::collect_vector;
use crate::eval::context::Context;
use crate::eval::row::Batch;
use crate::eval::sample_stats::Counts;
use crate::plan::{Node, NodeId, Plan, Shardable};
use crate::source::{MAX_SHARD_REQUEST_BYTES, ShardOutput, ShardPlan, ShardTask, Sharder};

/// Number of aggregations whose shards are planned concurrently when the query starts. The others
/// are planned when they are evaluated, because planning may start a read.
const PLANNED_IN_ADVANCE: usize = 4;

/// The state that a query needs to shard its aggregations.
pub(crate) struct Coordinator {
    sharder: Arc<dyn Sharder>,
    /// The start of every request.
    encoded_query: Vec<u8>,
    hash_labels: bool,
    /// The number of steps of each grid of the plan.
    scope_steps: Vec<usize>,
    /// The plans that were made in advance, by the plan node of the aggregation.
    plans: HashMap<NodeId, Option<ShardPlan>>,
    /// The selectors that shards may read instead of the coordinator.
    selectors: HashSet<NodeId>,
}

impl Coordinator {
    /// Enables sharding in `ctx` if the plan has an aggregation that can be sharded.
    pub(crate) async fn install(
        ctx: &Context<'_>,
        (query, plan): (&Query, &Plan),
        sharder: &Arc<dyn Sharder>,
        hash_labels: bool,
    ) -> Result<(), Error> {
        let targets = plan.shardable();
        if targets.is_empty() {
            return Ok(());
        }
        let first = targets.iter().take(PLANNED_IN_ADVANCE);
        let pending: Vec<_> = first.map(|target| plan_shards(ctx, sharder, target)).collect();
        let plans = try_join_all(pending).await?;
        let plans: HashMap<_, _> = targets.iter().map(|target| target.node.id).zip(plans).collect();
        let may_be_sharded = targets.iter().filter(|t| plans.get(&t.node.id) != Some(&None));
        let selectors: HashSet<_> = may_be_sharded.map(|target| target.selector).collect();
        if selectors.is_empty() {
            return Ok(());
        }
        ctx.coordinator.get_or_init(|| Self {
            sharder: Arc::clone(sharder),
            encoded_query: encode_query(ctx.options, query),
            hash_labels: hash_labels || plan.converts_histograms,
            scope_steps: plan.scopes.iter().map(|scope| scope.grid.steps).collect(),
            plans,
            selectors,
        });
        Ok(())
    }

    /// Returns whether shards may read the series of a selector, so that prefetching is useless.
    pub(crate) fn may_shard(&self, selector: NodeId) -> bool {
        self.selectors.contains(&selector)
    }

    async fn evaluate(
        &self,
        ctx: &Context<'_>,
        target: &Shardable<'_>,
        ShardPlan { shards, concurrency, .. }: ShardPlan,
    ) -> Result<Batch, Error> {
        let request = self.request(ctx, target).await?;
        let _request_guard = ctx.reserve(request.len(), 0)?;
        let bits = shards.clamp(1, 1 << HashRange::MAX_BITS).next_power_of_two().ilog2();
        let mut tasks = Vec::new();
        for range in HashRange::ALL.split(bits) {
            let selections = classic::selections(ctx.options, target.selection.clone());
            tasks.push(ShardTask { range, selections, request: request.clone() });
        }
        let outputs = dispatch(ctx, target.node.id, &self.sharder, (tasks, concurrency));
        let mut labels = LabelCheck::default();
        let partials = self.partials(ctx, outputs, &mut labels);
        let merged = partial::merge(ctx, target.node, target.aggregation, partials).await?;
        let has_one_step = self.scope_steps.iter().all(|steps| *steps == 1);
        labels.verify(ctx, has_one_step && !ctx.options.delayed_name_removal)?;
        Ok(merged)
    }

    /// Evaluates the operands that every shard needs, and returns the request for the shards.
    async fn request(&self, ctx: &Context<'_>, target: &Shardable<'_>) -> Result<Bytes, Error> {
        let mut request = self.encoded_query.clone();
        (Some(target.node.id), self.hash_labels).encode(&mut request);
        for join in &target.joins {
            let (_, one) = join.sides();
            let batch = collect_vector(ctx, one).await?;
            one.id.encode(&mut request);
            encode_bytes(&operand::encode(ctx, join, &batch.rows)?, &mut request);
            if request.len() > MAX_SHARD_REQUEST_BYTES {
                return Err(ctx.restart(Restart::Unsharded(None)));
            }
        }
        Ok(request.into())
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
            for (scope, (counts, steps)) in counts.iter().zip(&self.scope_steps).enumerate() {
                match (counts.touched.len(), counts.read.len()) {
                    (0, 0) => {}
                    lengths if lengths == (*steps, *steps) => ctx.count(scope, counts)?,
                    _ => return Err(malformed()),
                }
            }
            labels.merge(ctx, &mut input)?;
            Ok(ShardOutput { data: data.slice(data.len() - input.len()..), reserved })
        };
        outputs.map(partial).boxed()
    }
}

fn plan_shards(
    ctx: &Context<'_>,
    sharder: &Arc<dyn Sharder>,
    target: &Shardable<'_>,
) -> BoxFuture<'static, Result<Option<ShardPlan>, Error>> {
    // Shards break ties in label order, but converted series follow all stored series.
    if ctx.converts_histograms
        && matches!(target.aggregation.op, AggregateOp::Topk | AggregateOp::Bottomk)
    {
        return std::future::ready(Ok(None)).boxed();
    }
    sharder.plan(ctx.requests(target.selector, target.selection.clone()))
}

/// Evaluates an aggregation in shards. Returns `None` if it is small or cannot be sharded.
pub(crate) fn aggregate<'a>(
    ctx: &'a Context<'a>,
    node: &'a Node,
) -> BoxFuture<'a, Result<Option<Batch>, Error>> {
    async move {
        let Some(coordinator) = ctx.coordinator.get() else { return Ok(None) };
        let Some(target) = node.shardable() else { return Ok(None) };
        let shards = match coordinator.plans.get(&node.id) {
            Some(shards) => *shards,
            None => plan_shards(ctx, &coordinator.sharder, &target).await?,
        };
        let Some(shards) = shards else { return Ok(None) };
        match coordinator.evaluate(ctx, &target, shards).await {
            // The query may have several errors, and only an evaluation in query order finds the
            // error that Prometheus reports. An unsharded query may also need less memory, because
            // each concurrent shard can hold the state of all groups.
            Err(error) if error.kind.is_execution() => {
                Err(ctx.restart(Restart::Unsharded(Some(error))))
            }
            result => result.map(Some),
        }
    }
    .boxed()
}
