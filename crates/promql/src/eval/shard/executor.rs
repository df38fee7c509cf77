//! Evaluates one shard for a coordinator.
//!
//! The output has one length-prefixed part for each plan node of the group.
//! A part starts with a flag that is true if the shard has a partial result.
//! The report, the sample counts, the label summaries and the partial result follow. Otherwise, the
//! flag is followed by the message of the PromQL error, if there is one.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, PoisonError};

use varve_model::{Error, ErrorKind};

use super::label_check::LabelCheck;
use super::report::Report;
use super::{days, operand, series};
use crate::ast::Cardinality;
use crate::codec::{Codec, decode_bytes, encode_bytes, malformed};
use crate::eval::aggregate::partial;
use crate::eval::attempt::Restart;
use crate::eval::binary::apply_vectors;
use crate::eval::collect_vector;
use crate::eval::context::{Context, Environment};
use crate::eval::root::{NodeKey, Root, Target};
use crate::eval::row::Batch;
use crate::eval::shared_reads::{SharedReads, Sharing};
use crate::plan::{Node, Op, Shardable, VectorBinary};

/// The state of a shard of an aggregation while it is evaluated.
pub(crate) struct Shard<'a> {
    /// The encoded "one" side of each join, by its plan node.
    operands: &'a HashMap<NodeKey, &'a [u8]>,
    labels: Mutex<LabelCheck>,
    /// Whether the coordinator has requested the hashes of all label sets.
    hash_labels: bool,
}

/// Evaluates a shard and returns its encoded output. `request` holds the bytes after the queries.
pub(crate) async fn run(
    env: &Environment<'_>,
    roots: &[Root<'_>],
    mut request: &[u8],
) -> Result<Vec<u8>, Error> {
    let nodes = Vec::<NodeKey>::decode(&mut request)?;
    if nodes.is_empty() {
        return days::encode(env, roots).await;
    }
    let hash_labels = bool::decode(&mut request)?;
    let mut operands = HashMap::new();
    while !request.is_empty() {
        operands.insert(NodeKey::decode(&mut request)?, decode_bytes(&mut request)?);
    }
    let mut candidates = HashMap::new();
    for root in roots {
        candidates.extend(root.aggregations().chain(root.series()).map(|one| (one.node(), one)));
    }
    let targets: Option<Vec<_>> = nodes.iter().map(|node| candidates.remove(node)).collect();
    let targets = targets.ok_or_else(malformed)?;
    let selectors: HashSet<NodeKey> = targets.iter().map(Target::selector).collect();
    let is_read = |selector: NodeKey| selectors.contains(&selector);
    // A node that restarts must see the same samples again.
    let reads = SharedReads::find(env.options, (roots, is_read), Sharing::Overlapping, true);
    let mut out = Vec::new();
    for Target { root, shardable } in &targets {
        let part =
            evaluate(env, &roots[*root], (shardable, &reads), (&operands, hash_labels)).await?;
        encode_bytes(&part, &mut out);
    }
    Ok(out)
}

/// Evaluates one plan node of a group and returns its part of the output.
async fn evaluate(
    env: &Environment<'_>,
    root: &Root<'_>,
    (target, reads): (&Shardable<'_>, &Arc<SharedReads>),
    (operands, hash_labels): (&HashMap<NodeKey, &[u8]>, bool),
) -> Result<Vec<u8>, Error> {
    let (mut out, mut buffer_ranges) = (Vec::new(), false);
    loop {
        let shard = Shard { operands, labels: Mutex::default(), hash_labels };
        let ctx = Context::new(env, root, buffer_ranges).for_shard(&shard, reads);
        let result = match target.aggregation {
            Some(aggregation) => partial::encode(&ctx, target.node, aggregation).await,
            None => series::encode(&ctx, target.node).await,
        };
        let error = match result {
            Ok(partial) => {
                true.encode(&mut out);
                (Report::take(&ctx, &root.plan), ctx.take_counts()).encode(&mut out);
                let mut labels = shard.labels.lock().unwrap_or_else(PoisonError::into_inner);
                std::mem::take(&mut *labels).encode(hash_labels, &mut out);
                out.extend(partial);
                return Ok(out);
            }
            Err(error) => error,
        };
        let message = match ctx.take_restart() {
            Some(Restart::Buffered) => {
                buffer_ranges = true;
                continue;
            }
            Some(_) => None,
            None if error.kind == ErrorKind::Execution => Some(error.message),
            None => return Err(error),
        };
        (false, message).encode(&mut out);
        return Ok(out);
    }
}

/// Records the labels of a node's batch if this is a shard.
pub(crate) fn check_labels(ctx: &Context<'_>, node: &Node, batch: &Batch) -> Result<(), Error> {
    let Some(shard) = ctx.shard.filter(|_| !matches!(node.op, Op::Select(_))) else {
        return Ok(());
    };
    let mut labels = shard.labels.lock().unwrap_or_else(PoisonError::into_inner);
    labels.record(ctx, node.id, &batch.rows, shard.hash_labels)
}

/// Joins the series of a shard with the operand that the coordinator sent.
pub(crate) async fn join(
    ctx: &Context<'_>,
    node: &Node,
    join: &VectorBinary,
) -> Result<Batch, Error> {
    let (many, one) = join.sides();
    let encoded = ctx
        .shard
        .and_then(|shard| shard.operands.get(&(ctx.root, one.id)))
        .ok_or_else(malformed)?;
    let many = collect_vector(ctx, many).await?;
    let one = operand::decode(ctx, join, &many.rows, encoded)?;
    match join.matching.card {
        Cardinality::OneToMany => apply_vectors(ctx, node, join, one, many),
        _ => apply_vectors(ctx, node, join, many, one),
    }
}
