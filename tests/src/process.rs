//! The process control of [`varve_testkit::process`], and the measurements that tests need.

use std::time::Duration;

use varve_testkit::dependency;
pub use varve_testkit::free_port;
pub use varve_testkit::process::{Process, wait_for};

/// Returns the CPU time used by all threads of process `pid`.
pub fn process_cpu_time(pid: u32) -> Duration {
    varve_testkit::process::cpu_time(pid).expect("read the CPU time of the process")
}

/// Returns whether [`Process::peak_memory`] is available, and otherwise skips the current test.
#[must_use]
pub fn require_peak_memory() -> bool {
    dependency::require_linux("reading the peak memory of a process")
}
