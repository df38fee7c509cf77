//! The state and resource usage of another process, on any operating system.

use std::time::Duration;

use sysinfo::{Pid, ProcessRefreshKind, ProcessStatus, ProcessesToUpdate, System};

/// A snapshot of a process.
#[derive(Clone, Copy, Debug)]
pub struct ProcessStats {
    /// Resident memory in bytes.
    pub resident_memory: u64,
    /// User and system CPU time, including exited threads. The resolution is 10 ms on Linux.
    pub cpu_time: Duration,
    /// Whether a signal has stopped the process.
    pub is_stopped: bool,
}

impl ProcessStats {
    /// Returns a snapshot of process `pid`, or `None` if the process does not exist.
    pub fn of(pid: u32) -> Option<Self> {
        let (mut system, pid) = (System::new().ok()?, Pid::from_u32(pid));
        let fields = ProcessRefreshKind::nothing().without_tasks().with_cpu().with_memory();
        system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), false, fields);
        let process = system.process(pid)?;
        Some(Self {
            resident_memory: process.memory(),
            cpu_time: Duration::from_millis(process.accumulated_cpu_time()),
            is_stopped: process.status() == ProcessStatus::Stop,
        })
    }
}
