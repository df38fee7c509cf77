//! The shares of the open file limit and of the memory that the connections of each listener may
//! use (docs/design/isolation.md).
//!
//! Connections get only part of the open file limit, so that disk I/O continues when many clients
//! connect.

use std::sync::Arc;

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntCounterVec, Opts, Registry};
use varve_runtime::memory::memory_limit;
use varve_runtime::{ConnectionLimits, Connections};

/// Estimated memory of an open HTTP connection with TLS, in bytes.
const HTTP_BYTES: u64 = 64 << 10;
/// Additional memory for the unread bodies and the heads of a busy HTTP/2 connection, in bytes.
const BUSY_HTTP2_BYTES: u64 = 2 << 20;
/// Memory for the unread bodies and the heads of a StoreAPI connection, in bytes.
const STORE_API_BYTES: u64 = 3 << 20;

/// The connection slots of all listeners. Clones share the slots.
#[derive(Clone)]
pub(crate) struct ConnectionSlots {
    pub(crate) http: Arc<Connections>,
    pub(crate) grpc: Arc<Connections>,
    pub(crate) store_api: Arc<Connections>,
}

impl ConnectionSlots {
    /// Creates the slots, given the open file limit.
    pub(crate) fn new(files: usize) -> Self {
        Self { http: http(files), grpc: grpc(files), store_api: store_api(files) }
    }

    /// Registers the counters of refused connections.
    ///
    /// # Errors
    /// Fails if they are already registered.
    pub(crate) fn export_metrics(&self, registry: &Registry) -> Result<(), prometheus::Error> {
        registry.register(Box::new(RefusalMetrics { slots: self.clone(), template: counters()? }))
    }
}

struct RefusalMetrics {
    slots: ConnectionSlots,
    /// Describes the metric. Each scrape fills new counters.
    template: IntCounterVec,
}

impl Collector for RefusalMetrics {
    fn desc(&self) -> Vec<&Desc> {
        self.template.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let Ok(refused) = counters() else { return Vec::new() };
        let ConnectionSlots { http, grpc, store_api } = &self.slots;
        for (listener, connections) in [("http", http), ("grpc", grpc), ("store_api", store_api)] {
            refused.with_label_values(&[listener]).inc_by(connections.refused());
        }
        refused.collect()
    }
}

fn counters() -> Result<IntCounterVec, prometheus::Error> {
    IntCounterVec::new(
        Opts::new(
            "varve_connections_refused_total",
            "Total number of connections refused at a connection limit, by listener (http, grpc \
             or store_api).",
        ),
        &["listener"],
    )
}

/// Returns the slots of HTTP clients, given the open file limit.
fn http(files: usize) -> Arc<Connections> {
    let limits = ConnectionLimits {
        files: files / 2,
        memory: count(memory_limit() / 4, HTTP_BYTES),
        busy_http2: count(memory_limit() / 8, BUSY_HTTP2_BYTES),
    };
    Connections::with_limits("server.http_listen", limits)
}

/// Returns the slots of other Varve processes, which need few connections.
fn grpc(files: usize) -> Arc<Connections> {
    Connections::new("server.grpc_listen", files / 8)
}

/// Returns the slots of Thanos queriers, which keep one connection each.
fn store_api(files: usize) -> Arc<Connections> {
    let memory = count(memory_limit() / 8, STORE_API_BYTES);
    let limits = ConnectionLimits { files: files / 16, memory, busy_http2: memory };
    Connections::with_limits("federation.store_api.listen", limits)
}

/// Returns the number of connections of `bytes` each that fit into `memory`.
fn count(memory: u64, bytes: u64) -> usize {
    usize::try_from(memory / bytes).unwrap_or(usize::MAX)
}
