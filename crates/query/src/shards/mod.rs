//! Sharded queries (docs/design/queries.md). The engine decides which parts of a query can be
//! divided and merges the results. This module decides how many shards a query needs, and runs
//! them.
//!
//! | File | Purpose |
//! |---|---|
//! | `sizing.rs` | Chooses the number of shards |
//! | `placement.rs` | Chooses the queriers for a shard |
//! | `dispatch.rs` | Sends a shard to these queriers until one of them returns a result |
//! | `server.rs` | Evaluates a shard |
//! | `report.rs` | Adds the coverage of a shard to its query |

mod config;
mod dispatch;
mod placement;
mod report;
mod server;
mod sizing;

use std::collections::HashMap;
use std::sync::atomic::AtomicI64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;
use varve_cluster::{Address, TenantRanges};
use varve_model::{Error, ErrorKind};
use varve_promql::engine::Engine;
use varve_promql::source::{
    MemoryBudget, SelectRequest, ShardOutput, ShardPlan, ShardTask, Sharder,
};
use varve_runtime::FairSemaphore;
use varve_runtime::trace;

pub use self::config::ShardingConfig;
use self::placement::Placement;
use crate::leaders::Leaders;
use crate::{Reader, SessionSource};

/// Schedules the shards of this process's queries, and evaluates shards for all queriers.
#[derive(Clone)]
pub struct ShardService {
    config: ShardingConfig,
    reader: Reader,
    engine: Engine,
    /// The queue for shards. It is separate from the queue for queries, because a query holds its
    /// permit while it waits for its shards.
    queue: Arc<FairSemaphore>,
}

impl ShardService {
    /// Creates a service that evaluates at most `max_concurrent` shards at a time.
    pub fn new(
        config: ShardingConfig,
        reader: Reader,
        engine: Engine,
        max_concurrent: usize,
    ) -> Self {
        // The queue's length needs no limit, because each running query adds only a few shards.
        Self { config, reader, engine, queue: FairSemaphore::new(max_concurrent, usize::MAX) }
    }

    /// Returns the sharder for one query over `source`, which must finish within `timeout`. Returns
    /// `None` if sharding is disabled.
    pub fn sharder(
        self: &Arc<Self>,
        source: &Arc<SessionSource>,
        timeout: Duration,
    ) -> Option<Arc<dyn Sharder>> {
        if !self.config.enabled {
            return None;
        }
        let query = ShardedQuery {
            service: Arc::clone(self),
            source: Arc::clone(source),
            started: Instant::now(),
            timeout,
            placement: Placement::new((self.reader.queriers)()),
            partitions: OnceLock::new(),
            stored_until: AtomicI64::new(i64::MIN),
            leaders: Mutex::default(),
            slots: Mutex::default(),
            request_bytes: Semaphore::new(self.max_inflight_request_bytes()),
            slowest: Mutex::default(),
        };
        Some(Arc::new(QuerySharder(Arc::new(query))))
    }
}

/// The state that the shards of one query share.
struct ShardedQuery {
    service: Arc<ShardService>,
    source: Arc<SessionSource>,
    started: Instant,
    timeout: Duration,
    placement: Placement,
    /// The tenant's partitions at the start of the query. They affect only where shards run.
    partitions: OnceLock<TenantRanges>,
    /// The timestamp of the newest sample in the query's blocks. Later samples are in heads.
    stored_until: AtomicI64,
    /// The leaders at the time when the query was planned.
    leaders: Mutex<Arc<Leaders>>,
    /// The limit on the query's concurrent shards, for each querier.
    slots: Mutex<HashMap<Address, Arc<Semaphore>>>,
    /// The limit on the total size of the requests that are in flight to other processes.
    request_bytes: Semaphore,
    /// The longest time that a successful shard has taken.
    slowest: Mutex<Option<Duration>>,
}

impl ShardedQuery {
    /// Returns the tenant's partitions. Most queries are small and never need them.
    fn partitions(&self) -> &TenantRanges {
        let session = &self.source.session;
        self.partitions.get_or_init(|| session.topology.tenant_ranges(session.tenant.as_str()))
    }
}

/// The engine's handle to a [`ShardedQuery`].
struct QuerySharder(Arc<ShardedQuery>);

impl Sharder for QuerySharder {
    fn plan(
        &self,
        requests: Vec<SelectRequest>,
    ) -> BoxFuture<'static, Result<Option<ShardPlan>, Error>> {
        let query = Arc::clone(&self.0);
        async move {
            match query.plan(&requests).await {
                // The catalog is unreadable. The query then reads only the heads, without shards.
                Err(error) if query.source.session.tolerates(&error) => Ok(None),
                plan => plan,
            }
        }
        .boxed()
    }

    fn evaluate(
        &self,
        task: ShardTask,
        budget: Arc<dyn MemoryBudget>,
    ) -> BoxFuture<'static, Result<ShardOutput, Error>> {
        let (query, queriers) = (Arc::clone(&self.0), self.0.queriers_for(&task));
        // The shard runs in its own task, because the engine does not poll the future while it
        // merges results. Dropping the `JoinSet` cancels the shard.
        let mut running = JoinSet::new();
        running
            .spawn(trace::inherit(async move { query.dispatch(&task, &queriers, &budget).await }));
        async move {
            let result = running.join_next().await.and_then(Result::ok);
            result.unwrap_or_else(|| Err(failed_unexpectedly()))
        }
        .boxed()
    }

    fn split_interval_ms(&self) -> i64 {
        self.0.service.config.split_interval.as_ms()
    }
}

/// Returns the error for a shard whose task has panicked.
fn failed_unexpectedly() -> Error {
    Error::new(ErrorKind::Internal, "shard evaluation failed unexpectedly")
}
