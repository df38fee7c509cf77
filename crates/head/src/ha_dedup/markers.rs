//! Stores a dropped stale marker after all, if the other server has stopped sending.
//!
//! Deduplication drops a marker while another server seems to scrape the series, because that server
//! either continues the series or sends its own marker. Only time shows that it does neither. The
//! leader therefore keeps each dropped marker in memory until then.

use std::collections::BTreeMap;

use parking_lot::RwLock;
use varve_block::ha::{HaDedup, MarkerWait};
use varve_model::{TenantId, stale_nan};
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};

use super::{HaDeduplicator, HaSender, ServerId};
use crate::decoded_batches::DecodedBatch;
use crate::skipped::SkippedSeries;
use crate::state::State;
use crate::{AppendContext, AppendOutcome, Partition, Result};

/// Maximum number of markers in one batch.
const MAX_BATCH_MARKERS: usize = 1_024;

/// The series references and timestamps of markers, by tenant and sender.
type DueMarkers = BTreeMap<(TenantId, u64), Vec<(u64, i64)>>;

/// A stale marker that was acknowledged but not stored.
pub(super) struct DroppedMarker {
    /// Hash of the sender's replica name.
    pub(super) server: u64,
    /// The marker's timestamp.
    pub(super) time: i64,
    pub(super) wait: MarkerWait,
    /// The start of the wait, in milliseconds since the Unix epoch.
    pub(super) since_ms: i64,
}

impl HaDeduplicator {
    /// Returns the markers whose wait has ended at `now_ms`, and discards the obsolete markers.
    fn take_due_markers(&self, state: &RwLock<State>, now_ms: i64) -> DueMarkers {
        let mut due = DueMarkers::new();
        let mut tenants = self.tenants.lock();
        for (id, ha) in tenants.iter_mut().filter(|(_, ha)| !ha.dropped_markers.is_empty()) {
            let state = state.read();
            let is_current = ha.is_current(state.term, self.sequencer.failures());
            let tenant = state.tenants.get(id).filter(|_| is_current);
            ha.dropped_markers.retain(|hash, marker| {
                if now_ms < marker.since_ms.saturating_add(marker.wait.timeout.into()) {
                    return true;
                }
                let wait = ha.summaries.get(hash).and_then(HaDedup::marker_wait);
                let reference = tenant.and_then(|tenant| tenant.find_hash(*hash));
                let Some((wait, reference)) = wait.zip(reference) else { return false };
                // A lagging server may still reach the time of the marker.
                if wait.other_time != marker.wait.other_time {
                    (marker.wait, marker.since_ms) = (wait, now_ms);
                    return true;
                }
                ha.summaries.entry(*hash).and_modify(HaDedup::time_out_other);
                due.entry((id.clone(), marker.server)).or_default().push((reference, marker.time));
                false
            });
            ha.dropped_markers.shrink_to(2 * ha.dropped_markers.len());
        }
        due
    }
}

impl Partition {
    /// Stores the stale markers that HA deduplication has dropped in favor of a server that has been
    /// silent since then. They are durable on return. Call this frequently.
    ///
    /// # Errors
    /// `Unavailable` if the log does not accept entries. The markers are then lost.
    pub async fn store_dropped_markers(&self) -> Result<()> {
        let now_ms = self.inner.clock.now_ms();
        let due = self.inner.ha_dedup.take_due_markers(&self.inner.shared.state, now_ms);
        for ((tenant, server), markers) in due {
            let sender = HaSender { server, now_ms, shipped: AppendContext::default().shipped };
            for chunk in markers.chunks(MAX_BATCH_MARKERS) {
                let mut batch = WriteBatch::new(tenant.clone());
                for (reference, time) in chunk {
                    let mut series = BatchSeries::new(SeriesId::Known(*reference));
                    series.floats.push(*time, stale_nan(), 0);
                    batch.series.push(series);
                }
                self.append_markers(sender, batch).await?;
            }
        }
        Ok(())
    }

    /// Appends markers like a retry of their sender, so that concurrent samples take precedence.
    async fn append_markers(&self, sender: HaSender<'_>, mut batch: WriteBatch) -> Result<()> {
        let (inner, mut skipped) = (&self.inner, SkippedSeries::default());
        let state = &inner.shared.state;
        let duplicates =
            inner.ha_dedup.remove_duplicates(state, sender, &mut batch, &mut skipped).await;
        batch.series.retain(|series| !series.is_empty());
        let mut outcome = AppendOutcome::default();
        if !batch.series.is_empty() {
            let (encoded, server) = (batch.encode(), Some(ServerId::of(sender.server)));
            let decoded = DecodedBatch { batch, server, removals: None };
            outcome = inner.group_commit.append(encoded, decoded, 0).await?;
        }
        if outcome.unknown.is_empty() {
            duplicates.confirm(&mut outcome).await?;
        }
        Ok(())
    }
}
