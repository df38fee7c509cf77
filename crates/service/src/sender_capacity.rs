//! The limit on the senders of all tenants, which follows from the memory of the process.
//!
//! Each sender needs memory even if its series are refused, so neither `max_senders` nor the series
//! memory bounds the total.

use varve_runtime::memory::default_memory;

/// Approximate memory of a sender with many series in a process with all roles, in bytes.
const BYTES_PER_SENDER: usize = 16 << 10;
/// The senders that tenants share get this fraction of the memory.
const MEMORY_DIVISOR: usize = 16;
/// Each tenant is guaranteed this fraction of the capacity. It equals the default of
/// `tenants.max_tenants`, so all guarantees together need the capacity once more.
const GUARANTEE_DIVISOR: usize = 1_000;
/// Minimum guarantee of a tenant, which is one HA pair.
const MIN_GUARANTEE: usize = 2;

/// The number of senders that the tenants share. The default scales with the memory limit.
#[derive(Clone, Copy, Debug)]
pub struct SenderCapacity(pub usize);

impl Default for SenderCapacity {
    fn default() -> Self {
        Self(default_memory().as_usize() / MEMORY_DIVISOR / BYTES_PER_SENDER)
    }
}

impl SenderCapacity {
    /// Returns the maximum number of senders of a tenant that has `own` of `all` tracked senders.
    ///
    /// A tenant gets seven eighths of the capacity that the other tenants leave. It always keeps its
    /// senders, and always gets a small guaranteed number.
    pub fn limit(self, own: usize, all: usize) -> usize {
        let available = self.0.saturating_sub(all.saturating_sub(own));
        let guaranteed = (self.0 / GUARANTEE_DIVISOR).max(MIN_GUARANTEE);
        (available - available / 8).max(guaranteed).max(own)
    }
}
