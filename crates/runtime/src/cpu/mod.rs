//! Keeps a part of the process's CPU time free for the tenants that use little
//! (docs/design/isolation.md).
//!
//! The kernel divides CPU time among threads, not tenants, and it stops all threads of a container
//! that has used its quota. While the process is overloaded, the work of its heaviest tenants
//! therefore waits for *turns*. No work waits unless [`run_pacer`] is running.

mod pacer;
mod share;
#[cfg(test)]
mod tests;
mod thread_time;

pub use pacer::run_pacer;
pub use share::{CpuShare, checkpoint};
pub use thread_time::{add_delegated, thread_time};
