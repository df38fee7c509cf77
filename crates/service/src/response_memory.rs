//! The query memory that a response holds until its client has read it.

use std::sync::Arc;

use varve_promql::source::{MemoryBudget, Reservation};

/// Response extension with the budget from which the body has reserved memory.
///
/// The server keeps this value until the body has been sent. It aborts the response if the client
/// reads slowly while the budget is scarce.
#[derive(Clone)]
pub struct ResponseMemory {
    budget: Arc<dyn MemoryBudget>,
    _reserved: Arc<Vec<Reservation>>,
}

impl ResponseMemory {
    /// Describes a body that holds its own reservations from `budget`.
    pub fn new(budget: Arc<dyn MemoryBudget>) -> Self {
        Self { budget, _reserved: Arc::default() }
    }

    /// Holds the reservations of one query for a body. Returns `None` if there are none.
    pub fn holding(reserved: Vec<Reservation>) -> Option<Self> {
        let budget = Arc::clone(reserved.first()?.budget());
        Some(Self { budget, _reserved: Arc::new(reserved) })
    }

    /// Returns whether other queries may soon need the memory.
    pub fn is_scarce(&self) -> bool {
        self.budget.is_scarce()
    }
}
