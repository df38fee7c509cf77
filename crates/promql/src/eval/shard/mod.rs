//! Evaluation of large queries in shards, which other processes can run.
//!
//! A long range query is split by day ([`days`]). An aggregation is divided by series hash: the
//! [`coordinator`] merges the partial results that each [`executor`] returns. Both kinds of shards
//! plan the whole query text, so their plan nodes and annotation positions equal the coordinator's.
//!
//! A request consists of the engine's fingerprint, the query text, the query of each root, and the
//! plan nodes of a [`group`], if any. For a group, a flag that requests label hashes and the operands
//! of joins follow.

mod coordinator;
mod days;
mod executor;
mod group;
mod label_check;
mod operand;
mod report;
mod series;

use std::sync::Arc;

use futures::stream::{self, BoxStream, StreamExt};
use varve_model::{Error, ErrorKind};

pub(super) use self::coordinator::{Coordinator, aggregate, has_series, series};
pub(super) use self::days::Days;
pub(crate) use self::executor::run;
pub(super) use self::executor::{Shard, check_labels, join};
use super::context::Context;
use crate::codec::{Codec, malformed};
use crate::engine::{EngineOptions, Query};
use crate::plan::NodeId;
use crate::source::{ShardOutput, ShardTask, Sharder};

/// Returns a string that is equal for two engines if one can evaluate shards for the other.
fn fingerprint(options: &EngineOptions) -> String {
    format!("{} {}", options.language_fingerprint(), options.query_cost)
}

/// Encodes the start of a request. The queries have the same text, and get the coordinator's default
/// options.
fn encode_queries(options: &EngineOptions, queries: &[&Query]) -> Vec<u8> {
    let encoded = |query: &&Query| Query {
        text: Arc::default(),
        lookback_ms: query.lookback_ms.or(Some(options.lookback_ms)),
        start_timestamps: Some(options.start_timestamps),
        ..(*query).clone()
    };
    let mut out = Vec::new();
    let (text, queries) = (queries[0].text.to_string(), queries.iter().map(encoded));
    (fingerprint(options), text, queries.collect::<Vec<_>>()).encode(&mut out);
    out
}

/// Decodes the one or more queries at the start of a request.
pub(crate) fn decode_queries(
    options: &EngineOptions,
    request: &mut &[u8],
) -> Result<Vec<Query>, Error> {
    if String::decode(request)? != fingerprint(options) {
        let message = "failed to evaluate a query shard: this process has a different version or \
                       different PromQL features than the process that received the query";
        return Err(Error::new(ErrorKind::Unavailable, message));
    }
    let (text, mut queries) = <(String, Vec<Query>)>::decode(request)?;
    let text: Arc<str> = text.into();
    queries.iter_mut().for_each(|query| query.text = Arc::clone(&text));
    if queries.is_empty() { Err(malformed()) } else { Ok(queries) }
}

/// Runs tasks, at most `concurrency` at a time, and returns their outputs in the order of the tasks.
/// The memory of the outputs is attributed to the plan node `node_id`.
fn dispatch(
    ctx: &Context<'_>,
    node_id: NodeId,
    sharder: &Arc<dyn Sharder>,
    (tasks, concurrency): (Vec<ShardTask>, usize),
) -> BoxStream<'static, Result<ShardOutput, Error>> {
    let (sharder, budget) = (Arc::clone(sharder), ctx.memory.budget_for(node_id));
    let outputs = stream::iter(tasks).map(move |task| sharder.evaluate(task, Arc::clone(&budget)));
    outputs.buffered(concurrency.max(1)).boxed()
}
