//! Accounts for the label text that an operator adds to its rows. One long label can be copied to
//! every row, so this text is not bounded by the operator's input.

use varve_model::Error;

use super::context::{Context, MemoryGuard};

/// Number of bytes that are reserved together.
const RESERVATION_BYTES: usize = 64 << 10;

/// The memory of the labels that one operator has added. Dropping it releases the memory.
pub(crate) struct AddedLabels {
    pub(crate) guard: MemoryGuard,
    /// The bytes that are not reserved yet.
    pending: usize,
}

impl AddedLabels {
    pub(crate) fn new(ctx: &Context<'_>) -> Result<Self, Error> {
        Ok(Self { guard: ctx.reserve(0, 0)?, pending: 0 })
    }

    /// Counts `bytes` more.
    ///
    /// # Errors
    /// Fails if the query exceeds its memory limit.
    pub(crate) fn add(&mut self, ctx: &Context<'_>, bytes: usize) -> Result<(), Error> {
        self.pending = self.pending.saturating_add(bytes);
        if self.pending >= RESERVATION_BYTES {
            self.guard.merge(ctx.reserve(std::mem::take(&mut self.pending), 0)?);
        }
        Ok(())
    }
}
