//! A byte buffer that reserves from a query's memory budget before it allocates.

use std::sync::Arc;
use varve_model::Error;

use varve_promql::source::{MemoryBudget, Reservation};

/// A byte buffer with a reservation for its capacity.
pub(super) struct Buffer {
    pub(super) bytes: Vec<u8>,
    reserved: Reservation,
}

impl Buffer {
    pub(super) fn new(budget: &Arc<dyn MemoryBudget>) -> Result<Self, Error> {
        let reserved = Reservation::new(budget, 0)?;
        Ok(Self { bytes: Vec::new(), reserved })
    }

    /// Reserves capacity for at least `more` additional bytes.
    pub(super) fn reserve(&mut self, more: usize) -> Result<(), Error> {
        let (len, capacity) = (self.bytes.len(), self.bytes.capacity());
        if capacity - len < more {
            let new_capacity = (len + more).max(2 * capacity);
            self.reserved.grow(new_capacity - capacity)?;
            self.bytes.reserve_exact(new_capacity - len);
        }
        Ok(())
    }

    /// Returns the bytes and their reservation.
    pub(super) fn into_parts(self) -> (Vec<u8>, Reservation) {
        (self.bytes, self.reserved)
    }
}
