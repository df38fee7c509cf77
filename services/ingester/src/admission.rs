//! Admission control for appends: a memory budget plus fair queuing between tenants.
//!
//! The WAL processes appends in arrival order. To keep one tenant's backlog from delaying all
//! others, each tenant may have only a limited number of bytes in the WAL queue. Its further
//! appends wait here.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use varve_runtime::memory::{Lease, MemoryPool, MemoryUse};

use crate::config::Config;
use crate::error::{IngesterError, Result};

/// Memory overhead of an append in addition to its batch: task, request and response.
const APPEND_OVERHEAD: u64 = 4 << 10;
/// Divisor for one tenant's share of the WAL queue. A tenant may use at most 1/8 of the queue.
const TENANT_SHARE_DIVISOR: u64 = 8;
/// Number of tracked tenants at which idle ones are evicted.
const MAX_TRACKED_TENANTS: usize = 10_000;

/// The admission controller for appends.
pub(crate) struct Admission {
    budget: MemoryPool,
    /// Maximum bytes per tenant in the WAL queue.
    tenant_limit: u32,
    semaphores: Mutex<HashMap<Box<str>, Arc<Semaphore>>>,
}

/// A permit for one append. Dropping it releases the append's capacity.
pub(crate) struct AppendPermit {
    _share: Lease,
    _permit: OwnedSemaphorePermit,
}

impl Admission {
    pub(crate) fn new(config: &Config) -> Self {
        // The clamp is harmless: no queue is large enough to reach `u32::MAX`.
        let tenant_limit = u32::try_from((config.wal_queue_size.0 / TENANT_SHARE_DIVISOR).max(1))
            .unwrap_or(u32::MAX);
        Self {
            budget: MemoryPool::of_process(MemoryUse::Appends, config.max_inflight_append_bytes.0),
            tenant_limit,
            semaphores: Mutex::default(),
        }
    }

    /// Reserves memory for an append and waits until the tenant has WAL queue capacity. The
    /// batch has `bytes` bytes, and `decoded` bytes after decoding.
    ///
    /// # Errors
    /// Fails immediately with `Overloaded` if the memory budget is exhausted.
    pub(crate) async fn admit(
        &self,
        tenant: &str,
        bytes: usize,
        decoded: u64,
    ) -> Result<AppendPermit> {
        let share = self
            .budget
            .tenant(tenant)
            .reserve(decoded.saturating_add(bytes as u64 + APPEND_OVERHEAD));
        let share = share.map_err(IngesterError::Overloaded)?;
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX).clamp(1, self.tenant_limit);
        let permit = self.semaphore(tenant).acquire_many_owned(permits).await;
        let permit = permit.map_err(|_| IngesterError::Interrupted("append"))?;
        Ok(AppendPermit { _share: share, _permit: permit })
    }

    /// Returns the bytes reserved by in-flight appends.
    pub(crate) fn held(&self) -> u64 {
        self.budget.used()
    }

    fn semaphore(&self, tenant: &str) -> Arc<Semaphore> {
        let mut semaphores = self.semaphores.lock();
        if let Some(existing) = semaphores.get(tenant) {
            return Arc::clone(existing);
        }
        if semaphores.len() >= MAX_TRACKED_TENANTS {
            semaphores.retain(|_, t| Arc::strong_count(t) > 1);
        }
        let new = Arc::new(Semaphore::new(self.tenant_limit as usize));
        semaphores.insert(tenant.into(), Arc::clone(&new));
        new
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use varve_runtime::config::ByteSize;

    use super::*;

    #[test]
    fn tenant_backlog_does_not_block_other_tenants() {
        let config = Config {
            wal_queue_size: ByteSize(80),
            max_inflight_append_bytes: ByteSize(40_000),
            ..Config::default()
        };
        let admission = Admission::new(&config);
        let admit = |tenant: &'static str, bytes| admission.admit(tenant, bytes, 0);
        let first = admit("a", 8).now_or_never().expect("is ready").expect("is admitted");
        let mut second = Box::pin(admit("a", 3));
        assert!((&mut second).now_or_never().is_none(), "only 2 of 10 bytes are free");
        assert!(admit("b", 10).now_or_never().expect("is ready").is_ok());
        drop(first);
        let second = second
            .now_or_never()
            .expect("is ready after the first completes")
            .expect("is admitted");
        // An append larger than the tenant's limit takes the whole limit.
        let long = admit("c", 1000).now_or_never().expect("is ready").expect("is admitted");
        let refused = admit("a", 31_000).now_or_never().expect("is ready");
        assert!(matches!(refused, Err(IngesterError::Overloaded(_))));
        drop((second, long));
        assert_eq!(admission.held(), 0);
    }
}
