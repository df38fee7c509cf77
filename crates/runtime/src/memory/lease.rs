//! Memory that is reserved from a pool.

use std::sync::atomic::{AtomicU64, Ordering};

use super::{MemoryPool, PoolExhausted};

/// Bytes reserved from a [`MemoryPool`]. They are released when this value is dropped.
///
/// Reserve memory before allocating it, and release it after freeing it.
#[derive(Debug)]
pub struct Lease {
    pool: MemoryPool,
    bytes: AtomicU64,
}

impl Lease {
    pub(super) fn new(pool: MemoryPool) -> Self {
        Self { pool, bytes: AtomicU64::new(0) }
    }

    /// Returns the pool from which the memory is reserved.
    pub fn pool(&self) -> &MemoryPool {
        &self.pool
    }

    /// Returns the number of reserved bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Adds `bytes` to the lease.
    ///
    /// In the pools for writes, appends, head reads and other requests, this always succeeds if no
    /// other lease holds memory. A request larger than the whole pool can therefore make progress.
    ///
    /// # Errors
    /// Fails if the pool or one of its ancestors is exhausted. The lease is unchanged.
    pub fn grow(&self, bytes: u64) -> Result<(), PoolExhausted> {
        self.pool.try_charge(bytes, self.bytes())?;
        debug_assert!(
            self.pool.with_ancestors().all(|pool| pool.used() >= bytes),
            "Q-3: a reservation of {bytes} bytes was not charged to every level"
        );
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Adds `bytes` that cannot be refused, even if they exceed a limit.
    pub fn force(&self, bytes: u64) {
        self.pool.charge(bytes);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Releases `bytes`, or the whole lease if it is smaller.
    pub fn shrink(&self, bytes: u64) {
        let subtract = |held: u64| Some(held.saturating_sub(bytes));
        let held = self.bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, subtract);
        self.pool.release(bytes.min(held.unwrap_or(0)));
    }

    /// Sets the size of the lease, even if it exceeds a limit.
    pub fn set(&self, bytes: u64) {
        let held = self.bytes.swap(bytes, Ordering::Relaxed);
        match bytes.checked_sub(held) {
            Some(0) => {}
            Some(more) => self.pool.charge(more),
            None => self.pool.release(held - bytes),
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.set(0);
    }
}
