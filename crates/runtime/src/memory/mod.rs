//! The memory of the process: its limit, its division among the roles, and the pool that enforces
//! the division (docs/design/isolation.md).

mod lease;
mod limit;
mod plan;
mod pool;
#[cfg(test)]
mod tests;

pub use lease::Lease;
pub use limit::{memory_limit, usable_memory};
#[cfg(feature = "schema")]
pub use plan::with_assumed_memory;
pub use plan::{FULL_ALERT_QUEUES, MemoryUse, default_memory, with_roles};
pub use pool::{MemoryPool, PoolExhausted};
