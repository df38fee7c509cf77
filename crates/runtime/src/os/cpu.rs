//! CPU time, and the number of cores that this process can use.

use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

use super::cgroup;

/// Returns the CPU time that all threads of this process have used.
pub(crate) fn process_cpu_time() -> Duration {
    clock_gettime(ClockId::CLOCK_PROCESS_CPUTIME_ID).map_or(Duration::ZERO, Duration::from)
}

/// Returns the container's CPU limit, or else the machine's cores. The limit can be a fraction.
pub fn cpu_capacity() -> f64 {
    let cores = std::thread::available_parallelism().map_or(1, usize::from) as f64;
    // The standard library rounds a quota down, but not below one core.
    let quota = quota(&|path| std::fs::read_to_string(path).ok());
    quota.filter(|quota| *quota < cores + 1.0).unwrap_or(cores)
}

/// Returns the lowest CPU quota of the process's cgroups, in cores.
fn quota(read: &impl Fn(&str) -> Option<String>) -> Option<f64> {
    let of_group = |directory: &String| {
        let file = |name: &str| read(&format!("{directory}/{name}"));
        let v1 = || Some(format!("{} {}", file("cpu.cfs_quota_us")?, file("cpu.cfs_period_us")?));
        let text = file("cpu.max").or_else(v1)?;
        let mut numbers = text.split_whitespace().map(|number| number.parse::<u64>().ok());
        Some(numbers.next()?? as f64 / numbers.next()?? as f64)
    };
    cgroup::directories("cpu", read).iter().filter_map(of_group).reduce(f64::min)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowest_quota_of_either_cgroup_version_applies() {
        let of = |files: &[(&str, &str)]| {
            quota(&|path| files.iter().find(|file| file.0 == path).map(|file| file.1.to_owned()))
        };
        let v2 = ("/proc/self/cgroup", "0::/pod/main\n");
        let main = ("/sys/fs/cgroup/pod/main/cpu.max", "max 100000\n");
        let pod = ("/sys/fs/cgroup/pod/cpu.max", "50000 100000\n");
        assert_eq!([of(&[v2, main]), of(&[v2, main, pod])], [None, Some(0.5)]);
        let v1 = ("/proc/self/cgroup", "3:cpu,cpuacct:/\n");
        let period = ("/sys/fs/cgroup/cpu/cpu.cfs_period_us", "100000\n");
        let with = |quota| of(&[v1, period, ("/sys/fs/cgroup/cpu/cpu.cfs_quota_us", quota)]);
        assert_eq!([with("-1\n"), with("250000\n")], [None, Some(2.5)]);
    }
}
