//! Stores a [dropped stale marker](super::marker_recorder) after all, if the other server has stopped.
//!
//! A false marker can fire or resolve an alert, so elapsed time alone is not enough. The other server
//! counts as stopped only if it sends no batch while the marker's sender does. A slow server and an
//! outage of both servers therefore cause no marker. A leader knows only the batches of its own term,
//! so it observes the other server for the full time.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::RwLock;
use varve_model::{TenantId, stale_nan};
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};

use super::shipped::ShippedChunks;
use super::{HaDeduplicator, HaSender, HaTenant, ServerId};
use crate::admission::skipped::SkippedSeries;
use crate::state::State;
use crate::state::decoded_batches::DecodedBatch;
use crate::state::dropped_markers::{DroppedMarker, TenantMarkers, WaitProgress};
use crate::{AppendContext, AppendOutcome, Partition, Result};

/// Maximum number of markers in one batch.
const MAX_BATCH_MARKERS: usize = 1_024;
/// Number of consecutive periods in which only the marker's sender must have sent batches. After an
/// outage, the other server thus has at least two full periods to reconnect.
const SILENT_PERIODS: u8 = 3;
/// Number of periods after which a marker is discarded.
const MAX_PERIODS: u8 = 20;

/// The series and timestamps of markers, by tenant, HA pair and server.
type DueMarkers = BTreeMap<(TenantId, u64, ServerId), Vec<(SeriesId, i64)>>;

impl HaTenant {
    /// Ends the period of a wait that began at `since_ms`. Returns whether the other server has
    /// stopped or has ended the series.
    fn end_period(&self, marker: &DroppedMarker, wait: &mut WaitProgress, since_ms: i64) -> bool {
        let servers = (marker.sender, marker.other);
        let is_silent = self.last_batches.has_sent_alone(marker.pair, servers, since_ms);
        wait.periods += 1;
        wait.silent_periods = if is_silent { wait.silent_periods + 1 } else { 0 };
        marker.has_other_ended || wait.silent_periods >= SILENT_PERIODS
    }

    /// Returns whether this head would receive the next sample of a marker's series. After a split,
    /// the earlier head cannot know whether the other server has continued the series.
    fn receives(&self, marker: &DroppedMarker, stable_hash: u64) -> bool {
        let is_in_head = matches!(marker.series, SeriesId::Known(_));
        self.range.map_or(is_in_head, |range| range.contains(stable_hash))
    }
}

impl HaDeduplicator {
    /// Returns the markers that are due at `now_ms`, and discards the obsolete markers. A marker that
    /// the caller fails to store can be due again after another period.
    fn due_markers(&self, state: &RwLock<State>, now_ms: i64) -> DueMarkers {
        let mut due = DueMarkers::new();
        let mut tenants = self.tenants.lock();
        tenants.values_mut().for_each(|ha| ha.last_batches.expire(now_ms));
        let state = state.read();
        state.dropped_markers.lock().retain(|id, TenantMarkers { by_hash: markers, .. }| {
            let (ha, tenant) = (tenants.entry(id.clone()).or_default(), state.tenants.get(id));
            let is_new_term = std::mem::replace(&mut ha.waits_term, state.term) != state.term;
            let is_current = ha.is_current(state.term, self.sequencer.failures());
            markers.retain(|hash, (marker, wait)| {
                if is_new_term {
                    wait.silent_periods = 0;
                }
                let since_ms = *wait.period_start_ms.get_or_insert(now_ms);
                if now_ms.saturating_sub(since_ms) < i64::from(marker.period) {
                    return true;
                }
                wait.period_start_ms = Some(now_ms);
                let Some(stable_hash) = marker.hash_if_pending(tenant) else { return false };
                let summary = ha.summaries.get_by_hash(*hash).filter(|_| is_current);
                let has_newer_in_flight = summary.is_some_and(|s| s.newest() > marker.follows);
                // In earlier formats, no other head receives the marker.
                let is_own = !state.has_durable_markers() || ha.receives(marker, stable_hash);
                let has_ended = ha.end_period(marker, wait, since_ms);
                wait.is_due = has_ended && is_own && !has_newer_in_flight;
                if wait.is_due {
                    let sender = (id.clone(), marker.pair, marker.sender);
                    due.entry(sender).or_default().push((marker.series.clone(), marker.time));
                }
                wait.periods < MAX_PERIODS
            });
            markers.shrink_to(2 * markers.len());
            !markers.is_empty()
        });
        due
    }
}

impl Partition {
    /// Stores the stale markers that HA deduplication has dropped in favor of a server that has
    /// stopped since then. They are durable on return. A leader must call this frequently, once it
    /// has applied the entries of earlier terms.
    ///
    /// # Errors
    /// `Unavailable` if the log does not accept entries. A later call retries the markers.
    pub async fn store_dropped_markers(&self) -> Result<()> {
        let now_ms = self.inner.clock.now_ms();
        let due = self.inner.admission.ha_dedup.due_markers(&self.inner.shared.state, now_ms);
        for ((tenant, pair, server), markers) in due {
            let shipped = AppendContext::default().shipped;
            let sender = HaSender { server, pair, now_ms, shipped };
            for chunk in markers.chunks(MAX_BATCH_MARKERS) {
                let mut batch = WriteBatch::new(tenant.clone());
                for (id, time) in chunk {
                    let mut series = BatchSeries::new(id.clone());
                    series.floats.push(*time, stale_nan(), 0);
                    batch.series.push(series);
                }
                self.append_markers(sender, batch).await?;
            }
        }
        Ok(())
    }

    /// Frees the dropped stale markers that are obsolete or have expired. A follower must call this
    /// frequently, instead of [`Partition::store_dropped_markers`].
    pub fn expire_dropped_markers(&self) {
        let now_ms = self.inner.clock.now_ms();
        self.inner.admission.ha_dedup.due_markers(&self.inner.shared.state, now_ms);
    }

    /// Appends markers like a retry of their sender, so that concurrent samples take precedence.
    async fn append_markers(&self, sender: HaSender<'_>, mut batch: WriteBatch) -> Result<()> {
        let (inner, mut skipped) = (&self.inner, SkippedSeries::default());
        let (state, shipped) = (&inner.shared.state, ShippedChunks::new());
        let mut duplicates =
            inner.admission.ha_dedup.filter(state, (sender, &shipped), &mut batch, &mut skipped);
        batch.series.retain(|series| !series.is_empty());
        let (mut outcome, markers) = (AppendOutcome::default(), duplicates.take_markers());
        if !batch.series.is_empty() || !markers.is_empty() {
            let (encoded, server) = (batch.encode(), Some(sender.server));
            let decoded = DecodedBatch { batch, server, markers, removals: None };
            outcome = inner.group_commit.append(encoded, decoded, (0, Duration::ZERO)).await?;
        }
        if outcome.unknown.is_empty() {
            duplicates.confirm(&mut outcome).await?;
        }
        Ok(())
    }
}
