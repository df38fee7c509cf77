//! Frees the memory of ended series when a node needs it, by shipping their partition early
//! (docs/design/series-memory.md).
//!
//! The shipment is released as soon as the active series have newer samples, so only the ended series
//! leave the head.

use std::sync::Arc;
use std::time::Duration;

use crate::Ingester;
use crate::error::Result;
use crate::hosted::HostedReplica;

/// Maximum ratio of the series memory of an average replica to the memory that an early shipment frees.
const MAX_MEMORY_PER_FREED: u64 = 8;
/// The time within which every active series is assumed to get a sample.
const MAX_SCRAPE_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// The state of a partition's early shipments.
#[derive(Clone, Copy)]
pub(crate) enum EarlyShipment {
    /// No shipment is running. The last one did not free `retained` bytes of series that are behind,
    /// so their sender only lags.
    Idle { retained: u64 },
    /// The cuts are not released yet. `newest_ms` is the partition's newest timestamp at the start.
    /// Without `has_cut_all`, only earlier cuts are being released.
    Running { newest_ms: i64, has_cut_all: bool },
}

impl Ingester {
    /// Cuts all windows of a partition if a node of its group needs the memory of its ended series. If
    /// the head still has earlier cuts, they are released first, which bounds the number of blocks.
    pub(crate) async fn start_early_shipment(&self, hosted: &HostedReplica) -> Result<()> {
        let EarlyShipment::Idle { retained } = *hosted.early_shipment.lock() else { return Ok(()) };
        let (partition, ended) = (&hosted.partition, hosted.memory_of_ended_series());
        let retained = retained.min(ended.behind);
        *hosted.early_shipment.lock() = EarlyShipment::Idle { retained };
        if !partition.unfinished_cuts().is_empty()
            || !self.needs(hosted, ended.inactive.max(ended.behind - retained))
        {
            return Ok(());
        }
        let newest_ms = partition.stats().max_time.unwrap_or(i64::MIN);
        let has_cut_all = partition.shipped_cuts(Duration::ZERO).is_empty();
        if has_cut_all {
            tracing::info!(
                partition = hosted.id,
                "shipping early to free the memory of ended series"
            );
            for key in partition.uncut() {
                partition.cut(key.window_end, true).await?;
            }
            self.metrics.early_shipments.inc();
        }
        *hosted.early_shipment.lock() = EarlyShipment::Running { newest_ms, has_cut_all };
        Ok(())
    }

    /// Releases an early shipment once `ingester.shipped_retention` has passed, by the clock
    /// or, for a backlog, by the timestamps of the samples.
    pub(crate) async fn finish_early_shipment(&self, hosted: &HostedReplica) -> Result<()> {
        let EarlyShipment::Running { newest_ms, has_cut_all } = *hosted.early_shipment.lock()
        else {
            return Ok(());
        };
        let (partition, retention) = (&hosted.partition, self.config.shipped_retention.0);
        let advance_ms = partition.stats().max_time.map_or(0, |newest| newest.abs_diff(newest_ms));
        let is_backlog = u128::from(advance_ms) >= retention.max(MAX_SCRAPE_INTERVAL).as_millis();
        let cuts =
            self.cuts_to_release(hosted, if is_backlog { Duration::ZERO } else { retention }).await;
        if !cuts.is_empty() {
            partition.seal_and_release(&cuts, self.disk.is_under_pressure()).await?;
        }
        if partition.shipped_cuts(Duration::ZERO).is_empty() {
            hosted.count_inactive().await;
            let retained = if has_cut_all { hosted.memory_of_ended_series().behind } else { 0 };
            *hosted.early_shipment.lock() = EarlyShipment::Idle { retained };
        }
        Ok(())
    }

    /// Returns whether a node of the replica's group is crowded, and `bytes` are worth a shipment.
    fn needs(&self, hosted: &HostedReplica, bytes: u64) -> bool {
        let topology = Arc::clone(&self.topology.borrow());
        let current = self.current_replicas(&topology);
        let average = self.own_memory(&current).current / current.len().max(1) as u64;
        let nodes = || self.group_memory(&topology, &current, hosted.replica);
        bytes > average / MAX_MEMORY_PER_FREED && nodes().iter().any(|(_, node)| node.is_crowded())
    }
}
