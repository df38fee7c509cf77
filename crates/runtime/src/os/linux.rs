//! Statistics from `/proc`.

/// Returns the memory of the machine in bytes, or `None` if it is unknown.
pub fn total_memory() -> Option<u64> {
    read_size("/proc/meminfo", "MemTotal:")
}

/// Returns the resident memory of this process in bytes, or `None` if it is unknown.
pub fn resident_memory() -> Option<u64> {
    read_size("/proc/self/status", "VmRSS:")
}

fn read_size(path: &str, key: &str) -> Option<u64> {
    let text = std::fs::read_to_string(path).ok()?;
    let size = text.lines().find_map(|line| line.strip_prefix(key))?;
    size.trim().trim_end_matches(" kB").parse().ok().map(|kib: u64| kib * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::os::portable;

    #[test]
    fn portable_total_memory_matches_proc() {
        assert_eq!(portable::total_memory().unwrap(), total_memory().unwrap());
    }

    #[test]
    fn resident_memory_includes_written_pages() {
        let written = std::hint::black_box(vec![1_u8; 32 << 20]);
        let range = written.len() as u64..total_memory().unwrap();
        assert!(range.contains(&resident_memory().unwrap()));
    }
}
