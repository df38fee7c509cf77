//! A memory budget without a limit.

use varve_promql::source::{MemoryBudget, OverBudget};

/// A budget that accepts every reservation, for data that is small or short-lived.
pub(crate) struct UnlimitedBudget;

impl MemoryBudget for UnlimitedBudget {
    fn reserve(&self, _: usize) -> Result<(), OverBudget> {
        Ok(())
    }

    fn release(&self, _: usize) {}
}
