//! Emulates a container's memory limit with a cgroup. The kernel kills processes that exceed the
//! limit.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::dependency::{self, Program};

/// A cgroup with a memory limit. It is removed when dropped.
#[derive(Debug)]
pub struct Container {
    group: PathBuf,
    events_file: &'static str,
    shell: &'static Program,
}

impl Container {
    /// Creates a cgroup limited to `mib` MiB. Reports a skipped test and returns `None` if that
    /// fails.
    pub fn new(name: &str, mib: u64) -> Option<Self> {
        let shell = dependency::SH.require()?;
        let membership = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let path_of = |controller: &str| {
            membership.lines().find_map(|line| line.split_once(controller)?.1.strip_prefix('/'))
        };
        // Try cgroup v1 first, then fall back to v2.
        let (root, limit, events_file) = match path_of(":memory:") {
            Some(path) => (
                Path::new("/sys/fs/cgroup/memory").join(path),
                "memory.limit_in_bytes",
                "memory.oom_control",
            ),
            None => (Path::new("/sys/fs/cgroup").to_owned(), "memory.max", "memory.events"),
        };
        let group = root.join(format!("varve-{name}-{}", std::process::id()));
        let created = std::fs::create_dir(&group)
            .and_then(|()| std::fs::write(group.join(limit), (mib << 20).to_string()));
        if created.is_err() {
            dependency::skip_not_root("a memory cgroup");
            return None;
        }
        Some(Self { group, events_file, shell })
    }

    /// Returns a command that runs `program` inside the cgroup.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = self.shell.command();
        let enter =
            format!("echo $$ > {}/cgroup.procs && exec \"$0\" \"$@\"", self.group.display());
        command.args(["-c", &enter]).arg(program);
        command
    }

    /// Returns the number of processes that the OOM killer has killed in the cgroup.
    pub fn oom_kills(&self) -> u64 {
        let text = std::fs::read_to_string(self.group.join(self.events_file)).unwrap_or_default();
        let line = text.lines().find_map(|line| line.strip_prefix("oom_kill "));
        line.and_then(|count| count.trim().parse().ok()).expect("read the oom_kill count")
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        // A cgroup cannot be removed until its last process has exited.
        for _ in 0..50 {
            if std::fs::remove_dir(&self.group).is_ok() {
                return;
            }
            std::thread::sleep(std::time::Duration::from_millis(100));
        }
    }
}
