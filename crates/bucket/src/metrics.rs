//! Metrics for the bucket, the catalog and the block file cache.

use prometheus::{
    HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, Opts, Registry,
    core::Collector,
};

/// All metrics of this crate. Clones share the same values.
#[derive(Clone)]
pub struct Metrics {
    /// Operations started, by operation. Retries are counted separately in `retries`.
    pub(crate) operations: IntCounterVec,
    /// Operations that failed after all attempts, by operation and error kind.
    pub(crate) errors: IntCounterVec,
    /// Retries, by operation.
    pub(crate) retries: IntCounterVec,
    /// Reads that were sent a second time because they were slow.
    pub(crate) hedged: IntCounter,
    /// Bytes transferred, by operation.
    pub(crate) bytes: IntCounterVec,
    /// Operation duration including retries, by operation.
    pub(crate) seconds: HistogramVec,
    /// 1 if the last read and the last write both succeeded, 0 otherwise.
    pub(crate) up: IntGauge,
    /// 0 while the store is known to lack a required feature, 1 otherwise.
    pub(crate) suitable: IntGauge,
    /// Commits by outcome: committed, duplicate, refused, failed.
    pub(crate) commits: IntCounterVec,
    /// Commit attempts that lost to another committer.
    pub(crate) commit_conflicts: IntCounter,
    /// Commits that were retried because their version number had already been garbage collected.
    pub(crate) void_commits: IntCounter,
    /// LIST requests made to find the newest version.
    pub(crate) catalog_lists: IntCounter,
    /// Objects deleted by garbage collection, by kind.
    pub(crate) collected: IntCounterVec,
    /// Blocks that this process has quarantined.
    pub(crate) quarantined: IntCounter,
    /// Quarantined blocks that this process has found, and whose loss is not acknowledged.
    pub(crate) unacknowledged: IntGauge,
    /// Page lookups in the block file cache, by result: memory, disk, miss.
    pub(crate) cache_pages: IntCounterVec,
    /// Bytes of block files fetched from the bucket into the cache.
    pub(crate) cache_fetched_bytes: IntCounter,
    /// Bytes of block files held in memory.
    pub(crate) cache_memory_bytes: IntGauge,
}

fn counter(registry: &Registry, name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
    let metric = IntCounterVec::new(Opts::new(name, help), labels);
    register(registry, metric.expect("metric and label names are valid constants"))
}

fn single(registry: &Registry, name: &str, help: &str) -> IntCounter {
    let metric = IntCounter::new(name, help);
    register(registry, metric.expect("metric names are valid constants"))
}

/// Registers a collector. If the registry already has the metric, it keeps the existing one.
fn register<C: Collector + Clone + 'static>(registry: &Registry, collector: C) -> C {
    if let Err(error) = registry.register(Box::new(collector.clone())) {
        tracing::debug!(%error, "failed to register metric");
    }
    collector
}

impl Metrics {
    /// Creates the metrics and registers them in `registry`. A process should create one instance
    /// and share it among its buckets, because only the first registration is exported.
    pub fn new(registry: &Registry) -> Self {
        let seconds = HistogramVec::new(
            HistogramOpts::new(
                "varve_bucket_operation_duration_seconds",
                "Duration of bucket operations, including retries.",
            )
            .buckets(vec![0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0, 30.0, 100.0]),
            &["operation"],
        )
        .expect("metric and label names are valid constants");
        let gauge = |name: &str, help: &str| {
            let metric = IntGauge::new(name, help);
            register(registry, metric.expect("metric names are valid constants"))
        };
        let up = gauge(
            "varve_bucket_up",
            "Whether the most recent bucket read and write both succeeded (1) or not (0).",
        );
        up.set(1);
        let suitable = gauge(
            "varve_bucket_suitable",
            "0 while commits and deletions are suspended because the object store lacks a required \
             feature, and 1 otherwise.",
        );
        suitable.set(1);
        let c = |name: &str, help: &str, labels: &[&str]| counter(registry, name, help, labels);
        let s = |name: &str, help: &str| single(registry, name, help);
        Self {
            operations: c(
                "varve_bucket_operations_total",
                "Number of bucket operations, excluding retries.",
                &["operation"],
            ),
            errors: c(
                "varve_bucket_operation_errors_total",
                "Number of bucket operations that failed after all retries.",
                &["operation", "kind"],
            ),
            retries: c(
                "varve_bucket_operation_retries_total",
                "Number of retries of bucket operations.",
                &["operation"],
            ),
            hedged: s(
                "varve_bucket_hedged_requests_total",
                "Number of reads that were sent a second time because they were slow.",
            ),
            bytes: c(
                "varve_bucket_bytes_total",
                "Bytes read from and written to the bucket.",
                &["operation"],
            ),
            seconds: register(registry, seconds),
            up,
            suitable,
            commits: c(
                "varve_catalog_commits_total",
                "Number of catalog changes by outcome: committed, duplicate (already committed), \
                 refused (permanent error) or failed (retryable error).",
                &["outcome"],
            ),
            commit_conflicts: s(
                "varve_catalog_commit_conflicts_total",
                "Number of catalog commit attempts that conflicted with another committer and \
                 were retried.",
            ),
            void_commits: s(
                "varve_catalog_stale_commits_total",
                "Number of catalog commits that were retried because their version number had \
                 already been garbage collected.",
            ),
            catalog_lists: s(
                "varve_catalog_lists_total",
                "Number of LIST requests made to find the newest catalog version.",
            ),
            collected: c(
                "varve_catalog_gc_deleted_objects_total",
                "Number of objects deleted by garbage collection, by kind: manifest, leaf, block \
                 or floor.",
                &["kind"],
            ),
            quarantined: s(
                "varve_catalog_blocks_quarantined_total",
                "Number of blocks that were found unreadable and quarantined.",
            ),
            unacknowledged: gauge(
                "varve_catalog_unacknowledged_blocks",
                "Number of quarantined blocks that this process has found, and whose loss is not \
                 acknowledged.",
            ),
            cache_pages: c(
                "varve_bucket_cache_pages_total",
                "Number of page lookups in the block file cache, by result (memory, disk or \
                 miss).",
                &["result"],
            ),
            cache_fetched_bytes: s(
                "varve_bucket_cache_fetched_bytes_total",
                "Bytes of block files fetched from the bucket.",
            ),
            cache_memory_bytes: gauge(
                "varve_bucket_cache_memory_bytes",
                "Bytes of block files held in the in-memory cache.",
            ),
        }
    }
}

impl Default for Metrics {
    /// Creates metrics that are not exported, for tools and tests.
    fn default() -> Self {
        Self::new(&Registry::new())
    }
}
