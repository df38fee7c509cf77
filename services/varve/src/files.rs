//! The open file limit.
//!
//! The soft limit is often 1,024 files on Linux, and 256 on macOS. Like Prometheus, Varve raises it.

use nix::sys::resource::{Resource::RLIMIT_NOFILE, getrlimit, rlim_t, setrlimit};

/// The limit that is assumed if it cannot be queried.
const DEFAULT_LIMIT: rlim_t = 1024;
/// Maximum soft limit on macOS, which reports no hard limit but guarantees only `OPEN_MAX`.
const MACOS_LIMIT: rlim_t = 10_240;

/// Raises the soft limit on open files as far as possible. A failure leaves the limit unchanged.
pub(crate) fn raise_limit() {
    if let Ok((soft, hard)) = getrlimit(RLIMIT_NOFILE) {
        let max = if cfg!(target_os = "macos") { hard.min(MACOS_LIMIT) } else { hard };
        let _ = setrlimit(RLIMIT_NOFILE, max.max(soft), hard);
    }
}

/// Returns the open file limit in effect.
pub(crate) fn limit() -> usize {
    let soft = getrlimit(RLIMIT_NOFILE).map_or(DEFAULT_LIMIT, |(soft, _)| soft);
    usize::try_from(soft).unwrap_or(usize::MAX)
}
