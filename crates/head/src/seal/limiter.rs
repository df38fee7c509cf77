//! Limits the seals that the heads of a node write at the same time.
//!
//! The heads of a tenant grow at the same rate, so their seals are often due together. One thread for
//! each of them would leave too little CPU time for writes and for Raft.

use std::sync::Arc;

use tokio::sync::{Semaphore, SemaphorePermit};

/// Number of series from which a seal keeps a core busy. Smaller seals mostly wait for the disk.
const SERIES_PER_CORE: u32 = 100_000;

/// Admits about one large seal per core, or proportionally more small seals. Clones share the limit.
#[derive(Clone, Debug)]
pub struct SealLimiter(Arc<Semaphore>);

impl SealLimiter {
    pub(crate) fn new(cores: usize) -> Self {
        Self(Arc::new(Semaphore::new(cores * SERIES_PER_CORE as usize)))
    }

    /// Waits until a head with `series` series may write its seal. Seals are admitted in order.
    pub(crate) async fn acquire(&self, series: u64) -> Option<SemaphorePermit<'_>> {
        // Nothing closes the semaphore.
        self.0.acquire_many(series.min(SERIES_PER_CORE.into()) as u32).await.ok()
    }
}

impl Default for SealLimiter {
    fn default() -> Self {
        Self::new(std::thread::available_parallelism().map_or(1, usize::from))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn only_large_seals_wait_for_each_other() {
        for (series, admitted) in [(2_000_000, 2), (25_000, 8), (100, 256)] {
            let limiter = SealLimiter::new(2);
            let permits = (0..256).map_while(|_| limiter.acquire(series).now_or_never());
            assert_eq!(permits.collect::<Vec<_>>().len(), admitted, "{series} series");
        }
    }
}
