//! Statistics for systems without `/proc`.
#![cfg_attr(target_os = "linux", expect(unreachable_pub, reason = "only tests use this module"))]

use std::sync::LazyLock;
use std::time::Duration;

use parking_lot::Mutex;
use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System};

/// The handle for all queries. On macOS, each handle holds a reference to a Mach port forever.
static SYSTEM: LazyLock<Option<Mutex<System>>> =
    LazyLock::new(|| System::new().ok().map(Mutex::new));

/// The resources that this process uses.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProcessUsage {
    /// Start time, in seconds since the Unix epoch.
    pub start_time_s: u64,
    /// User and system CPU time of all threads.
    pub cpu_time: Duration,
    /// Resident memory in bytes.
    pub resident_memory: u64,
    /// Virtual memory in bytes.
    pub virtual_memory: u64,
    /// Number of open file descriptors.
    pub open_files: usize,
    /// Maximum number of open file descriptors.
    pub max_open_files: usize,
}

impl ProcessUsage {
    /// Returns the current usage, or `None` if the operating system does not report it.
    pub fn current() -> Option<Self> {
        let mut system = SYSTEM.as_ref()?.lock();
        let pid = Pid::from_u32(std::process::id());
        let fields = ProcessRefreshKind::nothing().without_tasks().with_cpu().with_memory();
        system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), false, fields);
        let process = system.process(pid)?;
        Some(Self {
            start_time_s: process.start_time(),
            cpu_time: Duration::from_millis(process.accumulated_cpu_time()),
            resident_memory: process.memory(),
            virtual_memory: process.virtual_memory(),
            open_files: process.open_files().unwrap_or(0),
            max_open_files: process.open_files_limit().unwrap_or(0),
        })
    }
}

/// Returns the memory of the machine in bytes, or `None` if it is unknown.
pub fn total_memory() -> Option<u64> {
    let mut system = SYSTEM.as_ref()?.lock();
    system.refresh_memory();
    Some(system.total_memory()).filter(|&bytes| bytes > 0)
}

/// Returns the resident memory of this process in bytes, or `None` if it is unknown.
pub fn resident_memory() -> Option<u64> {
    ProcessUsage::current().map(|usage| usage.resident_memory)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Clock, SystemClock};

    #[test]
    fn usage_describes_this_process() {
        let written = std::hint::black_box(vec![1_u8; 32 << 20]);
        let range = written.len() as u64..total_memory().unwrap();
        assert!(range.contains(&resident_memory().unwrap()));

        let usage = ProcessUsage::current().unwrap();
        assert!(usage.resident_memory <= usage.virtual_memory, "{usage:?}");
        assert!((3..usage.max_open_files).contains(&usage.open_files), "{usage:?}");
        let now_s = SystemClock.now_ms().unsigned_abs() / 1000;
        assert!(now_s.abs_diff(usage.start_time_s) < 3600, "{usage:?}");
        // Polling uses CPU time, so the counter must advance.
        assert!((0..100_000).any(|_| ProcessUsage::current().unwrap().cpu_time > usage.cpu_time));
    }
}
