//! Stores a dropped stale marker after all, if the other server has stopped.
//!
//! Deduplication drops a marker while another server seems to scrape the series, because that server
//! either continues the series or sends its own marker. A stopped server does neither, so the leader
//! keeps each dropped marker in memory.
//!
//! A false marker can fire or resolve an alert, so elapsed time alone is not enough. The other server
//! counts as stopped only if it sends no batch while the marker's sender does. A slow server and an
//! outage of both servers therefore cause no marker.
//!
//! A dropped marker was acknowledged, so it outlives the series' summary, which any failed write
//! resets. The marker is kept until the series has a newer sample or marker.

use std::collections::{BTreeMap, HashMap};

use std::time::Duration;

use parking_lot::RwLock;
use varve_block::ha::{HaDedup, MarkerWait};
use varve_model::{TenantId, stale_nan};
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};

use super::last_batches::LastBatches;
use super::shipped::ShippedChunks;
use super::{HaDeduplicator, HaSender, ServerId};
use crate::admission::skipped::SkippedSeries;
use crate::state::State;
use crate::state::decoded_batches::DecodedBatch;
use crate::{AppendContext, AppendOutcome, Partition, Result};

/// Maximum number of markers in one batch.
const MAX_BATCH_MARKERS: usize = 1_024;
/// Number of consecutive periods in which only the marker's sender must have sent batches. After an
/// outage, the other server thus has at least two full periods to reconnect.
const SILENT_PERIODS: u8 = 3;
/// Number of periods after which a marker is discarded.
const MAX_PERIODS: u8 = 20;

/// The series references and timestamps of markers, by tenant, HA pair and server.
type DueMarkers = BTreeMap<(TenantId, u64, u64), Vec<(u64, i64)>>;

/// The last dropped stale marker of each of a tenant's series, by label hash.
#[derive(Default)]
pub(super) struct DroppedMarkers(HashMap<u64, DroppedMarker>);

/// A stale marker that was acknowledged but not stored.
struct DroppedMarker {
    /// The sender's [`HaSender::pair`].
    pair: u64,
    /// Hash of the sender's replica name.
    server: u64,
    /// The sender's number.
    number: u16,
    /// The marker's timestamp.
    time: i64,
    /// Timestamp of the sample that the marker follows.
    follows: i64,
    wait: MarkerWait,
    /// The start of the wait's current period, in milliseconds since the Unix epoch.
    period_start_ms: i64,
    /// Number of periods that have ended.
    periods: u8,
    /// Number of consecutive periods in which the other server seemed to have stopped.
    silent_periods: u8,
    /// Whether the other server has sent a marker too.
    has_other_ended: bool,
    /// Whether the marker is stored when it is appended again.
    is_due: bool,
}

impl DroppedMarkers {
    /// Records a marker of the server `number`, after `summary` has decided on it. Returns `true` if
    /// the marker must be stored although `summary` has dropped it.
    pub(super) fn record(
        &mut self,
        (hash, summary): (u64, &mut HaDedup),
        (sender, number): (HaSender<'_>, u16),
        time: i64,
    ) -> bool {
        let follows = summary.newest();
        if let Some(earlier) = self.0.get_mut(&hash)
            && earlier.follows == follows
        {
            if earlier.is_due && (earlier.number, earlier.time) == (number, time) {
                summary.end_series(time);
                return true;
            }
            if earlier.wait.other == number && !summary.may_be_source(number) {
                earlier.has_other_ended = true;
                return false;
            }
        }
        if time > follows
            && let Some(wait) = summary.marker_wait()
        {
            let marker = DroppedMarker {
                pair: sender.pair,
                server: sender.server,
                number,
                time,
                follows,
                wait,
                period_start_ms: sender.now_ms,
                periods: 0,
                silent_periods: 0,
                has_other_ended: false,
                is_due: false,
            };
            self.0.insert(hash, marker);
        }
        false
    }
}

impl DroppedMarker {
    /// Ends the current period of the wait, and decides whether the marker is due.
    fn end_period(&mut self, now_ms: i64, batches: &LastBatches, summary: Option<&HaDedup>) {
        let since_ms = std::mem::replace(&mut self.period_start_ms, now_ms);
        let is_silent = batches.has_sent_alone(self.pair, (self.number, self.wait.other), since_ms);
        self.periods += 1;
        self.silent_periods = if is_silent { self.silent_periods + 1 } else { 0 };
        self.has_other_ended &= !summary.is_some_and(HaDedup::is_other_scraping);
        let has_newer_in_flight = summary.is_some_and(|summary| summary.newest() > self.follows);
        self.is_due =
            !has_newer_in_flight && (self.has_other_ended || self.silent_periods >= SILENT_PERIODS);
    }
}

impl HaDeduplicator {
    /// Returns the markers that are due at `now_ms`, and discards the obsolete markers. A marker that
    /// the caller fails to store can be due again after another period.
    fn due_markers(&self, state: &RwLock<State>, now_ms: i64) -> DueMarkers {
        let mut due = DueMarkers::new();
        let mut tenants = self.tenants.lock();
        for (id, ha) in &mut *tenants {
            ha.last_batches.expire(now_ms);
            if ha.dropped_markers.0.is_empty() {
                continue;
            }
            let state = state.read();
            let is_current = ha.is_current(state.term, self.sequencer.failures());
            let (tenant, markers) = (state.tenants.get(id), &mut ha.dropped_markers.0);
            markers.retain(|hash, marker| {
                if now_ms.saturating_sub(marker.period_start_ms) < i64::from(marker.wait.period) {
                    return true;
                }
                let series = tenant.and_then(|tenant| tenant.series.get(tenant.find_hash(*hash)?));
                let Some(series) = series.filter(|series| series.newest <= marker.follows) else {
                    return false;
                };
                let summary = ha.summaries.get_by_hash(*hash).filter(|_| is_current);
                marker.end_period(now_ms, &ha.last_batches, summary);
                if marker.is_due {
                    let sender = (id.clone(), marker.pair, marker.server);
                    due.entry(sender).or_default().push((series.reference, marker.time));
                }
                marker.periods < MAX_PERIODS
            });
            markers.shrink_to(2 * markers.len());
        }
        due
    }
}

impl Partition {
    /// Stores the stale markers that HA deduplication has dropped in favor of a server that has
    /// stopped since then. They are durable on return. Call this frequently.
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
        let (state, shipped) = (&inner.shared.state, ShippedChunks::new());
        let duplicates =
            inner.admission.ha_dedup.filter(state, (sender, &shipped), &mut batch, &mut skipped);
        batch.series.retain(|series| !series.is_empty());
        let mut outcome = AppendOutcome::default();
        if !batch.series.is_empty() {
            let (encoded, server) = (batch.encode(), Some(ServerId::of(sender.server)));
            let decoded = DecodedBatch { batch, server, removals: None };
            outcome = inner.group_commit.append(encoded, decoded, (0, Duration::ZERO)).await?;
        }
        if outcome.unknown.is_empty() {
            duplicates.confirm(&mut outcome).await?;
        }
        Ok(())
    }
}
