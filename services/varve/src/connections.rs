//! The shares of the open file limit and of the memory that the connections of each listener may
//! use (decision 74).
//!
//! Connections get only part of the open file limit, so that disk I/O continues when many clients
//! connect.

use std::sync::Arc;

use prometheus::{IntCounterVec, Opts, Registry};
use varve_runtime::memory::memory_limit;
use varve_runtime::{ConnectionLimits, Connections};

/// Estimated memory of an open HTTP connection with TLS, in bytes.
const HTTP_BYTES: u64 = 64 << 10;
/// Additional memory for the unread bodies and the heads of a busy HTTP/2 connection, in bytes.
const BUSY_HTTP2_BYTES: u64 = 2 << 20;
/// Memory for the unread bodies and the heads of a StoreAPI connection, in bytes.
const STORE_API_BYTES: u64 = 3 << 20;

/// Returns the slots of HTTP clients, given the open file limit.
pub(crate) fn http(files: usize) -> Arc<Connections> {
    let limits = ConnectionLimits {
        files: files / 2,
        memory: count(memory_limit() / 4, HTTP_BYTES),
        busy_http2: count(memory_limit() / 8, BUSY_HTTP2_BYTES),
    };
    Connections::with_limits("server.http_listen", limits)
}

/// Returns the slots of other Varve processes, which need few connections.
pub(crate) fn grpc(files: usize) -> Arc<Connections> {
    Connections::new("server.grpc_listen", files / 8)
}

/// Returns the slots of Thanos queriers, which keep one connection each.
pub(crate) fn store_api(files: usize) -> Arc<Connections> {
    let memory = count(memory_limit() / 8, STORE_API_BYTES);
    let limits = ConnectionLimits { files: files / 16, memory, busy_http2: memory };
    Connections::with_limits("federation.store_api.listen", limits)
}

/// Registers and returns the counters of refused connections, by listener.
///
/// # Errors
/// Fails if they are already registered.
pub(crate) fn refusals(registry: &Registry) -> Result<IntCounterVec, prometheus::Error> {
    let refusals = IntCounterVec::new(
        Opts::new(
            "varve_connections_refused_total",
            "Total number of connections refused at a connection limit, by listener (http, grpc \
             or store_api).",
        ),
        &["listener"],
    )?;
    registry.register(Box::new(refusals.clone()))?;
    Ok(refusals)
}

/// Returns the number of connections of `bytes` each that fit into `memory`.
fn count(memory: u64, bytes: u64) -> usize {
    usize::try_from(memory / bytes).unwrap_or(usize::MAX)
}
