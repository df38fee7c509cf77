//! The budget from which a query reserves memory.
//!
//! The pools of [`varve_runtime::memory`] enforce the limits, and a [`Lease`] is the simplest
//! budget. Other budgets add a cap, a metric or the accounting per plan node.

use std::fmt;
use std::sync::Arc;

use varve_model::{Error, ErrorKind};
use varve_runtime::memory::{Lease, MemoryPool, PoolExhausted};

/// The memory budget of one query. Reservations also count toward the tenant and process budgets.
pub trait MemoryBudget: Send + Sync {
    /// Reserves `bytes`, or returns an error that names the limit that would be exceeded.
    fn reserve(&self, bytes: usize) -> Result<(), OverBudget>;
    /// Releases `bytes` that were previously reserved.
    fn release(&self, bytes: usize);
    /// Returns whether more than half of a budget that is shared with other queries is in use.
    fn is_scarce(&self) -> bool {
        false
    }
}

impl MemoryBudget for Lease {
    fn reserve(&self, bytes: usize) -> Result<(), OverBudget> {
        self.grow(bytes as u64).map_err(|cause| OverBudget { cause, largest: None })
    }

    fn release(&self, bytes: usize) {
        self.shrink(bytes as u64);
    }
}

/// Returns a budget that is not charged to the process, for data that is small or short-lived.
pub fn unlimited_budget() -> Arc<dyn MemoryBudget> {
    Arc::new(MemoryPool::new(u64::MAX).lease())
}

/// The error returned when a query needs more memory than a limit allows.
#[derive(Clone, Debug)]
pub struct OverBudget {
    /// The exceeded limit. Its scope is "query", "tenant" or "process".
    pub cause: PoolExhausted,
    /// The plan node that uses the most memory. Filled in by the engine.
    pub(crate) largest: Option<LargestNode>,
}

impl fmt::Display for OverBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PoolExhausted { scope, setting, limit, used, requested } = self.cause;
        // A 0.2.0 cluster that federates this cluster searches for "bytes would be exceeded".
        write!(
            f,
            "the {scope} memory limit of {limit} bytes would be exceeded: {used} bytes are in use \
             and {requested} more were requested (setting {setting})"
        )?;
        let Some(LargestNode { text, bytes }) = &self.largest else { return Ok(()) };
        write!(
            f,
            "; the largest share of this query's memory, {bytes} bytes, would be held by {text}"
        )
    }
}

impl std::error::Error for OverBudget {}

/// A query that exceeds a limit that it shares with other queries can be retried.
impl From<OverBudget> for Error {
    fn from(error: OverBudget) -> Self {
        let kind = match error.cause.scope {
            "query" => ErrorKind::ExecutionLimit,
            _ => ErrorKind::Unavailable,
        };
        Self::new(kind, error.to_string())
    }
}

/// The plan node that uses the most memory in a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LargestNode {
    /// The node's expression, truncated if it is long.
    pub(crate) text: String,
    /// The memory that the node would use if the reservation succeeded, in bytes.
    pub(crate) bytes: usize,
}

/// Memory reserved from a budget, which is released on drop.
pub struct Reservation {
    budget: Arc<dyn MemoryBudget>,
    bytes: usize,
}

impl Reservation {
    /// Reserves `bytes` from the budget.
    pub fn new(budget: &Arc<dyn MemoryBudget>, bytes: usize) -> Result<Self, OverBudget> {
        budget.reserve(bytes)?;
        Ok(Self { budget: Arc::clone(budget), bytes })
    }

    /// Increases the reservation by `bytes`.
    pub fn grow(&mut self, bytes: usize) -> Result<(), OverBudget> {
        self.budget.reserve(bytes)?;
        self.bytes += bytes;
        Ok(())
    }

    /// Returns the budget from which the memory is reserved.
    pub fn budget(&self) -> &Arc<dyn MemoryBudget> {
        &self.budget
    }

    /// Returns the number of reserved bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.release(self.bytes);
    }
}

impl fmt::Debug for Reservation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Reservation({} bytes)", self.bytes)
    }
}
