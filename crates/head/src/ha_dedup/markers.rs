//! Stores a dropped stale marker after all, if the other server has stopped.
//!
//! Deduplication drops a marker while another server seems to scrape the series, because that server
//! either continues the series or sends its own marker. A stopped server does neither, so the leader
//! keeps each dropped marker in memory.
//!
//! A false marker can fire or resolve an alert, so elapsed time alone is not enough. The other server
//! counts as stopped only if it sends no batch of the tenant while the marker's sender does. A slow
//! server and an outage of both servers therefore cause no marker.

use std::collections::BTreeMap;

use parking_lot::RwLock;
use varve_block::ha::HaDedup;
use varve_model::{TenantId, TimeRange, stale_nan};
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};

use super::{HaDeduplicator, HaSender, ServerId};
use crate::decoded_batches::DecodedBatch;
use crate::skipped::SkippedSeries;
use crate::state::State;
use crate::{AppendContext, AppendOutcome, Partition, Result};

/// Maximum number of markers in one batch.
const MAX_BATCH_MARKERS: usize = 1_024;
/// Number of consecutive periods in which only the marker's sender must have sent batches. After an
/// outage, the other server thus has at least two full periods to reconnect.
const SILENT_PERIODS: u8 = 3;
/// Number of periods after which a marker is discarded.
const MAX_PERIODS: u8 = 20;

/// The series references and timestamps of markers, by tenant and sender.
type DueMarkers = BTreeMap<(TenantId, u64), Vec<(u64, i64)>>;

/// A stale marker that was acknowledged but not stored.
pub(super) struct DroppedMarker {
    /// Hash of the sender's replica name.
    server: u64,
    /// The marker's timestamp.
    time: i64,
    /// The current period of the wait, in milliseconds since the Unix epoch.
    period: TimeRange,
    /// Number of periods that have ended.
    periods: u8,
    /// Number of consecutive periods in which the other server seemed to have stopped.
    silent_periods: u8,
}

impl DroppedMarker {
    /// Starts the wait for a marker with the timestamp `time`. `period` is in milliseconds.
    pub(super) fn new(sender: HaSender<'_>, time: i64, period: u32) -> Self {
        let period = TimeRange::new(sender.now_ms, sender.now_ms.saturating_add(period.into()));
        Self { server: sender.server, time, period, periods: 0, silent_periods: 0 }
    }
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
                if now_ms < marker.period.end {
                    return true;
                }
                let wait = ha.summaries.get(hash).and_then(HaDedup::marker_wait);
                let reference = tenant.and_then(|tenant| tenant.find_hash(*hash));
                let Some((wait, reference)) = wait.zip(reference) else { return false };
                if let Some(other) = wait.other {
                    let since_ms = marker.period.start;
                    let has_sent = |n: &u16| ha.last_batches.get(n).is_some_and(|t| *t > since_ms);
                    let sender = ha.numbers.0.get(&ServerId::of(marker.server));
                    let is_silent = sender.is_some_and(has_sent) && !has_sent(&other);
                    marker.silent_periods = if is_silent { marker.silent_periods + 1 } else { 0 };
                    marker.periods += 1;
                    marker.period =
                        TimeRange::new(now_ms, now_ms.saturating_add(wait.period.into()));
                    if marker.silent_periods < SILENT_PERIODS {
                        return marker.periods < MAX_PERIODS;
                    }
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
    /// Stores the stale markers that HA deduplication has dropped in favor of a server that has
    /// stopped since then. They are durable on return. Call this frequently.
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
