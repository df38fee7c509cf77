//! The memory of in-flight write requests (docs/design/isolation.md).
//!
//! A request that needs more than half of `max_inflight_bytes` moves to a second pool, which holds
//! one request at a time. Such a request therefore neither waits for the ordinary requests nor
//! blocks them.

use std::sync::Arc;

use varve_model::{Error, ErrorKind, RequestMemory, TenantId};
use varve_runtime::memory::{MemoryPool, MemoryUse};
use varve_service::resize_lease;

use crate::{Config, Metrics};

/// The pools from which write requests reserve memory.
pub(crate) struct InflightMemory {
    ordinary: MemoryPool,
    /// A pool without capacity, which admits a lease only if no other lease holds memory.
    oversized: MemoryPool,
    request_limit: usize,
}

impl InflightMemory {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            ordinary: MemoryPool::of_process(MemoryUse::Writes, config.max_inflight_bytes.0),
            oversized: MemoryPool::of_process(MemoryUse::Writes, 0),
            request_limit: usize::try_from(config.max_request_memory.0).unwrap_or(usize::MAX),
        }
    }

    /// Returns the bytes that all requests have reserved.
    pub(crate) fn used(&self) -> u64 {
        self.ordinary.used() + self.oversized.used()
    }

    /// Returns an empty account for a request of `tenant`.
    pub(crate) fn admit(&self, tenant: &TenantId, metrics: Arc<Metrics>) -> RequestMemory {
        let mut lease = self.ordinary.tenant(tenant.as_str()).lease();
        let (threshold, mut oversized) = (self.ordinary.limit() / 2, Some(self.oversized.clone()));
        let mut resize = move |bytes: usize| match oversized.take_if(|_| bytes as u64 > threshold) {
            None => resize_lease(&lease, bytes),
            Some(pool) => {
                lease = pool.reserve(bytes as u64).map_err(|_| oversized_error(threshold))?;
                Ok(())
            }
        };
        RequestMemory::new(self.request_limit, "distributor.max_request_memory", move |bytes| {
            resize(bytes).inspect_err(|_| metrics.overloaded())
        })
    }
}

fn oversized_error(threshold: u64) -> Error {
    let message = format!(
        "too many in-flight requests: only one request at a time may use more than {threshold} \
         bytes (half of distributor.max_inflight_bytes)"
    );
    Error::new(ErrorKind::Unavailable, message)
}
