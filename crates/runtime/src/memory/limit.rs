//! Detection of the memory available to this process: the container limit, or else the machine's
//! memory.

use std::sync::LazyLock;

use crate::os::{cgroup, total_memory};

/// Maximum memory that default sizes assume without a container limit. A larger machine probably
/// runs other workloads too.
const MAX_WITHOUT_LIMIT: u64 = 8 << 30;
/// Memory that no pool counts: code, stacks, connections and the buffers of background tasks.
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

/// Returns the part of [`memory_limit`] that the pool of the process divides, in bytes. It is at
/// least two fifths, because a small process also has fewer connections and smaller buffers.
pub fn usable_memory() -> u64 {
    without_baseline(MEMORY.limit).max(MEMORY.limit / 5 * 2)
}

/// Returns the memory from which default sizes are derived, in bytes.
pub(super) fn assumed_memory() -> u64 {
    MEMORY.budget
}

/// Subtracts the memory of an idle process, but leaves at least a quarter.
pub(super) fn without_baseline(memory: u64) -> u64 {
    memory.saturating_sub(BASELINE).max(memory / 4)
}

/// Combines the machine's `total` memory with the cgroup limits.
fn detect(total: Option<u64>, read: impl Fn(&str) -> Option<String>) -> Memory {
    let total = total.unwrap_or(MAX_WITHOUT_LIMIT);
    let of_group = |directory: &String| {
        let file = |name: &str| read(&format!("{directory}/{name}"));
        file("memory.max").or_else(|| file("memory.limit_in_bytes"))?.trim().parse::<u64>().ok()
    };
    let allowed = cgroup::directories("memory", &read).iter().filter_map(of_group).min();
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
