//! Reports the series memory to the peers, the metrics and the cluster status, and renews the
//! tenants' baselines.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use varve_model::format;
use varve_wire::v1::{ClusterProblem, SeriesMemoryReport};

use super::baselines::{self, TenantSizes};
use super::grant::mebibytes;
use super::peer_report::PeerReport;
use super::policy::NodeMemory;
use crate::Ingester;
use crate::error::IngesterError;
use crate::scope::blocking;

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between renewals of the baselines. Growth is measured over at most this period.
const BASELINE_INTERVAL: Duration = Duration::from_secs(30 * 60);
/// Time for which a refusal is reported. It exceeds common scrape intervals.
const REFUSAL_RETENTION: Duration = Duration::from_secs(5 * 60);

impl Ingester {
    /// Sets the baselines after the replay, before the first append.
    pub(crate) fn restore_baselines(&self) {
        let saved = baselines::read(&self.series_memory.baselines_path);
        *self.series_memory.baselines.lock() = saved.unwrap_or_else(|| self.tenant_sizes());
    }

    /// Runs until it is canceled.
    pub(crate) async fn watch_series_memory(self) {
        let (state, mut renewed) = (&self.series_memory, Instant::now());
        self.save_baselines().await;
        loop {
            let is_short =
                self.report_series_memory().is_high() || !state.refusals.lock().is_empty();
            if !is_short && renewed.elapsed() >= BASELINE_INTERVAL {
                let sizes = self.tenant_sizes();
                (*state.baselines.lock(), renewed) = (sizes, Instant::now());
                self.save_baselines().await;
            }
            sleep(REPORT_INTERVAL).await;
            state.refusals.lock().retain(|_, (time, _)| time.elapsed() < REFUSAL_RETENTION);
        }
    }

    async fn save_baselines(&self) {
        let path = self.series_memory.baselines_path.clone();
        let sizes = self.series_memory.baselines.lock().clone();
        let save =
            move || baselines::save(&path, &sizes).map_err(IngesterError::io("update", &path));
        if let Err(error) = blocking("saving the baselines of tenants", save).await {
            tracing::warn!(%error, "failed to save the recent sizes of tenants; a restart will forget their growth");
        }
    }

    /// Publishes this node's series memory, and returns it.
    fn report_series_memory(&self) -> NodeMemory {
        let (state, topology) = (&self.series_memory, Arc::clone(&self.topology.borrow()));
        let current = self.current_replicas(&topology);
        // Until the format rises, moved series count twice, as in release 0.2.0.
        if format::active() >= format::COMPACT_SERIES {
            for hosted in &current {
                let moved =
                    hosted.partition.moved_away_memory(|id| self.assigned_range(hosted, id));
                *hosted.moved_away.lock() = moved;
            }
        }
        let own = self.own_memory(&current);
        state.used.set(own.current as f64);
        state.threshold.set(own.threshold() as f64);
        let groups = current.iter().map(|h| (h.group_number, h.current_series_memory()));
        self.links.report(SeriesMemoryReport {
            address: self.address.to_string(),
            limit: own.limit,
            groups: groups.collect(),
            retiring: own.retiring,
        });
        let mut peers = state.peers.lock();
        peers.retain(|peer, _| topology.ingesters().contains(peer));
        // A follower holds the same open samples as its leader.
        let of_peer = |PeerReport { report, .. }: &PeerReport| {
            let (limit, current) = (report.limit, report.groups.values().sum());
            NodeMemory { limit, current, retiring: report.retiring }.free_now() / 2
        };
        let spare = peers.values().map(of_peer).fold(own.spare_for_samples(), u64::min);
        state.spare.store(spare, Ordering::Relaxed);
        own
    }

    fn tenant_sizes(&self) -> TenantSizes {
        let (topology, mut sizes) = (Arc::clone(&self.topology.borrow()), TenantSizes::new());
        for hosted in self.current_replicas(&topology) {
            for (tenant, stats) in hosted.partition.stats().tenants {
                *sizes.entry(tenant).or_default() += stats.series_memory;
            }
        }
        sizes
    }

    /// Returns a problem for each recently refused tenant, and a warning if the usage is high.
    pub(crate) fn series_memory_problems(&self, node: &str) -> Vec<ClusterProblem> {
        const REMEDY: &str = "find the label that causes the growth on the Series page and drop it, \
                              or give the ingesters more memory";
        let refusals = self.series_memory.refusals.lock().clone();
        let refused = refusals.iter().map(|(tenant, (_, description))| ClusterProblem {
            summary: format!("tenant {tenant}: {description}"),
            impact: "samples of the tenant's new series are refused".to_owned(),
            remedy: REMEDY.to_owned(),
            runbook: "VarveSeriesMemoryFull".to_owned(),
            group: "tenants have new series refused for lack of memory".to_owned(),
            ..Default::default()
        });
        let topology = Arc::clone(&self.topology.borrow());
        let own = self.own_memory(&self.current_replicas(&topology));
        let high = own.is_high().then(|| {
            let (used, threshold) = (mebibytes(own.current), mebibytes(own.threshold()));
            ClusterProblem {
                summary: format!(
                    "the series on {node} use {used} of memory, and new series are refused from \
                     {threshold}{}",
                    self.largest_growth().unwrap_or_default()
                ),
                remedy: REMEDY.to_owned(),
                runbook: "VarveSeriesMemoryHigh".to_owned(),
                group: "ingesters have little memory for new series".to_owned(),
                ..Default::default()
            }
        });
        refused.chain(high).collect()
    }

    /// Returns the end of a summary that names the tenant with the most growth.
    fn largest_growth(&self) -> Option<String> {
        let sizes = self.tenant_sizes().into_iter();
        let growths =
            sizes.map(|(tenant, size)| (self.series_memory.growth(&tenant, size), tenant));
        let (growth, tenant) = growths.max().filter(|(growth, _)| *growth > 0)?;
        Some(format!("; tenant {tenant} has grown most, by {}", mebibytes(growth)))
    }
}
