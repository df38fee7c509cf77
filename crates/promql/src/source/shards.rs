//! The interface through which the engine divides a large query into shards and has them evaluated.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use varve_model::{DAY_MS, Error, HashRange, TimeRange};

use super::{MemoryBudget, Reservation, SelectRequest, Selection};

/// Maximum size of [`ShardTask::request`]. An aggregation is not sharded if the joined series that
/// each shard needs are larger.
pub const MAX_SHARD_REQUEST_BYTES: usize = 64 << 20;

/// A scheduler that decides how many shards a query needs and runs them.
///
/// A shard is either an aggregation over one range of the series hash, or the whole query over some
/// of its days.
pub trait Sharder: Send + Sync {
    /// Returns how to divide the work of the given selects, or `None` if they are small.
    ///
    /// After `None`, the engine passes the same requests to its series source.
    fn plan(
        &self,
        requests: Vec<SelectRequest>,
    ) -> BoxFuture<'static, Result<Option<ShardPlan>, Error>>;

    /// Runs [`Engine::run_shard`](crate::engine::Engine::run_shard) in any process, over a source
    /// that returns only the series in the task's hash range.
    ///
    /// The output is charged to `budget`. The future is not polled while the engine merges other
    /// outputs, and dropping the future must cancel the shard.
    fn evaluate(
        &self,
        task: ShardTask,
        budget: Arc<dyn MemoryBudget>,
    ) -> BoxFuture<'static, Result<ShardOutput, Error>>;

    /// Returns the interval at whose multiples range queries are split, in milliseconds. It is one
    /// day, except in tests.
    fn split_interval_ms(&self) -> i64 {
        DAY_MS
    }
}

/// The number of shards for a set of selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardPlan {
    /// Requested number of shards. The number of hash ranges is rounded up to a power of two.
    pub shards: usize,
    /// Maximum number of shards in flight.
    pub concurrency: usize,
    /// A time range that all selects read from one-hour rollups. Their rows span a week, so this
    /// range is split by week instead of by day.
    pub rolled_up: Option<TimeRange>,
}

/// One shard of a query.
#[derive(Clone, Debug)]
pub struct ShardTask {
    /// The hashes of the series that the shard reads.
    pub range: HashRange,
    /// The data that the shard reads, for choosing the process that runs it.
    pub selections: Vec<Selection>,
    /// The encoded request, which only the engine interprets.
    pub request: Bytes,
}

/// The result of one shard.
#[derive(Debug)]
pub struct ShardOutput {
    /// The encoded partial result, annotations and statistics, which only the engine interprets.
    pub data: Bytes,
    /// The memory reservation for `data`.
    pub reserved: Reservation,
}
