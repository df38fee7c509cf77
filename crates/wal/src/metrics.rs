//! WAL metrics.
//!
//! Entries per sync shows how effective group commit is. The sync duration measures disk latency. A
//! queue size near its limit means that the disk is too slow.

use prometheus::{Histogram, HistogramOpts, IntCounter, IntGauge, Registry};

/// WAL metrics of one process. Clones share the same collectors.
#[derive(Clone, Debug)]
pub struct Metrics {
    pub(crate) entries: IntCounter,
    pub(crate) bytes: IntCounter,
    pub(crate) syncs: IntCounter,
    pub(crate) entries_per_sync: Histogram,
    pub(crate) sync_seconds: Histogram,
    pub(crate) queue_bytes: IntGauge,
    pub(crate) segments: IntGauge,
    pub(crate) free_segments: IntGauge,
    pub(crate) refused_full: IntCounter,
    pub(crate) replayed: IntCounter,
}

impl Metrics {
    /// Creates the metrics and registers them.
    ///
    /// # Errors
    /// Fails if a metric with the same name is already registered.
    pub fn new(registry: &Registry) -> prometheus::Result<Self> {
        let metrics = Self::build()?;
        let all: [Box<dyn prometheus::core::Collector>; 10] = [
            Box::new(metrics.entries.clone()),
            Box::new(metrics.bytes.clone()),
            Box::new(metrics.syncs.clone()),
            Box::new(metrics.entries_per_sync.clone()),
            Box::new(metrics.sync_seconds.clone()),
            Box::new(metrics.queue_bytes.clone()),
            Box::new(metrics.segments.clone()),
            Box::new(metrics.free_segments.clone()),
            Box::new(metrics.refused_full.clone()),
            Box::new(metrics.replayed.clone()),
        ];
        for metric in all {
            registry.register(metric)?;
        }
        Ok(metrics)
    }

    /// Creates metrics that are not registered in any registry.
    pub fn unregistered() -> Self {
        Self::build().expect("metric names are valid")
    }

    fn build() -> prometheus::Result<Self> {
        let counter = |name: &str, help: &str| IntCounter::new(name, help);
        let gauge = |name: &str, help: &str| IntGauge::new(name, help);
        let histogram = |name: &str, help: &str, buckets: Vec<f64>| {
            Histogram::with_opts(HistogramOpts::new(name, help).buckets(buckets))
        };
        let counts = prometheus::exponential_buckets(1.0, 2.0, 12)?;
        let seconds = prometheus::exponential_buckets(0.000_05, 2.0, 18)?;
        Ok(Self {
            entries: counter(
                "varve_wal_entries_total",
                "Total number of entries durably written to the WAL.",
            )?,
            bytes: counter(
                "varve_wal_bytes_total",
                "Total bytes written to WAL segments, including headers.",
            )?,
            syncs: counter(
                "varve_wal_syncs_total",
                "Total number of completed WAL fdatasync calls.",
            )?,
            entries_per_sync: histogram(
                "varve_wal_entries_per_sync",
                "Number of WAL entries made durable by one fdatasync call.",
                counts,
            )?,
            sync_seconds: histogram(
                "varve_wal_sync_duration_seconds",
                "Duration of WAL fdatasync calls in seconds.",
                seconds,
            )?,
            queue_bytes: gauge(
                "varve_wal_queue_bytes",
                "Payload bytes queued for writing to the WAL.",
            )?,
            segments: gauge("varve_wal_segments", "Number of WAL segment files that are in use.")?,
            free_segments: gauge(
                "varve_wal_free_segments",
                "Number of unused WAL segment files kept for reuse.",
            )?,
            refused_full: counter(
                "varve_wal_refused_entries_total",
                "Total number of WAL entries refused because the disk was full.",
            )?,
            replayed: counter(
                "varve_wal_read_entries_total",
                "Total number of entries read back from WAL segment files.",
            )?,
        })
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::unregistered()
    }
}
