//! Evaluates one shard for a coordinator.
//!
//! The output has one length-prefixed part for each aggregation of the group.
//! A part starts with a flag that is true if the shard has a partial result.
//! The report, the sample counts, the label summaries and the partial result follow. Otherwise, the
//! flag is followed by the message of the PromQL error, if there is one.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use varve_model::{Error, ErrorKind};

use super::label_check::LabelCheck;
use super::report::Report;
use super::{days, operand};
use crate::ast::{Cardinality, Expr};
use crate::codec::{Codec, decode_bytes, encode_bytes, malformed};
use crate::engine::Query;
use crate::eval::aggregate::partial;
use crate::eval::attempt::Restart;
use crate::eval::binary::apply_vectors;
use crate::eval::collect_vector;
use crate::eval::context::{Context, Environment};
use crate::eval::row::Batch;

use crate::plan::{Node, NodeId, Op, Plan, Shardable, VectorBinary, plan};

/// The state of a shard of an aggregation while it is evaluated.
pub(crate) struct Shard<'a> {
    /// The encoded "one" side of each join, by its plan node.
    operands: &'a HashMap<NodeId, &'a [u8]>,
    labels: Mutex<LabelCheck>,
    /// Whether the coordinator has requested the hashes of all label sets.
    hash_labels: bool,
}

/// Evaluates a shard and returns its encoded output. `request` holds the bytes after the query.
pub(crate) async fn run(
    env: &Environment<'_>,
    (query, expr): (&Query, &Expr),
    mut request: &[u8],
) -> Result<Vec<u8>, Error> {
    let node_ids = Vec::<NodeId>::decode(&mut request)?;
    if node_ids.is_empty() {
        return days::encode(env, query, expr).await;
    }
    let hash_labels = bool::decode(&mut request)?;
    let mut operands = HashMap::new();
    while !request.is_empty() {
        operands.insert(NodeId::decode(&mut request)?, decode_bytes(&mut request)?);
    }
    let plan = plan(env.options, query, expr)?;
    let (targets, mut out) = (plan.shardable(), Vec::new());
    for node_id in node_ids {
        let target =
            targets.iter().find(|target| target.node.id == node_id).ok_or_else(malformed)?;
        let part = aggregate(env, (query, &plan), target, (&operands, hash_labels)).await?;
        encode_bytes(&part, &mut out);
    }
    Ok(out)
}

/// Evaluates one aggregation and returns its part of the output.
async fn aggregate(
    env: &Environment<'_>,
    (query, plan): (&Query, &Plan),
    target: &Shardable<'_>,
    (operands, hash_labels): (&HashMap<NodeId, &[u8]>, bool),
) -> Result<Vec<u8>, Error> {
    let (mut out, mut buffer_ranges) = (Vec::new(), false);
    loop {
        let shard = Shard { operands, labels: Mutex::default(), hash_labels };
        let ctx = Context::new(env, (query, plan), buffer_ranges).for_shard(&shard);
        let error = match partial::encode(&ctx, target.node, target.aggregation).await {
            Ok(partial) => {
                true.encode(&mut out);
                (Report::take(&ctx, plan), ctx.take_counts()).encode(&mut out);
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
    let encoded = ctx.shard.and_then(|shard| shard.operands.get(&one.id)).ok_or_else(malformed)?;
    let many = collect_vector(ctx, many).await?;
    let one = operand::decode(ctx, join, &many.rows, encoded)?;
    match join.matching.card {
        Cardinality::OneToMany => apply_vectors(ctx, node, join, one, many),
        _ => apply_vectors(ctx, node, join, many, one),
    }
}
