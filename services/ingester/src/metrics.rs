//! Ingester metrics. The WAL and the head define their own.

use prometheus::{
    Gauge, Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts,
    Registry, core::Collector,
};

/// Ingester metrics.
#[derive(Clone)]
pub(crate) struct Metrics {
    /// Requests by call and outcome.
    pub requests: IntCounterVec,
    /// Series sent to queriers.
    pub series_sent: IntCounter,
    /// Appends refused because disk space is low.
    pub refused_disk: IntCounter,
    /// Appends refused because the in-flight limit is reached.
    pub refused_inflight: IntCounter,
    /// Bytes of in-flight appends.
    pub append_bytes: IntGauge,
    /// Fraction of the disk in use.
    pub disk_used: Gauge,
    /// Fraction of the disk reserved for the next seal and block.
    pub disk_reserve: Gauge,
    /// Whether appends are refused for lack of disk space.
    pub disk_full: IntGauge,
    /// Failed seals.
    pub seal_failures: IntCounter,
    /// Shipped cuts.
    pub cuts_shipped: IntCounter,
    /// Shipments that free the memory of ended series.
    pub early_shipments: IntCounter,
    /// Committed blocks.
    pub blocks_shipped: IntCounter,
    /// Total size of the committed blocks in bytes.
    pub bytes_shipped: IntCounter,
    /// Failed shipping attempts.
    pub ship_failures: IntCounter,
    /// Time to build, upload and commit one cut.
    pub ship_seconds: Histogram,
    /// HA batches that were appended without a comparison with shipped samples.
    pub unchecked_ha_batches: IntCounter,
    /// Replicas that were replaced by new replicas.
    pub replicas_replaced: IntCounter,
    /// Replicas whose damaged files were quarantined.
    pub replicas_quarantined: IntCounter,
    /// Replicas that are damaged or cannot be opened.
    pub failed_replicas: IntGauge,
    pub lost_commits: IntCounter,
    /// Unshipped cuts, by partition.
    pub unshipped: IntGaugeVec,
}

impl Metrics {
    /// Creates and registers the metrics.
    ///
    /// # Errors
    /// Fails if they are already registered.
    pub(crate) fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        fn add<T: Collector + Clone + 'static>(
            registry: &Registry,
            metric: prometheus::Result<T>,
        ) -> prometheus::Result<T> {
            let metric = metric?;
            registry.register(Box::new(metric.clone()))?;
            Ok(metric)
        }
        let counter = |name: &str, help: &str| add(registry, IntCounter::new(name, help));
        let requests = IntCounterVec::new(
            Opts::new(
                "varve_ingester_requests_total",
                "Total number of ingester requests, by call and outcome (ok or a gRPC status \
                 description).",
            ),
            &["call", "outcome"],
        );
        let refused = IntCounterVec::new(
            Opts::new(
                "varve_ingester_refused_total",
                "Appends refused for lack of capacity. The reason is disk (too little free disk \
                 space) or inflight (ingester.max_inflight_append_bytes was reached).",
            ),
            &["reason"],
        );
        let refused = add(registry, refused)?;
        let unshipped = IntGaugeVec::new(
            Opts::new(
                "varve_ingester_unshipped_cuts",
                "Number of cuts that have not been shipped yet, by partition.",
            ),
            &["partition"],
        );
        let buckets = vec![0.1, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0, 600.0];
        let seconds = HistogramOpts::new(
            "varve_ingester_ship_duration_seconds",
            "Time taken to build, upload and commit the blocks of one cut, in seconds.",
        );
        Ok(Self {
            requests: add(registry, requests)?,
            series_sent: counter(
                "varve_ingester_series_sent_total",
                "Total number of series sent to queriers.",
            )?,
            refused_disk: refused.with_label_values(&["disk"]),
            refused_inflight: refused.with_label_values(&["inflight"]),
            append_bytes: add(
                registry,
                IntGauge::new(
                    "varve_ingester_inflight_append_bytes",
                    "Memory reserved by in-flight appends, in bytes.",
                ),
            )?,
            disk_used: add(
                registry,
                Gauge::new("varve_ingester_disk_used_ratio", "Fraction of the data disk in use."),
            )?,
            disk_reserve: add(
                registry,
                Gauge::new(
                    "varve_ingester_disk_reserve_ratio",
                    "Fraction of the data disk reserved for the next seal and block.",
                ),
            )?,
            disk_full: add(
                registry,
                IntGauge::new(
                    "varve_ingester_disk_full",
                    "1 if the ingester refuses appends for lack of disk space, and 0 otherwise.",
                ),
            )?,
            seal_failures: counter(
                "varve_ingester_seal_failures_total",
                "Total number of seals started by this ingester that failed.",
            )?,
            cuts_shipped: counter(
                "varve_ingester_cuts_shipped_total",
                "Total number of cuts shipped to the bucket.",
            )?,
            early_shipments: counter(
                "varve_ingester_early_shipments_total",
                "Total number of times that a partition was shipped early to free the memory of ended series.",
            )?,
            blocks_shipped: counter(
                "varve_ingester_blocks_shipped_total",
                "Total number of blocks committed to the catalog.",
            )?,
            bytes_shipped: counter(
                "varve_ingester_shipped_bytes_total",
                "Total size of the blocks committed to the catalog, in bytes.",
            )?,
            ship_failures: counter(
                "varve_ingester_ship_failures_total",
                "Total number of failed attempts to ship a cut.",
            )?,
            ship_seconds: add(registry, Histogram::with_opts(seconds.buckets(buckets)))?,
            unchecked_ha_batches: counter(
                "varve_ingester_unchecked_ha_batches_total",
                "Total number of batches from HA replicas that were not compared with earlier \
                 samples, because reading the bucket or another ingester failed or timed out. Such \
                 a batch may store duplicates.",
            )?,
            replicas_replaced: counter(
                "varve_ingester_replicas_replaced_total",
                "Total number of replicas replaced because they diverged from their group or \
                 were restored from a backup.",
            )?,
            replicas_quarantined: counter(
                "varve_ingester_replicas_quarantined_total",
                "Total number of replicas whose damaged files were moved to the quarantine \
                 directory.",
            )?,
            lost_commits: add(
                registry,
                IntCounter::new(
                    "varve_ingester_lost_commits_total",
                    "Number of shipped blocks that were missing from the catalog and are shipped again.",
                ),
            )?,
            failed_replicas: add(
                registry,
                IntGauge::new(
                    "varve_ingester_failed_replicas",
                    "Number of local replicas that have damaged files, or cannot be opened or sealed.",
                ),
            )?,
            unshipped: add(registry, unshipped)?,
        })
    }

    /// Counts a request's outcome.
    pub(crate) fn request<T>(&self, call: &str, result: &Result<T, tonic::Status>) {
        let outcome = result.as_ref().map_or_else(|s| s.code().description(), |_| "ok");
        self.requests.with_label_values(&[call, outcome]).inc();
    }
}
