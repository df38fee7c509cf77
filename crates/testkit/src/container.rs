//! Emulates a container's memory and CPU limits with cgroups. The kernel kills processes that exceed
//! the memory limit.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::dependency::{self, Program};

const CGROUP_ROOT: &str = "/sys/fs/cgroup";
/// The period in which the CPU limit is enforced, in microseconds. Kubernetes uses the same period.
const CPU_PERIOD_US: u64 = 100_000;

/// Limits for a group of processes. The cgroups are removed when it is dropped.
#[derive(Debug)]
pub struct Container {
    name: String,
    /// The cgroup directories, starting with the directory of the memory controller. In cgroup v2,
    /// all controllers share one directory.
    groups: Vec<PathBuf>,
    shell: &'static Program,
}

impl Container {
    /// Creates a container with `mib` MiB of memory and no swap. Reports a skipped test and returns
    /// `None` if that fails.
    pub fn new(name: &str, mib: u64) -> Option<Self> {
        let name = format!("varve-{name}-{}", std::process::id());
        let mut container = Self { name, groups: Vec::new(), shell: dependency::SH.require()? };
        let limited = container.limit_memory(mib << 20);
        limited.inspect_err(|_| dependency::skip_not_root("a memory cgroup")).ok()?;
        Some(container)
    }

    /// Limits the CPU time to thousandths of a core. Reports a skipped test and returns `None` if
    /// that fails.
    pub fn with_cpu_limit(mut self, millicores: u64) -> Option<Self> {
        let limited = self.limit_cpu(CPU_PERIOD_US * millicores / 1000);
        limited.inspect_err(|_| dependency::skip_not_root("a CPU cgroup")).ok()?;
        Some(self)
    }

    /// Returns a command that runs `program` inside the container.
    pub fn command(&self, program: &Path) -> Command {
        let enter = |group: &PathBuf| format!("echo $$ > '{}/cgroup.procs' && ", group.display());
        let script = self.groups.iter().map(enter).collect::<String>() + r#"exec "$0" "$@""#;
        let mut command = self.shell.command();
        command.args(["-c", &script]).arg(program);
        command
    }

    /// Returns the number of processes that the OOM killer has killed in the container.
    pub fn oom_kills(&self) -> u64 {
        let read = |file| std::fs::read_to_string(self.groups[0].join(file));
        let text = read("memory.oom_control").or_else(|_| read("memory.events"));
        let text = text.expect("read the memory events");
        let line = text.lines().find_map(|line| line.strip_prefix("oom_kill "));
        line.and_then(|count| count.trim().parse().ok()).expect("read the oom_kill count")
    }

    fn limit_memory(&mut self, bytes: u64) -> io::Result<()> {
        let v1_parent = own_v1_group("memory");
        let (memory_file, swap_file, swap_limit) = match v1_parent {
            // This swap limit applies to the sum of memory and swap.
            Some(_) => ("memory.limit_in_bytes", "memory.memsw.limit_in_bytes", bytes),
            None => ("memory.max", "memory.swap.max", 0),
        };
        let group = self.create_group(v1_parent)?;
        std::fs::write(group.join(memory_file), bytes.to_string())?;
        // The file exists only if the kernel accounts for swap.
        if group.join(swap_file).exists() {
            std::fs::write(group.join(swap_file), swap_limit.to_string())?;
        }
        Ok(())
    }

    fn limit_cpu(&mut self, quota_us: u64) -> io::Result<()> {
        let v1_parent = own_v1_group("cpu");
        let is_v1 = v1_parent.is_some();
        let group = self.create_group(v1_parent)?;
        if is_v1 {
            std::fs::write(group.join("cpu.cfs_period_us"), CPU_PERIOD_US.to_string())?;
            std::fs::write(group.join("cpu.cfs_quota_us"), quota_us.to_string())
        } else {
            std::fs::write(group.join("cpu.max"), format!("{quota_us} {CPU_PERIOD_US}"))
        }
    }

    /// Creates the container's cgroup in `v1_parent`, or else in the root of cgroup v2. In v2, the
    /// test's own cgroup cannot have children with limits, because it contains processes.
    fn create_group(&mut self, v1_parent: Option<PathBuf>) -> io::Result<PathBuf> {
        let group = v1_parent.unwrap_or_else(|| CGROUP_ROOT.into()).join(&self.name);
        if !self.groups.contains(&group) {
            std::fs::create_dir(&group)?;
            self.groups.push(group.clone());
        }
        if !group.join("cgroup.procs").exists() {
            return Err(io::Error::other("the directory is not a cgroup"));
        }
        Ok(group)
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        // A cgroup cannot be removed until its last process has exited.
        for _ in 0..50 {
            self.groups.retain(|group| std::fs::remove_dir(group).is_err());
            if self.groups.is_empty() {
                return;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

/// Returns the directory of this process' cgroup, if `controller` uses cgroup v1.
fn own_v1_group(controller: &str) -> Option<PathBuf> {
    // Each line is ID:CONTROLLERS:PATH.
    std::fs::read_to_string("/proc/self/cgroup").ok()?.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        let is_listed = controllers.split(',').any(|listed| listed == controller);
        is_listed.then(|| Path::new(CGROUP_ROOT).join(controller).join(path))
    })
}
