//! Metrics for the compactor.

use prometheus::core::{Atomic, GenericGauge};
use prometheus::{
    Gauge, Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, Opts, Registry,
};

#[derive(Clone)]
pub(crate) struct Metrics {
    pub(crate) rounds: IntCounterVec,
    pub(crate) expired: IntCounter,
    pub(crate) deleted: IntCounter,
    pub(crate) compactions: IntCounterVec,
    pub(crate) compaction_seconds: Histogram,
    pub(crate) bytes_read: IntCounter,
    pub(crate) bytes_written: IntCounter,
    pub(crate) scrubbed: IntCounterVec,
    pub(crate) failed_jobs: IntGauge,
    pub(crate) quarantined: IntGauge,
    pub(crate) stranded: IntGauge,
    pub(crate) disagreement: IntGauge,
    pub(crate) pending_retention: Gauge,
    pub(crate) last_success: Gauge,
    pub(crate) clock_offset: Gauge,
}

impl Metrics {
    pub(crate) fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let counter = |name: &str, help: &str| {
            let counter = IntCounter::new(name, help)?;
            registry.register(Box::new(counter.clone()))?;
            Ok::<_, prometheus::Error>(counter)
        };
        let counter_vec = |name: &str, help: &str, labels: &[&str]| {
            let counters = IntCounterVec::new(Opts::new(name, help), labels)?;
            registry.register(Box::new(counters.clone()))?;
            Ok::<_, prometheus::Error>(counters)
        };
        let compaction_seconds = Histogram::with_opts(
            HistogramOpts::new(
                "varve_compactor_compaction_duration_seconds",
                "Duration of compactions, including the upload.",
            )
            .buckets(vec![0.1, 1.0, 10.0, 60.0, 300.0, 1800.0, 7200.0]),
        )?;
        registry.register(Box::new(compaction_seconds.clone()))?;
        Ok(Self {
            rounds: counter_vec(
                "varve_compactor_tenant_runs_total",
                "Total number of compactor runs over one tenant, by outcome (ok or error).",
                &["outcome"],
            )?,
            expired: counter(
                "varve_compactor_blocks_expired_total",
                "Total number of blocks removed by retention or to stay within \
                 compactor.max_bucket_size.",
            )?,
            deleted: counter(
                "varve_compactor_objects_deleted_total",
                "Total number of objects deleted from the bucket by garbage collection.",
            )?,
            compactions: counter_vec(
                "varve_compactor_compactions_total",
                "Total number of compactions, by outcome: ok, failed, conflict if another \
                 compactor committed first, or skipped if a merge exceeds \
                 compactor.max_label_memory.",
                &["outcome"],
            )?,
            compaction_seconds,
            bytes_read: counter(
                "varve_compactor_read_bytes_total",
                "Total size of the source blocks of compactions.",
            )?,
            bytes_written: counter(
                "varve_compactor_written_bytes_total",
                "Total size of the blocks written by compactions.",
            )?,
            scrubbed: counter_vec(
                "varve_compactor_scrubbed_blocks_total",
                "Total number of blocks that the scrub has visited, by outcome: ok, damaged, or \
                 failed if the block or its catalog could not be read.",
                &["outcome"],
            )?,
            failed_jobs: gauge(
                registry,
                "varve_compactor_failed_jobs",
                "Number of compaction jobs that this compactor could not complete in its last run, \
                 including the blocks that its scrub could not verify.",
            )?,
            quarantined: gauge(
                registry,
                "varve_compactor_quarantined_blocks",
                "Number of blocks of all tenants that are quarantined, and whose loss is not \
                 acknowledged.",
            )?,
            stranded: gauge(
                registry,
                "varve_compactor_stranded_blocks",
                "Number of shipped blocks of all tenants that are in the bucket but not in the catalog.",
            )?,
            disagreement: gauge(
                registry,
                "varve_compactor_retention_disagreement",
                "1 if another compactor has different retention settings, and 0 otherwise.",
            )?,
            pending_retention: gauge(
                registry,
                "varve_compactor_pending_retention_timestamp_seconds",
                "Unix time at which a shortened retention takes effect, or 0 if none is pending.",
            )?,
            last_success: gauge(
                registry,
                "varve_compactor_last_successful_run_timestamp_seconds",
                "Unix time at which the last run without errors ended, or at which the compactor started.",
            )?,
            clock_offset: gauge(
                registry,
                "varve_compactor_bucket_clock_offset_seconds",
                "How far this node's clock was ahead of the bucket's clock at the last run.",
            )?,
        })
    }
}

fn gauge<P: Atomic + 'static>(
    registry: &Registry,
    name: &str,
    help: &str,
) -> prometheus::Result<GenericGauge<P>> {
    let gauge = GenericGauge::new(name, help)?;
    registry.register(Box::new(gauge.clone()))?;
    Ok(gauge)
}
