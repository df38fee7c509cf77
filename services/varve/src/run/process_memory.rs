//! The resident memory of this process.

use prometheus::core::Collector;
use prometheus::process_collector::ProcessCollector;
use varve_runtime::memory_limit;

/// Returns the resident memory of this process in bytes, or 0 if it is unknown.
pub(super) fn resident_bytes() -> u64 {
    let families = ProcessCollector::for_self().collect();
    let family = families.iter().find(|family| family.name() == "process_resident_memory_bytes");
    let metric = family.and_then(|family| family.get_metric().first());
    metric.map_or(0, |metric| metric.get_gauge().get_value() as u64)
}

/// Returns the number of bytes by which the process is below its memory limit.
pub(super) fn free_bytes() -> u64 {
    memory_limit().saturating_sub(resident_bytes())
}
