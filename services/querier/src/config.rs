//! The querier's settings.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use varve_query::{QueryConfig, ShardingConfig};
use varve_runtime::config::{ByteSize, HumanDuration};
use varve_runtime::memory::{MemoryUse, default_memory};

use crate::Features;

/// Settings for the querier, which evaluates PromQL queries over ingesters and blocks.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// Maximum age of the sample that an instant selector returns, like Prometheus'
    /// `--query.lookback-delta`.
    pub lookback_delta: HumanDuration,
    /// Step of subqueries that do not specify one.
    pub default_evaluation_interval: HumanDuration,
    /// Timeout for a query, including the time that it spends in the queue.
    #[cfg_attr(feature = "schema", schemars(extend("x-basic" = true)))]
    pub timeout: HumanDuration,
    /// Maximum number of queries evaluated concurrently. Other queries are queued fairly per
    /// tenant, and one tenant gets at most about seven eighths. The default is lower, down to 2, in processes with less than about 1.5GiB of memory.
    /// Rules, the shards of large queries and, with federation, the requests of other clusters each have a separate queue with the same limit.
    /// 0 is treated as 1.
    pub max_concurrent: usize,
    /// Maximum number of running and queued queries per tenant. Additional queries fail with 503.
    pub max_outstanding_per_tenant: usize,
    /// Maximum number of samples that one query may hold in memory at a time. A query that exceeds
    /// it fails. 0 means no limit.
    pub max_samples: u64,
    /// Maximum number of threads that one query may use. Each query has one dedicated thread and
    /// shares the others with all queries. 0 means the number of CPU cores.
    pub threads: usize,
    /// Size of the in-memory cache for range query results. Only steps that were computed entirely
    /// from blocks are cached. 0 disables the cache.
    pub results_cache_size: ByteSize,
    /// Feature flags to enable, with the same names as for Prometheus' `--enable-feature`, such as
    /// `promql-experimental-functions`.
    pub features: Features,
    /// Time range of series, label name and label value requests that omit `start`. An omitted
    /// `end` then means the current time, and the response has a warning. 0 means all data, or 1h
    /// with the feature flag `metadata-default-time-range`.
    pub metadata_default_time_range: HumanDuration,
    /// Maximum number of samples returned for one remote read query. It does not apply to streamed
    /// chunk responses. 0 means no limit.
    pub remote_read_max_samples: u64,
    /// Target size of each frame in a streamed remote read response. A frame is sent once it
    /// reaches this size.
    #[serde(deserialize_with = "ByteSize::of_message")]
    pub remote_read_frame_size: ByteSize,
    /// Path of a file to which every PromQL query is logged as a line of JSON. Each line has the
    /// fields of Prometheus' query log, plus the tenant and the client's user agent. If empty,
    /// queries are not logged.
    pub query_log_file: Option<PathBuf>,
    /// Minimum duration of a read request that is logged as a slow query, with its cost and its
    /// origin. The duration includes the time in the queue. 0 disables the slow-query log.
    pub slow_query_threshold: HumanDuration,
    /// Memory limits and timeouts for reading from ingesters and store-gateways.
    pub reads: QueryConfig,
    /// Division of large queries into shards.
    pub sharding: ShardingConfig,
}

impl Config {
    /// Returns the time range of series and label requests that omit `start`, or `None` if such
    /// requests read all data.
    pub fn metadata_default_range(&self) -> Option<Duration> {
        let configured = Some(self.metadata_default_time_range.0).filter(|range| !range.is_zero());
        let has_flag = self.features.is_enabled("metadata-default-time-range");
        configured.or(has_flag.then_some(Duration::from_secs(3600)))
    }
}

/// Returns the default of `max_concurrent`. It scales with memory, because each query uses some
/// memory that its budget does not track.
fn default_max_concurrent() -> usize {
    const BYTES_PER_QUERY: u64 = 64 << 20;
    usize::try_from(default_memory().0 / BYTES_PER_QUERY).map_or(20, |count| count.clamp(2, 20))
}

impl Default for Config {
    fn default() -> Self {
        Self {
            lookback_delta: HumanDuration::from_secs(300),
            default_evaluation_interval: HumanDuration::from_secs(60),
            timeout: HumanDuration::from_secs(120),
            max_concurrent: default_max_concurrent(),
            max_outstanding_per_tenant: 100,
            max_samples: 50_000_000,
            threads: 0,
            results_cache_size: MemoryUse::ResultsCache.default_size(),
            features: Features::default(),
            metadata_default_time_range: HumanDuration::from_secs(0),
            remote_read_max_samples: 50_000_000,
            remote_read_frame_size: ByteSize(1 << 20),
            query_log_file: None,
            slow_query_threshold: HumanDuration::from_secs(10),
            reads: QueryConfig::default(),
            sharding: ShardingConfig::default(),
        }
    }
}
