//! The open file limit, and the share of it that connections may use.
//!
//! Many systems have a soft limit of 1,024 files. Like Prometheus, Varve raises it to the hard
//! limit. Connections may use only part of the limit, so that disk I/O continues when many clients
//! connect.

use std::sync::Arc;

use varve_runtime::Connections;

/// The limit that is assumed if it cannot be queried.
const DEFAULT_LIMIT: usize = 1024;

/// Raises the soft limit on open files to the hard limit, and returns the limit in effect.
pub(crate) fn raise_limit() -> usize {
    #[cfg(target_os = "linux")]
    {
        use nix::sys::resource::{Resource::RLIMIT_NOFILE, getrlimit, setrlimit};
        let Ok((soft, hard)) = getrlimit(RLIMIT_NOFILE) else { return DEFAULT_LIMIT };
        let raised = setrlimit(RLIMIT_NOFILE, hard, hard);
        usize::try_from(if raised.is_ok() { hard } else { soft }).unwrap_or(usize::MAX)
    }
    #[cfg(not(target_os = "linux"))]
    {
        DEFAULT_LIMIT
    }
}

/// Returns the connection limits for HTTP clients and for other Varve processes. HTTP clients may
/// use half of the open file limit `files`. Other processes need few connections and may use an
/// eighth.
pub(crate) fn connections(files: usize) -> (Arc<Connections>, Arc<Connections>) {
    let http = Connections::new("server.http_listen", files / 2);
    (http, Connections::new("server.grpc_listen", files / 8))
}
