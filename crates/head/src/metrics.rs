//! Head metrics, shared by all partitions of a process.

use prometheus::{
    Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGaugeVec, Opts, Registry,
};

/// The head metrics of one process.
#[derive(Clone, Debug)]
pub struct Metrics {
    pub(crate) appended: IntCounterVec,
    pub(crate) refused: IntCounterVec,
    pub(crate) deduplicated: IntCounter,
    pub(crate) batches_per_entry: Histogram,
    pub(crate) series: IntGaugeVec,
    pub(crate) memory: IntGaugeVec,
    pub(crate) applied: IntGaugeVec,
    pub(crate) seals: IntCounter,
    pub(crate) seal_failures: IntCounter,
    pub(crate) seal_seconds: Histogram,
    pub(crate) sealed_bytes: IntCounter,
}

impl Metrics {
    /// Creates and registers the metrics.
    ///
    /// # Errors
    /// Fails if a metric with the same name is already registered.
    pub fn new(registry: &Registry) -> prometheus::Result<Self> {
        let counters =
            |name: &str, help: &str, labels: &[&str]| -> prometheus::Result<IntCounterVec> {
                let metric = IntCounterVec::new(Opts::new(name, help), labels)?;
                registry.register(Box::new(metric.clone()))?;
                Ok(metric)
            };
        let gauges = |name: &str, help: &str, labels: &[&str]| -> prometheus::Result<IntGaugeVec> {
            let metric = IntGaugeVec::new(Opts::new(name, help), labels)?;
            registry.register(Box::new(metric.clone()))?;
            Ok(metric)
        };
        let counter = |name: &str, help: &str| -> prometheus::Result<IntCounter> {
            let metric = IntCounter::new(name, help)?;
            registry.register(Box::new(metric.clone()))?;
            Ok(metric)
        };
        let seal_seconds = Histogram::with_opts(
            HistogramOpts::new(
                "varve_head_seal_duration_seconds",
                "Time taken to write a seal and purge the WAL, in seconds.",
            )
            .buckets(vec![0.01, 0.05, 0.1, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 120.0]),
        )?;
        registry.register(Box::new(seal_seconds.clone()))?;
        let batches_per_entry = Histogram::with_opts(
            HistogramOpts::new(
                "varve_head_batches_per_entry",
                "Number of batches that share one proposed log entry.",
            )
            .buckets(vec![1.0, 2.0, 4.0, 8.0, 16.0, 64.0]),
        )?;
        registry.register(Box::new(batches_per_entry.clone()))?;
        Ok(Self {
            appended: counters(
                "varve_head_appended_total",
                "Total number of samples appended, including repeats of samples that were \
                 already stored.",
                &["kind"],
            )?,
            refused: counters(
                "varve_head_refused_total",
                "Total number of samples refused by the head, by reason.",
                &["reason"],
            )?,
            deduplicated: counter(
                "varve_head_deduplicated_samples_total",
                "Total number of samples dropped because another server of an HA pair already \
                 sent them.",
            )?,
            batches_per_entry,
            series: gauges("varve_head_series", "Number of series in the head.", &["partition"])?,
            memory: gauges(
                "varve_head_memory_bytes",
                "Memory used by series in the head, in bytes.",
                &["partition"],
            )?,
            applied: gauges(
                "varve_head_applied_index",
                "Index of the last applied log entry.",
                &["partition"],
            )?,
            seals: counter("varve_head_seals_total", "Total number of seals written.")?,
            seal_failures: counter(
                "varve_head_seal_failures_total",
                "Total number of seals that failed to be written on this replica.",
            )?,
            seal_seconds,
            sealed_bytes: counter(
                "varve_head_sealed_bytes_total",
                "Total bytes written by seals.",
            )?,
        })
    }
}
