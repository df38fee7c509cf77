//! The breakdown of the process's memory by component, read from the components' metrics.

use std::cmp::Reverse;

use varve_runtime::memory_limit;
use varve_service::{MemoryComponent, MemoryUsage};

use crate::config::Config;
use crate::process_memory::resident_bytes;

/// A component's name and gauge, and the key and value of the setting that limits the component.
type Component = (&'static str, &'static str, Option<(&'static str, u64)>);

#[rustfmt::skip]
fn components(config: &Config) -> [Component; 12] {
    let Config { catalog, distributor, ingester, querier, store_gateway: gateway, .. } = config;
    [
        ("write_requests", "varve_distributor_inflight_bytes",
            Some(("distributor.max_inflight_bytes", distributor.max_inflight_bytes.0))),
        ("reference_cache", "varve_distributor_reference_cache_bytes",
            Some(("distributor.reference_cache_size", distributor.reference_cache_size.0))),
        ("appends", "varve_ingester_inflight_append_bytes",
            Some(("ingester.max_inflight_append_bytes", ingester.max_inflight_append_bytes.0))),
        ("wal_queue", "varve_wal_queue_bytes",
            Some(("ingester.wal_queue_size", ingester.wal_queue_size.0))),
        ("head", "varve_head_memory_bytes", None),
        ("head_reads", "varve_ingester_inflight_read_bytes",
            Some(("ingester.max_inflight_read_bytes", ingester.max_inflight_read_bytes.0))),
        ("queries", "varve_query_memory_bytes",
            Some(("querier.reads.max_memory", querier.reads.max_memory.0))),
        ("results_cache", "varve_querier_results_cache_bytes",
            Some(("querier.results_cache_size", querier.results_cache_size.0))),
        ("catalog_cache", "varve_catalog_leaf_cache_bytes",
            Some(("catalog.leaf_cache_size", catalog.leaf_cache_size.0))),
        ("block_reads", "varve_store_gateway_inflight_bytes",
            Some(("store_gateway.max_inflight_bytes", gateway.max_inflight_bytes.0))),
        ("reader_cache", "varve_store_gateway_reader_cache_bytes",
            Some(("store_gateway.reader_cache_size", gateway.reader_cache_size.0))),
        ("file_cache", "varve_bucket_cache_memory_bytes",
            Some(("store_gateway.cache.memory_size", gateway.cache.memory_size.0))),
    ]
}

/// Returns the memory of the process, and of each component that has a metric in `registry`.
pub(super) fn usage(config: &Config, registry: &prometheus::Registry) -> MemoryUsage {
    let families = registry.gather();
    let total = |name: &str| {
        let family = families.iter().find(|family| family.name() == name)?;
        let values = family.get_metric().iter().map(|metric| metric.get_gauge().get_value());
        Some(values.sum::<f64>() as u64)
    };
    let measure = |(name, gauge, limit): Component| {
        let (setting, limit_bytes) = limit.unzip();
        Some(MemoryComponent { name, bytes: total(gauge)?, limit_bytes, setting })
    };
    let mut components: Vec<_> = components(config).into_iter().filter_map(measure).collect();
    components.sort_by_key(|component| Reverse(component.bytes));
    let resident_bytes = resident_bytes();
    let other_bytes = resident_bytes.saturating_sub(components.iter().map(|c| c.bytes).sum());
    MemoryUsage { resident_bytes, limit_bytes: memory_limit(), other_bytes, components }
}
