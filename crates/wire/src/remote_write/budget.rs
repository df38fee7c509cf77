//! The accounting of the data that a write request decodes to.

use varve_model::RequestMemory;

use super::DecodeError;

/// The memory budget for the decoded data of one request.
///
/// Without a budget, a remote write 2.0 symbol referenced by a million series would be copied a
/// million times.
#[derive(Debug)]
pub struct Budget {
    remaining: usize,
    limit: usize,
    memory: RequestMemory,
    /// Bytes that are charged to `memory` but not allocated yet.
    prepaid: usize,
    /// Number of bytes charged in advance, so that most allocations do not lock the account.
    step: usize,
}

impl Budget {
    /// Creates a budget of `limit` bytes.
    pub fn new(limit: usize) -> Self {
        Self::charging(limit, RequestMemory::default(), limit)
    }

    /// Creates a budget of `limit` bytes that also charges `memory`, in steps of `step` bytes.
    pub(super) fn charging(limit: usize, memory: RequestMemory, step: usize) -> Self {
        Self { remaining: limit, limit, memory, prepaid: 0, step }
    }

    /// Reserves `bytes` for decoded data. Call this before allocating.
    ///
    /// # Errors
    /// Fails if too little of the budget remains, or if [`Self::charge`] fails.
    #[inline]
    pub fn reserve(&mut self, bytes: usize) -> Result<(), DecodeError> {
        if bytes > self.remaining {
            return Err(DecodeError::OverBudget { limit: self.limit });
        }
        self.remaining -= bytes;
        self.charge(bytes)
    }

    /// Charges `bytes` to the memory of the request, but not to the limit for decoded data.
    ///
    /// # Errors
    /// Fails if the request or the process has too little memory.
    #[inline]
    pub fn charge(&mut self, bytes: usize) -> Result<(), DecodeError> {
        if bytes > self.prepaid {
            return self.charge_step(bytes);
        }
        self.prepaid -= bytes;
        Ok(())
    }

    #[cold]
    fn charge_step(&mut self, bytes: usize) -> Result<(), DecodeError> {
        self.memory.charge((bytes - self.prepaid).saturating_add(self.step))?;
        self.prepaid = self.step;
        Ok(())
    }
}
