//! The querier's metrics.

use prometheus::{
    HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, Opts, Registry,
};

#[derive(Clone)]
pub(crate) struct Metrics {
    pub queries: IntCounterVec,
    pub seconds: HistogramVec,
    pub running: IntGauge,
    pub log_dropped: IntCounter,
    pub slow: IntCounter,
    pub blocked: IntCounterVec,
}

impl Metrics {
    /// Creates and registers the metrics.
    ///
    /// # Errors
    /// Fails if they are already registered.
    pub(crate) fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let queries = IntCounterVec::new(
            Opts::new(
                "varve_querier_queries_total",
                "Completed read requests. The call is the API method, such as query_range or \
                 series. The outcome is ok or an error kind such as timeout.",
            ),
            &["call", "outcome"],
        )?;
        let seconds = HistogramVec::new(
            HistogramOpts::new(
                "varve_querier_query_duration_seconds",
                "Duration of read requests, including the time spent in the queue.",
            )
            .buckets(prometheus::exponential_buckets(0.001, 3.0, 12)?),
            &["call"],
        )?;
        let running = IntGauge::new(
            "varve_querier_inflight_queries",
            "Number of PromQL queries currently being evaluated.",
        )?;
        let log_dropped = IntCounter::new(
            "varve_querier_query_log_dropped_total",
            "Query log lines that were dropped because the log file was too slow or could not be \
             written.",
        )?;
        let slow = IntCounter::new(
            "varve_querier_slow_queries_total",
            "Read requests that took at least querier.slow_query_threshold.",
        )?;
        let blocked = IntCounterVec::new(
            Opts::new(
                "varve_querier_blocked_queries_total",
                "Read requests that were rejected because of blocked_queries, by tenant. Tenants \
                 that do not exist, and further tenants after 1,000, share an empty tenant label.",
            ),
            &["tenant"],
        )?;
        registry.register(Box::new(slow.clone()))?;
        registry.register(Box::new(blocked.clone()))?;
        registry.register(Box::new(log_dropped.clone()))?;
        registry.register(Box::new(queries.clone()))?;
        registry.register(Box::new(seconds.clone()))?;
        registry.register(Box::new(running.clone()))?;
        Ok(Self { queries, seconds, running, log_dropped, slow, blocked })
    }
}
