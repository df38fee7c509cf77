//! The resident memory of this process.

use varve_runtime::memory_limit;

/// Returns the resident memory of this process in bytes, or 0 if it is unknown.
pub(crate) fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let field = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap_or_default();
    field.trim().trim_end_matches(" kB").parse().map_or(0, |kib: u64| kib * 1024)
}

/// Returns the number of bytes by which the process is below its memory limit.
pub(crate) fn free_bytes() -> u64 {
    memory_limit().saturating_sub(resident_bytes())
}
