//! The breakdown of the process's memory by component, read from the components' metrics, and the
//! memory that is reserved at startup.

use std::cmp::Reverse;

use varve_config::Config;
use varve_runtime::memory::{Lease, MemoryPool, MemoryUse, memory_limit, usable_memory};
use varve_service::{MemoryComponent, MemoryUsage};

use crate::process_memory::resident_bytes;

/// The name and the gauge of each component, and the use whose setting limits the component.
const COMPONENTS: [(&str, &str, MemoryUse); 13] = [
    ("write_requests", "varve_distributor_inflight_bytes", MemoryUse::Writes),
    ("reference_cache", "varve_distributor_reference_cache_bytes", MemoryUse::ReferenceCache),
    ("appends", "varve_ingester_inflight_append_bytes", MemoryUse::Appends),
    ("wal_queue", "varve_wal_queue_bytes", MemoryUse::WalQueue),
    ("head", "varve_head_memory_bytes", MemoryUse::Series),
    ("head_reads", "varve_ingester_inflight_read_bytes", MemoryUse::HeadReads),
    ("queries", "varve_query_memory_bytes", MemoryUse::Queries),
    ("results_cache", "varve_querier_results_cache_bytes", MemoryUse::ResultsCache),
    ("series_cache", "varve_query_series_cache_bytes", MemoryUse::SeriesCache),
    ("catalog_cache", "varve_catalog_leaf_cache_bytes", MemoryUse::CatalogCache),
    ("block_reads", "varve_store_gateway_inflight_bytes", MemoryUse::BlockReads),
    ("reader_cache", "varve_store_gateway_reader_cache_bytes", MemoryUse::ReaderCache),
    ("file_cache", "varve_bucket_cache_memory_bytes", MemoryUse::FileCache),
];

/// Charges the caches and other fixed sizes to the pool of the process, so that no request borrows
/// their memory.
pub(super) fn reserve_fixed_sizes(config: &Config) -> Lease {
    let lease = MemoryPool::process().lease();
    lease.force(config.guaranteed_memory(MemoryUse::is_fixed).min(usable_memory()));
    lease
}

/// Returns the memory of the process, and of each component that has a metric in `registry`.
pub(super) fn usage(config: &Config, registry: &prometheus::Registry) -> MemoryUsage {
    let families = registry.gather();
    let total = |name: &str| {
        let family = families.iter().find(|family| family.name() == name)?;
        let values = family.get_metric().iter().map(|metric| metric.get_gauge().get_value());
        Some(values.sum::<f64>() as u64)
    };
    let measure = |(name, gauge, purpose): (&'static str, &str, MemoryUse)| {
        let (setting, limit_bytes) = (purpose.setting(), config.memory_limit_of(purpose));
        Some(MemoryComponent { name, bytes: total(gauge)?, limit_bytes, setting })
    };
    let mut components: Vec<_> = COMPONENTS.into_iter().filter_map(measure).collect();
    components.sort_by_key(|component| Reverse(component.bytes));
    let resident_bytes = resident_bytes();
    let other_bytes = resident_bytes.saturating_sub(components.iter().map(|c| c.bytes).sum());
    MemoryUsage { resident_bytes, limit_bytes: memory_limit(), other_bytes, components }
}
