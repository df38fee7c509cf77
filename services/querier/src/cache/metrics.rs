//! The metrics of the results cache.

use prometheus::{IntCounter, Registry};

/// The counters of the queries and steps that the cache has served.
pub(crate) struct CacheMetrics {
    hits: IntCounter,
    misses: IntCounter,
    cached_steps: IntCounter,
    evaluated_steps: IntCounter,
}

impl CacheMetrics {
    /// Creates and registers the metrics.
    ///
    /// # Errors
    /// Fails if they are already registered.
    pub(crate) fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let counter = |name: &str, help: &str| {
            let counter = IntCounter::new(name, help)?;
            registry.register(Box::new(counter.clone())).map(|()| counter)
        };
        Ok(Self {
            hits: counter(
                "varve_querier_results_cache_hits_total",
                "Successful range queries that used at least one step from the results cache. A \
                 federated or multi-tenant query counts once for each local part.",
            )?,
            misses: counter(
                "varve_querier_results_cache_misses_total",
                "Successful range queries that found no valid step in the results cache. Queries \
                 with no-store or with statistics are not counted.",
            )?,
            cached_steps: counter(
                "varve_querier_results_cache_cached_steps_total",
                "Steps of range queries that were served from the results cache.",
            )?,
            evaluated_steps: counter(
                "varve_querier_results_cache_evaluated_steps_total",
                "Steps of range queries that were evaluated because the results cache could not \
                 serve them.",
            )?,
        })
    }

    /// Records a query with `steps` steps, of which `cached` came from the cache.
    pub(super) fn record(&self, steps: u64, cached: u64) {
        let queries = if cached > 0 { &self.hits } else { &self.misses };
        queries.inc();
        self.cached_steps.inc_by(cached);
        self.evaluated_steps.inc_by(steps - cached);
    }
}
