//! Detection of the memory available to this process: the container limit, or else the machine's
//! memory.

use std::path::Path;
use std::sync::LazyLock;

use crate::config::ByteSize;
use crate::os::total_memory;

/// Maximum memory that default sizes assume without a container limit. A larger machine probably
/// runs other workloads too.
const MAX_WITHOUT_LIMIT: u64 = 8 << 30;
/// Memory that an idle process with a few series uses.
const BASELINE: u64 = 192 << 20;

/// The memory of this process, in bytes.
#[derive(Clone, Copy)]
struct Memory {
    /// The amount that the process cannot exceed.
    limit: u64,
    /// The amount from which default sizes are derived.
    budget: u64,
}

static MEMORY: LazyLock<Memory> =
    LazyLock::new(|| detect(total_memory(), |path| std::fs::read_to_string(path).ok()));

/// Returns the container's memory limit, or else the machine's memory, in bytes.
pub fn memory_limit() -> u64 {
    MEMORY.limit
}

#[cfg(feature = "schema")]
thread_local! {
    static ASSUMED_BUDGET: std::cell::Cell<Option<u64>> = const { std::cell::Cell::new(None) };
}

/// Calls `f` with the default sizes of a process that has the given memory. This makes the
/// configuration reference independent of the machine that generates it.
#[cfg(feature = "schema")]
pub fn with_assumed_memory<T>(memory: ByteSize, f: impl FnOnce() -> T) -> T {
    let previous = ASSUMED_BUDGET.replace(Some(memory.0));
    let result = f();
    ASSUMED_BUDGET.set(previous);
    result
}

impl ByteSize {
    /// Returns the fraction `parts / 125` of the usable memory, which is the memory limit minus the
    /// memory of an idle process, but at least a quarter of the limit.
    ///
    /// Default sizes use this function so that they scale with the container. With a memory limit
    /// of 8 GiB, one part is 64 MiB. Without a container limit, at most 8 GiB are assumed.
    pub fn memory_share(parts: u64) -> Self {
        let budget = MEMORY.budget;
        #[cfg(feature = "schema")]
        let budget = ASSUMED_BUDGET.get().unwrap_or(budget);
        Self(budget.saturating_sub(BASELINE).max(budget / 4) / 125 * parts)
    }
}

/// Combines the machine's `total` memory with the cgroup limits. Only Linux has cgroup files.
fn detect(total: Option<u64>, read: impl Fn(&str) -> Option<String>) -> Memory {
    let total = total.unwrap_or(MAX_WITHOUT_LIMIT);
    let groups = read("/proc/self/cgroup").unwrap_or_default();
    // Each line is ID:CONTROLLERS:PATH. The controller list is empty in cgroup v2.
    let files = groups.lines().filter_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        match controllers {
            "" => Some(("/sys/fs/cgroup", path, "memory.max")),
            "memory" => Some(("/sys/fs/cgroup/memory", path, "memory.limit_in_bytes")),
            _ => None,
        }
    });
    // Check all ancestor cgroups, because any of them may set a lower limit. This also covers
    // containers, where the listed path may be the host's path although only the container's own
    // cgroup is mounted.
    let allowed = files.flat_map(|(root, path, file)| {
        let groups = Path::new(path).ancestors();
        groups.map(move |group| {
            format!("{root}{}/{file}", group.display().to_string().trim_end_matches('/'))
        })
    });
    let allowed = allowed.filter_map(|path| read(&path)?.trim().parse::<u64>().ok()).min();
    match allowed {
        Some(limit) if limit < total => Memory { limit, budget: limit },
        _ => Memory { limit: total, budget: total.min(MAX_WITHOUT_LIMIT) },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn smallest_cgroup_limit_applies() {
        const GIB: u64 = 1 << 30;
        let check = |total, files: &[(&str, &str)], want: (u64, u64)| {
            let read = |path: &str| {
                files.iter().find(|(name, _)| *name == path).map(|(_, text)| (*text).to_owned())
            };
            let Memory { limit, budget } = detect(total, read);
            assert_eq!((limit, budget), want, "{files:?}");
        };
        let (small, large) = (Some(4 * GIB), Some(64 * GIB));
        check(None, &[], (8 * GIB, 8 * GIB));
        check(small, &[], (4 * GIB, 4 * GIB));
        check(large, &[], (64 * GIB, 8 * GIB));
        let new = ("/proc/self/cgroup", "0::/kube/pod\n");
        let pod = ("/sys/fs/cgroup/kube/pod/memory.max", "max\n");
        let kube = ("/sys/fs/cgroup/kube/memory.max", "17179869184\n");
        check(large, &[new, pod], (64 * GIB, 8 * GIB));
        check(large, &[new, pod, kube], (16 * GIB, 16 * GIB));
        check(small, &[new, pod, kube], (4 * GIB, 4 * GIB));
        // Inside a container, the container's own cgroup is mounted at the root.
        let own = ("/sys/fs/cgroup/memory.max", "536870912\n");
        check(large, &[("/proc/self/cgroup", "0::/\n"), own], (GIB / 2, GIB / 2));
        let old = ("/proc/self/cgroup", "5:cpu:/\n4:memory:/docker/1\n0::/docker/1\n");
        let root = ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "2147483648\n");
        check(large, &[old, root], (2 * GIB, 2 * GIB));
        let unlimited = ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n");
        check(large, &[old, unlimited], (64 * GIB, 8 * GIB));
    }
}
