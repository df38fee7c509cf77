//! Settings for distributed reads.

use serde::{Deserialize, Serialize};
use varve_runtime::config::{ByteSize, HumanDuration};
use varve_runtime::memory::MemoryUse;

/// Limits and timeouts of reads from ingesters and store-gateways.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct QueryConfig {
    /// Maximum total memory of all queries in this process. A query that would exceed the limit
    /// fails, and the process keeps running. A quarter of this memory is guaranteed. The rest is
    /// available unless series and other requests use it.
    pub max_memory: ByteSize,
    /// Maximum total memory of one tenant's queries. A query that would exceed the limit fails. A
    /// tenant also holds at most seven times the query memory that is still free.
    pub max_memory_per_tenant: ByteSize,
    /// Maximum memory of a single query. A query that would exceed the limit fails.
    pub max_memory_per_query: ByteSize,
    /// Size of the cache for the label sets of recent selectors, at about 100 bytes per series. A
    /// repeated query transfers, matches and sorts only the labels of new series. 0 disables the cache.
    pub series_cache_size: ByteSize,
    /// Timeout for a response from an ingester or store-gateway. For streamed responses, the
    /// timeout applies to each frame.
    pub call_timeout: HumanDuration,
    /// How long a tenant's catalog keeps being refreshed in the background after an irregular
    /// query, so that the next query does not wait for the bucket. This costs about one request per
    /// second per tenant, for at most eight tenants. For periodic queries, the catalog is refreshed
    /// only when the next one is due. 0 disables background refreshes.
    pub refresh_ahead: HumanDuration,
    /// Number of samples decoded into one batch, which is the unit of work of one evaluation
    /// thread. Larger batches use more memory and may not fit in the CPU cache. Smaller batches add
    /// call overhead.
    pub batch_samples: usize,
}

impl Default for QueryConfig {
    fn default() -> Self {
        let max_memory = MemoryUse::Queries.default_size();
        Self {
            max_memory,
            max_memory_per_tenant: ByteSize(max_memory.0 / 8 * 7),
            max_memory_per_query: ByteSize(max_memory.0 / 2),
            series_cache_size: MemoryUse::SeriesCache.default_size(),
            call_timeout: HumanDuration::from_secs(60),
            refresh_ahead: HumanDuration::from_secs(90),
            batch_samples: 1 << 15,
        }
    }
}
