//! Memory and CPU statistics from the operating system.
//!
//! On Linux, this module reads `/proc`. Other systems use the `sysinfo` crate. The tests run both
//! implementations on Linux.

pub(crate) mod cgroup;
mod cpu;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(any(test, not(target_os = "linux")))]
mod portable;

pub use cpu::cpu_capacity;
pub(crate) use cpu::process_cpu_time;
#[cfg(target_os = "linux")]
pub use linux::{resident_memory, total_memory};
#[cfg(not(target_os = "linux"))]
pub use portable::{ProcessUsage, resident_memory, total_memory};
