//! The rules by which the caches of several block readers share one memory pool.

use varve_runtime::memory::{Lease, MemoryPool};

/// Reserves memory for optional data. Returns `false` if the pool is exhausted. An eighth of the
/// pool is left for the memory that reads require.
pub(super) fn try_reserve(lease: &Lease, bytes: usize) -> bool {
    let (pool, bytes) = (lease.pool(), bytes as u64);
    pool.free().saturating_sub(bytes) >= pool.limit() / 8 && lease.grow(bytes).is_ok()
}

/// Reserves memory for optional data until the returned lease is dropped.
pub(super) fn try_borrow(pool: &MemoryPool, bytes: usize) -> Option<Lease> {
    Some(pool.lease()).filter(|lease| try_reserve(lease, bytes))
}
