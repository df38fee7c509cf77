//! Metrics for the HTTP server: request counts and durations by route.

use std::time::Duration;

use prometheus::{HistogramOpts, HistogramVec, IntCounterVec, Opts, Registry};

#[derive(Clone)]
pub(crate) struct Metrics {
    requests: IntCounterVec,
    seconds: HistogramVec,
}

impl Metrics {
    /// Creates and registers the metrics.
    ///
    /// # Errors
    /// Fails if they are already registered.
    pub(crate) fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let requests = IntCounterVec::new(
            Opts::new(
                "varve_api_requests_total",
                "Total number of HTTP requests, by route pattern (`none` if no route matched), \
                 method (GET, POST or other) and status code.",
            ),
            &["route", "method", "status"],
        )?;
        let seconds = HistogramVec::new(
            HistogramOpts::new(
                "varve_api_request_duration_seconds",
                "Time until the response headers of an HTTP request are ready, by route pattern.",
            )
            .buckets(vec![0.005, 0.025, 0.1, 0.25, 1.0, 2.5, 10.0, 30.0, 120.0]),
            &["route"],
        )?;
        registry.register(Box::new(requests.clone()))?;
        registry.register(Box::new(seconds.clone()))?;
        Ok(Self { requests, seconds })
    }

    /// Records one request. `route` must be the route pattern, not the path, to bound cardinality.
    pub(crate) fn observe_request(
        &self,
        route: &str,
        method: &str,
        status: u16,
        duration: Duration,
    ) {
        self.requests.with_label_values(&[route, method, &status.to_string()]).inc();
        self.seconds.with_label_values(&[route]).observe(duration.as_secs_f64());
    }
}
