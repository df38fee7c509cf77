//! Store-gateway metrics.

use prometheus::{IntCounter, IntCounterVec, Opts, PullingGauge, Registry};
use varve_runtime::memory::MemoryPool;

/// Store-gateway metrics.
#[derive(Clone)]
pub(crate) struct Metrics {
    /// Requests by call and outcome.
    pub requests: IntCounterVec,
    /// Blocks opened for requests.
    pub blocks: IntCounter,
    /// Series sent to queriers.
    pub series: IntCounter,
}

impl Metrics {
    /// Creates and registers the metrics.
    ///
    /// # Errors
    /// Fails if they are already registered.
    pub(crate) fn new(
        registry: &Registry,
        inflight: &MemoryPool,
    ) -> Result<Self, prometheus::Error> {
        let requests = IntCounterVec::new(
            Opts::new(
                "varve_store_gateway_requests_total",
                "Total number of store-gateway requests, by call and outcome (ok or a gRPC \
                 status description).",
            ),
            &["call", "outcome"],
        )?;
        let blocks = IntCounter::new(
            "varve_store_gateway_blocks_read_total",
            "Total number of blocks opened for requests.",
        )?;
        let series = IntCounter::new(
            "varve_store_gateway_series_sent_total",
            "Total number of series sent to queriers.",
        )?;
        let inflight = inflight.clone();
        registry.register(Box::new(PullingGauge::new(
            "varve_store_gateway_inflight_bytes",
            "Estimated memory of the blocks that are being read, in bytes.",
            Box::new(move || inflight.used() as f64),
        )?))?;
        registry.register(Box::new(requests.clone()))?;
        registry.register(Box::new(blocks.clone()))?;
        registry.register(Box::new(series.clone()))?;
        Ok(Self { requests, blocks, series })
    }

    /// Counts a request's outcome.
    pub(crate) fn request<T>(&self, call: &str, result: &Result<T, tonic::Status>) {
        let outcome = result.as_ref().map_or_else(|s| s.code().description(), |_| "ok");
        self.requests.with_label_values(&[call, outcome]).inc();
    }
}
