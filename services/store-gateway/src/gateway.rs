//! Creates the store-gateway service on top of a bucket cache.

use prometheus::{PullingGauge, Registry};
use varve_bucket::FileCache;
use varve_model::{Error, TenantId};
use varve_runtime::memory::{MemoryPool, MemoryUse};

use crate::Config;
use crate::metrics::Metrics;
use crate::readers::Readers;

/// A store-gateway. Its only state is its caches.
#[derive(Clone)]
pub struct Gateway {
    pub(crate) readers: Readers,
    pub(crate) metrics: Metrics,
    /// The estimated memory of the blocks that are being read.
    pub(crate) inflight: MemoryPool,
    pub(crate) blocks_in_flight: usize,
}

impl Gateway {
    /// Removes the blocks of `tenants` from the memory caches, and erases the disk cache.
    ///
    /// # Errors
    /// Fails if the cache files cannot be written.
    pub async fn wipe_caches(&self, tenants: &[TenantId]) -> Result<(), Error> {
        self.readers.wipe(tenants);
        self.readers.cache.wipe(tenants).await
    }
}

/// Creates a store-gateway, which implements the `Store` gRPC service.
///
/// # Errors
/// Fails if its metrics are already registered.
pub fn start(
    config: &Config,
    cache: FileCache,
    registry: &Registry,
) -> Result<Gateway, prometheus::Error> {
    let inflight = MemoryPool::of_process(MemoryUse::BlockReads, config.max_inflight_bytes.0);
    let metrics = Metrics::new(registry, &inflight)?;
    let limit = usize::try_from(config.reader_cache_size.0).unwrap_or(usize::MAX);
    let readers = Readers::new(cache, limit);
    let cached = readers.clone();
    registry.register(Box::new(PullingGauge::new(
        "varve_store_gateway_reader_cache_bytes",
        "Memory used by the cached footers and decoded pages of blocks, in bytes.",
        Box::new(move || cached.memory() as f64),
    )?))?;
    Ok(Gateway { readers, metrics, inflight, blocks_in_flight: config.blocks_in_flight.max(1) })
}
