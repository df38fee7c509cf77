//! The resident memory of this process.

use varve_runtime::memory::memory_limit;
use varve_runtime::os;

/// Returns the resident memory of this process in bytes, or 0 if it is unknown.
pub(crate) fn resident_bytes() -> u64 {
    os::resident_memory().unwrap_or(0)
}

/// Returns the number of bytes by which the process is below its memory limit.
pub(crate) fn free_bytes() -> u64 {
    memory_limit().saturating_sub(resident_bytes())
}
