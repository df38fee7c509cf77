//! Finds the cgroups that can limit this process. Only Linux has cgroup files.

use std::path::Path;

/// Returns the directories of the process's cgroups for a controller, and of all their ancestors.
/// `read` returns the content of a file.
///
/// Any ancestor may set a lower limit. The ancestors also cover containers, where the listed path
/// may be the host's path although only the container's own cgroup is mounted.
pub(crate) fn directories(controller: &str, read: &impl Fn(&str) -> Option<String>) -> Vec<String> {
    let (groups, mut directories) = (read("/proc/self/cgroup").unwrap_or_default(), Vec::new());
    // Each line is ID:CONTROLLERS:PATH. The controller list is empty in cgroup v2.
    for (controllers, path) in groups.lines().filter_map(|l| l.split_once(':')?.1.split_once(':')) {
        let root = match controllers {
            "" => "/sys/fs/cgroup".to_owned(),
            all if all.split(',').any(|one| one == controller) => {
                format!("/sys/fs/cgroup/{controller}")
            }
            _ => continue,
        };
        let ancestors =
            Path::new(path).ancestors().map(|group| format!("{root}{}", group.display()));
        directories.extend(ancestors.map(|directory| directory.trim_end_matches('/').to_owned()));
    }
    directories
}
