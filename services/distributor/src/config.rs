//! The distributor's settings. Per-tenant limits are in [`crate::OverridesConfig`], because they
//! can change at run time.

use serde::{Deserialize, Serialize};
use varve_runtime::config::{ByteSize, HumanDuration};
use varve_runtime::memory::MemoryUse;

/// The distributor validates write requests and forwards them to ingesters.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// Timeout for a write request, including retries. A value above the sender's own timeout only
    /// wastes work.
    pub request_timeout: HumanDuration,
    /// Initial backoff before a write to an unavailable partition is retried. The backoff is
    /// jittered and doubles with each retry, up to 250ms or this value, whichever is larger.
    pub min_backoff: HumanDuration,
    /// Value of the `Retry-After` header in 503 responses.
    pub retry_after: HumanDuration,
    /// Maximum size of the cache that maps series to their references, the numeric IDs that
    /// ingesters accept in place of labels. The cache grows and shrinks with the number of active
    /// series. It holds one series per 52 bytes, and each replica of an HA pair counts separately.
    /// Series that do not fit are sent to the ingester with their labels, which costs CPU, network
    /// traffic and WAL space.
    pub reference_cache_size: ByteSize,
    /// Maximum number of write requests processed concurrently. Other requests are queued fairly
    /// per tenant and fail with 503 after half of `request_timeout`, so that admitted requests have
    /// time to finish. A request stops counting toward the limit after two seconds, for example
    /// while it waits for an unavailable ingester. 0 is treated as 1.
    pub max_concurrent: usize,
    /// Maximum memory for in-flight write requests. Each request is charged for its body, its
    /// decoded series and its outgoing batches. Requests over the limit fail with 503. Tenants share
    /// the limit fairly. In addition, one request at a time may use more than half of this value, up
    /// to `max_request_memory`.
    pub max_inflight_bytes: ByteSize,
    /// Maximum memory for one write request. A request that needs more fails with 413. The default
    /// is four times the default of `max_inflight_bytes`, but at least 48MiB.
    pub max_request_memory: ByteSize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            request_timeout: HumanDuration::from_secs(10),
            min_backoff: HumanDuration::from_millis(50),
            retry_after: HumanDuration::from_secs(5),
            reference_cache_size: MemoryUse::ReferenceCache.default_size(),
            max_concurrent: 64,
            max_inflight_bytes: MemoryUse::Writes.default_size(),
            max_request_memory: ByteSize((4 * MemoryUse::Writes.default_size().0).max(48 << 20)),
        }
    }
}
