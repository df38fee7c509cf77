//! Limits the memory of the series that recording rules remember (`ruler.max_output_memory`).
//!
//! A rule remembers its last series in order to mark them stale. The series limits do not bound this
//! memory, because the series may have been refused, and several rules may write the same series.

use std::sync::Arc;

use varve_model::{Error, LabelSet, TenantId};
use varve_runtime::memory::MemoryPool;

use super::RuleState;

/// Memory of a series apart from its labels, in bytes: its entries in the state and in its copies.
const SERIES_OVERHEAD: usize = 64;

fn memory(series: &LabelSet) -> u64 {
    series.iter().map(|labels| (labels.memory() + SERIES_OVERHEAD) as u64).sum()
}

impl RuleState {
    /// Reserves the memory for remembering `series` instead of the previous series.
    ///
    /// # Errors
    /// Fails if the tenant's share of `pool` is too small. The new series are then removed from
    /// `series`.
    pub(super) fn reserve_output(
        &mut self,
        series: &mut LabelSet,
        pool: &MemoryPool,
        tenant: &TenantId,
    ) -> Result<(), Error> {
        let new_lease = || Arc::new(pool.tenant(tenant.as_str()).lease());
        let (lease, needed) = (self.written_memory.get_or_insert_with(new_lease), memory(series));
        if needed <= lease.bytes() || lease.grow(needed - lease.bytes()).is_ok() {
            lease.set(needed);
            return Ok(());
        }
        series.retain(|labels| self.written.contains(labels));
        series.shrink_to_fit();
        lease.set(memory(series));
        Err(Error::execution(format!(
            "failed to track new series: the tenant's recording rules would exceed its share of {} \
             bytes (ruler.max_output_memory); the series are stored, but get no staleness markers",
            pool.limit()
        )))
    }
}
