//! Metrics for distributed reads.

use prometheus::{Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, Opts, Registry};

/// Metrics for distributed reads.
#[derive(Clone)]
pub struct Metrics {
    /// Calls to sources, by kind (`ingester`, `store_gateway`) and outcome.
    pub calls: IntCounterVec,
    /// Number of times that a read had to pin a newer catalog version.
    pub repins: IntCounter,
    /// Series fetched from all sources, before merging.
    pub series: IntCounter,
    /// Series whose labels came from the series cache.
    pub series_cache_hits: IntCounter,
    /// Bytes that the series cache holds.
    pub series_cache_bytes: IntGauge,
    /// Bytes of encoded chunks fetched.
    pub chunk_bytes: IntCounter,
    /// Bytes that queries currently hold.
    pub memory: IntGauge,
    /// Time until the last source of a select responded, in seconds.
    pub gather_seconds: Histogram,
    /// Shards that this process has evaluated.
    pub shards: IntCounter,
    /// Shards that were sent to another querier, by reason (`failed`, `slow`).
    pub shard_retries: IntCounterVec,
}

impl Metrics {
    /// Creates the metrics and registers them in `registry`.
    ///
    /// # Errors
    /// Fails if they are already registered.
    pub fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let metrics = Self {
            calls: IntCounterVec::new(
                Opts::new(
                    "varve_query_calls_total",
                    "Number of read calls by source (ingester or store_gateway) and outcome (ok \
                     or error).",
                ),
                &["source", "outcome"],
            )?,
            repins: IntCounter::new(
                "varve_query_repins_total",
                "Number of times that a read pinned a newer catalog version because an ingester \
                 had already dropped data that it shipped.",
            )?,
            series: IntCounter::new(
                "varve_query_series_total",
                "Number of series read from ingesters and store-gateways, before merging.",
            )?,
            series_cache_hits: IntCounter::new(
                "varve_query_series_cache_hits_total",
                "Number of series in `varve_query_series_total` whose labels were already cached.",
            )?,
            series_cache_bytes: IntGauge::new(
                "varve_query_series_cache_bytes",
                "Memory used by the cached label sets of recent selectors, in bytes.",
            )?,
            chunk_bytes: IntCounter::new(
                "varve_query_chunk_bytes_total",
                "Bytes of encoded chunks read from ingesters and store-gateways.",
            )?,
            memory: IntGauge::new(
                "varve_query_memory_bytes",
                "Bytes of memory that running queries currently hold.",
            )?,
            gather_seconds: Histogram::with_opts(
                HistogramOpts::new(
                    "varve_query_fetch_duration_seconds",
                    "Time until all ingesters and store-gateways have responded to a read.",
                )
                .buckets(prometheus::exponential_buckets(0.001, 2.5, 12)?),
            )?,
            shards: IntCounter::new(
                "varve_query_shards_total",
                "Number of query shards that this process has evaluated.",
            )?,
            shard_retries: IntCounterVec::new(
                Opts::new(
                    "varve_query_shard_retries_total",
                    "Number of query shards that were sent to a further querier, by reason (failed \
                     or slow).",
                ),
                &["reason"],
            )?,
        };
        registry.register(Box::new(metrics.shards.clone()))?;
        registry.register(Box::new(metrics.shard_retries.clone()))?;
        registry.register(Box::new(metrics.calls.clone()))?;
        registry.register(Box::new(metrics.repins.clone()))?;
        registry.register(Box::new(metrics.series.clone()))?;
        registry.register(Box::new(metrics.chunk_bytes.clone()))?;
        registry.register(Box::new(metrics.memory.clone()))?;
        registry.register(Box::new(metrics.gather_seconds.clone()))?;
        registry.register(Box::new(metrics.series_cache_hits.clone()))?;
        registry.register(Box::new(metrics.series_cache_bytes.clone()))?;
        Ok(metrics)
    }
}
