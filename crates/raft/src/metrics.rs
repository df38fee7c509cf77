//! Replication metrics.

use prometheus::core::Collector;
use prometheus::{Gauge, Histogram, HistogramOpts, IntCounter, IntGauge, Registry};

/// The replication metrics of one process. Clones share the same collectors.
#[derive(Clone, Debug)]
pub struct Metrics {
    pub(crate) leader_changes: IntCounter,
    pub(crate) commit_seconds: Histogram,
    pub(crate) led_groups: IntGauge,
    pub(crate) leaderless_groups: IntGauge,
    pub(crate) replication_lag: IntGauge,
    pub(crate) pending_write_seconds: Gauge,
    pub(crate) disk_slow: IntGauge,
}

impl Metrics {
    /// Creates the metrics and registers them.
    ///
    /// # Errors
    /// Fails if a metric with the same name is already registered.
    pub fn new(registry: &Registry) -> prometheus::Result<Self> {
        fn register<T: Collector + Clone + 'static>(
            registry: &Registry,
            metric: T,
        ) -> prometheus::Result<T> {
            registry.register(Box::new(metric.clone())).map(|()| metric)
        }
        let gauge = |name: &str, help: &str| register(registry, IntGauge::new(name, help)?);
        let leader_changes = IntCounter::new(
            "varve_raft_leader_changes_total",
            "Total number of times that a replica on this node became the leader of its group.",
        )?;
        let commit_seconds = HistogramOpts::new(
            "varve_raft_commit_duration_seconds",
            "Time from proposing a log entry until a majority of replicas has it on disk, in \
             seconds.",
        )
        .buckets(prometheus::exponential_buckets(0.000_25, 2.0, 16)?);
        let pending_write_seconds = Gauge::new(
            "varve_wal_pending_write_seconds",
            "How long the current WAL write and sync has been running, in seconds. It keeps growing \
             while the disk is stalled.",
        )?;
        Ok(Self {
            leader_changes: register(registry, leader_changes)?,
            commit_seconds: register(registry, Histogram::with_opts(commit_seconds)?)?,
            led_groups: gauge(
                "varve_raft_led_groups",
                "Number of replica groups that this node leads.",
            )?,
            leaderless_groups: gauge(
                "varve_raft_leaderless_groups",
                "Number of replica groups on this node that have no known leader.",
            )?,
            replication_lag: gauge(
                "varve_raft_replication_lag_entries",
                "Largest number of log entries that a running follower lacks, over the groups that \
                 this node leads.",
            )?,
            pending_write_seconds: register(registry, pending_write_seconds)?,
            disk_slow: gauge(
                "varve_wal_disk_slow",
                "1 if at least five WAL writes took 400 ms or more in the last 30 seconds, and 0 \
                 otherwise.",
            )?,
        })
    }
}
