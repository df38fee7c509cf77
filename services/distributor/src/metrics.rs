//! The distributor's metrics.

use prometheus::{Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, Opts, Registry};

use varve_service::WriteResult;
use varve_wire::remote_write::Protocol;

use crate::Reason;
use crate::cache::CacheMetrics;
use crate::health::CacheCounts;
use crate::refusal::Refusals;

/// The distributor's metrics.
pub struct Metrics {
    requests: IntCounterVec,
    seconds: Histogram,
    received: IntCounter,
    /// The written float samples, histograms and exemplars.
    written: [IntCounter; 3],
    refused: IntCounterVec,
    pub(crate) limited: IntCounterVec,
    /// The misses and hits of the reference cache.
    references: [IntCounter; 2],
    unknown: IntCounter,
    pub(crate) cache: CacheMetrics,
    dropped: IntCounter,
    retries: IntCounter,
    overloaded: IntCounter,
    batch_bytes: IntCounter,
    batch_samples: IntCounter,
}

impl Metrics {
    /// Creates and registers the metrics.
    ///
    /// # Errors
    /// Fails if a metric with the same name is already registered.
    pub fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let counter = |name: &str, help: &str| -> Result<IntCounter, prometheus::Error> {
            let c = IntCounter::new(name, help)?;
            registry.register(Box::new(c.clone()))?;
            Ok(c)
        };
        let vec = |name: &str, help: &str, labels: &[&str]| -> Result<_, prometheus::Error> {
            let opts = Opts::new(name, help);
            let c = IntCounterVec::new(opts, labels)?;
            registry.register(Box::new(c.clone()))?;
            Ok(c)
        };
        let seconds = Histogram::with_opts(
            HistogramOpts::new(
                "varve_distributor_request_duration_seconds",
                "Time taken to process a write request, including queueing and retries.",
            )
            .buckets(vec![0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0]),
        )?;
        registry.register(Box::new(seconds.clone()))?;
        let cached = IntGauge::new(
            "varve_distributor_cached_references",
            "Number of series in the reference cache.",
        )?;
        registry.register(Box::new(cached.clone()))?;
        let written = vec(
            "varve_distributor_written_total",
            "Samples and exemplars acknowledged as written, including those dropped by \
                 relabeling. The kind is float, histogram or exemplar.",
            &["kind"],
        )?;
        let references = vec(
            "varve_distributor_reference_lookups_total",
            "Lookups in the reference cache. The result is hit or miss.",
            &["result"],
        )?;
        let metrics = Self {
            requests: vec(
                "varve_distributor_requests_total",
                "Write requests. The outcome is written, refused (some samples were permanently \
                 refused) or an error kind such as unavailable.",
                &["protocol", "outcome"],
            )?,
            seconds,
            received: counter(
                "varve_distributor_received_samples_total",
                "Samples in decoded write requests, including refused samples.",
            )?,
            written: ["float", "histogram", "exemplar"]
                .map(|kind| written.with_label_values(&[kind])),
            refused: vec(
                "varve_distributor_refused_total",
                "Samples, exemplars and metadata entries that were permanently refused, by \
                 reason.",
                &["reason"],
            )?,
            limited: vec(
                "varve_distributor_series_limit_refused_total",
                "Samples and exemplars that a series limit has refused, by tenant and by metric or \
                 group. A counter is removed five minutes after its last refusal.",
                &["tenant", "reason", "group"],
            )?,
            references: ["miss", "hit"].map(|result| references.with_label_values(&[result])),
            unknown: counter(
                "varve_distributor_unknown_references_total",
                "Cached references whose labels had to be resent, because an ingester no longer knew \
                 the series or checked it against a series limit again.",
            )?,
            cache: CacheMetrics {
                entries: cached,
                rejections: counter(
                    "varve_distributor_reference_cache_rejections_total",
                    "Series that were not cached because the reference cache had reached \
                     distributor.reference_cache_size.",
                )?,
            },
            overloaded: counter(
                "varve_distributor_overloaded_total",
                "Write requests rejected because of distributor.max_inflight_bytes or \
                 distributor.max_concurrent.",
            )?,
            dropped: counter(
                "varve_distributor_relabel_dropped_samples_total",
                "Samples dropped by write_relabel_configs.",
            )?,
            retries: counter(
                "varve_distributor_append_retries_total",
                "Retries of appends to ingesters.",
            )?,
            batch_bytes: counter(
                "varve_distributor_batch_bytes_total",
                "Bytes of the batches sent to ingesters.",
            )?,
            batch_samples: counter(
                "varve_distributor_batch_samples_total",
                "Samples in the batches sent to ingesters.",
            )?,
        };
        for reason in Reason::ALL {
            metrics.refused.with_label_values(&[reason.as_str()]);
        }
        Ok(metrics)
    }

    pub(crate) fn request(&self, protocol: Protocol, written: &WriteResult, seconds: f64) {
        let outcome = match &written.failure {
            Some(failure) => failure.error.kind.as_str(),
            None if written.refused.samples > 0 => "refused",
            None => "written",
        };
        self.requests.with_label_values(&[protocol.as_str(), outcome]).inc();
        self.seconds.observe(seconds);
    }

    pub(crate) fn received(&self, samples: u64) {
        self.received.inc_by(samples);
    }

    pub(crate) fn written(&self, samples: u64, histograms: u64, exemplars: u64) {
        for (counter, n) in self.written.iter().zip([samples, histograms, exemplars]) {
            counter.inc_by(n);
        }
    }

    pub(crate) fn refused(&self, refusals: &Refusals) {
        for (reason, n) in &refusals.counts {
            self.refused.with_label_values(&[reason.as_str()]).inc_by(*n);
        }
    }

    pub(crate) fn lookups(&self, lookups: [u64; 2]) {
        for (counter, n) in self.references.iter().zip(lookups) {
            counter.inc_by(n);
        }
    }

    pub(crate) fn cache_counts(&self) -> CacheCounts {
        let [misses, hits] = self.references.each_ref().map(IntCounter::get);
        CacheCounts { hits, misses, rejections: self.cache.rejections.get() }
    }

    pub(crate) fn dropped(&self, samples: u64) {
        self.dropped.inc_by(samples);
    }

    pub(crate) fn unknown(&self, n: usize) {
        self.unknown.inc_by(n as u64);
    }

    pub(crate) fn overloaded(&self) {
        self.overloaded.inc();
    }

    pub(crate) fn retried(&self) {
        self.retries.inc();
    }

    pub(crate) fn batch(&self, bytes: usize, samples: usize) {
        self.batch_bytes.inc_by(bytes as u64);
        self.batch_samples.inc_by(samples as u64);
    }
}
