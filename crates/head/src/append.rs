//! The append path: validates a batch, enforces limits, removes HA duplicates, proposes the batch
//! to the log and waits until it is applied.
//!
//! Limits and HA deduplication are handled before a batch is written to the log. They are not
//! checked again when the log entry is applied.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use varve_block::EncodedSeries;
use varve_model::{HashRange, Labels, TenantId, TimeRange};
use varve_wal::EntryKind;
use varve_wire::batch::{SeriesId, WriteBatch};

use crate::decoded_batches::DecodedBatch;
use crate::entry::ConfigEntry;
use crate::ha_dedup::{HaSender, RemovedDuplicates, ServerId, ShippedQuery, ShippedSamples, times};
use crate::metric_limit::{MetricCheck, MetricReservation};
use crate::partition::Inner;
use crate::skipped::{PositionMap, RefusedSeries, SkipReason, SkippedSeries};
use crate::tenant::DEFAULT_OUT_OF_ORDER;
use crate::{AppendLimits, AppendOutcome, HeadError, Refusal, RefusalReason, Result};

/// Factor by which moved series may exceed the series limit. New series can use up the limit of a
/// head before the moved series arrive.
const MOVED_SERIES_LIMIT_FACTOR: u64 = 2;
/// Maximum time between the samples of a moved series in its earlier head and in this head, in
/// milliseconds.
const MOVED_SERIES_GAP_MS: i64 = 10 * 60_000;

/// The sender of a batch, and the stored samples that the batch is compared with. The default is a
/// sender without an HA replica label, and no samples outside the head.
#[derive(Clone, Copy)]
pub struct AppendContext<'a> {
    /// Hash of the sender's replica name, if the sender is a server of an HA pair.
    pub ha_server: Option<u64>,
    /// The source of stored samples that the head does not have.
    pub shipped: &'a dyn ShippedSamples,
}

impl Default for AppendContext<'_> {
    fn default() -> Self {
        Self { ha_server: None, shipped: &NoShippedSamples }
    }
}

struct NoShippedSamples;

impl ShippedSamples for NoShippedSamples {
    fn earlier_heads_until(&self) -> i64 {
        i64::MIN
    }

    fn read(&self, _: ShippedQuery) -> BoxFuture<'_, Vec<EncodedSeries>> {
        Box::pin(async { Vec::new() })
    }
}

/// Per-tenant count of new series that are proposed but not yet applied.
pub(crate) type SeriesReservations = Arc<Mutex<HashMap<TenantId, u64>>>;

/// A guard that counts a batch's new series toward the series limit until the batch's log entry is
/// applied or abandoned.
struct Reservation {
    reserved: SeriesReservations,
    tenant: TenantId,
    count: u64,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut reserved = self.reserved.lock();
        if let Some(count) = reserved.get_mut(&self.tenant) {
            *count -= self.count;
            if *count == 0 {
                reserved.remove(&self.tenant);
            }
        }
    }
}

/// The result of checking a batch against the head's state before the batch is proposed.
struct BatchCheck {
    unknown: Vec<u32>,
    out_of_order: i64,
    /// The first series reference to assign, if this head has not assigned any yet.
    first_reference: Option<u64>,
    /// Total number of series that the head had removed at the time of the check. Only a removal
    /// can invalidate a series reference, so the batch's references need no second check while
    /// [`crate::state::State::removals`] still has this value.
    removals: u64,
    /// New series refused by a series limit.
    skipped: SkippedSeries,
    /// Number of the tenant's series in the partition's hash range, including new series in batches
    /// that are not applied yet.
    series: u64,
    reservations: (Reservation, MetricReservation),
}

/// Implements [`crate::Partition::append`].
pub(crate) async fn append(
    inner: &Arc<Inner>,
    bytes: Bytes,
    limits: AppendLimits,
    AppendContext { ha_server, shipped }: AppendContext<'_>,
) -> Result<AppendOutcome> {
    let mut batch = WriteBatch::decode(&bytes).map_err(|e| HeadError::Batch(e.to_string()))?;
    let mut checked = check(inner, &batch, &limits, &HashSet::new());
    if !checked.skipped.is_empty() {
        let moved = shipped.find_moved(refused_series(&batch, &checked.skipped)).await;
        if !moved.is_empty() {
            drop(checked);
            checked = check(inner, &batch, &limits, &moved);
        }
    }
    if !checked.unknown.is_empty() {
        return Ok(AppendOutcome { unknown: checked.unknown, ..AppendOutcome::default() });
    }
    let out_of_order_window = limits.out_of_order_window_ms.max(0);
    if checked.out_of_order != out_of_order_window || checked.first_reference.is_some() {
        let tenant = batch.tenant.clone();
        let first_reference = checked.first_reference.unwrap_or(0);
        let entry =
            ConfigEntry { tenant, out_of_order_window, first_reference, removes_metadata: false };
        inner.propose(EntryKind::Config, entry.encode()).await?;
    }
    let skipped = &mut checked.skipped;
    let mut duplicates = None;
    if let Some(server) = ha_server {
        let sender = HaSender { server, shipped };
        let removal =
            inner.ha_dedup.remove_duplicates(&inner.shared.state, sender, &mut batch, skipped);
        duplicates = Some(removal.await);
    }
    let is_unmodified =
        skipped.is_empty() && duplicates.as_ref().is_none_or(RemovedDuplicates::is_empty);
    let positions = (!is_unmodified).then(|| PositionMap::remove(skipped, &mut batch));
    let mut outcome = AppendOutcome::default();
    if is_unmodified || !batch.series.is_empty() || !batch.metadata.is_empty() {
        let encoded = if is_unmodified { bytes } else { batch.encode() };
        let server = ha_server.map(ServerId::of);
        let decoded = DecodedBatch { batch, server, removals: Some(checked.removals) };
        outcome = inner.group_commit.append(encoded, decoded, limits.range_bits).await?;
    }
    if let Some(positions) = positions {
        positions.restore(&mut outcome);
        if !outcome.unknown.is_empty() {
            return Ok(AppendOutcome { unknown: outcome.unknown, ..AppendOutcome::default() });
        }
        refuse(inner, &positions.refused, &limits, checked.series, &mut outcome);
    }
    if let Some(duplicates) = duplicates.filter(|_| outcome.unknown.is_empty()) {
        inner.shared.metrics.deduplicated.inc_by(duplicates.confirm(&mut outcome).await?);
    }
    drop(checked.reservations);
    Ok(outcome)
}

/// Returns the request for the series that a series limit has refused.
fn refused_series(batch: &WriteBatch, skipped: &SkippedSeries) -> ShippedQuery {
    let (mut series, mut first, mut last) = (HashSet::new(), i64::MAX, i64::MIN);
    for (position, sent) in batch.series.iter().enumerate() {
        if let (SeriesId::New(labels), Some(_)) = (&sent.id, skipped.get(position)) {
            series.insert(labels);
            times(sent).for_each(|time| (first, last) = (first.min(time), last.max(time)));
        }
    }
    ShippedQuery {
        tenant: batch.tenant.clone(),
        series: series.into_iter().cloned().collect(),
        range: TimeRange::new(
            first.min(last).saturating_sub(MOVED_SERIES_GAP_MS),
            last.saturating_add(MOVED_SERIES_GAP_MS),
        ),
        released_at: 0,
    }
}

/// Records in `outcome` the series that a series limit has refused. `series` is the number of the
/// tenant's series in the partition.
fn refuse(
    inner: &Inner,
    refused: &[RefusedSeries],
    limits: &AppendLimits,
    series: u64,
    outcome: &mut AppendOutcome,
) {
    fn metric(series: &RefusedSeries) -> Option<&str> {
        match (&series.id, series.reason) {
            (SeriesId::New(labels), RefusalReason::MetricSeriesLimit) => Some(labels.metric_name()),
            _ => None,
        }
    }
    for group in refused.chunk_by(|a, b| metric(a) == metric(b)) {
        let detail = match metric(&group[0]) {
            Some(name) => limits.per_metric.describe(name, limits.range_bits),
            None => format!(
                "series limit reached: the tenant has {series} series in this partition, and the \
                 partition's share of max_series is {}",
                limits.max_series
            ),
        };
        let reason = group[0].reason;
        outcome.refusals.extend(group.iter().map(|one| Refusal {
            reason,
            series: one.position,
            timestamp: None,
            count: one.count,
            detail: detail.clone(),
        }));
        let count: u64 = group.iter().map(|one| u64::from(one.count)).sum();
        inner.shared.metrics.refused.with_label_values(&[reason.as_str()]).inc_by(count);
    }
}

fn check(
    inner: &Inner,
    batch: &WriteBatch,
    limits: &AppendLimits,
    moved: &HashSet<Labels>,
) -> BatchCheck {
    let state = inner.shared.state.read();
    let tenant = state.tenants.get(&batch.tenant);
    let unknown = state.unknown(batch);
    let mut reserved = inner.reserved.lock();
    let in_flight = reserved.get(&batch.tenant).copied().unwrap_or(0);
    let range = batch.series.iter().find_map(|one| match &one.id {
        SeriesId::New(labels) => Some(HashRange::of(labels.hash64(), limits.range_bits)),
        SeriesId::Known(_) => None,
    });
    let held = tenant.zip(range).map_or(0, |(tenant, range)| tenant.series_in(range));
    let mut series = held.saturating_add(in_flight);
    let before = series;
    let mut new: HashSet<&Labels> = HashSet::new();
    let mut skipped = SkippedSeries::default();
    let (proposed, range) = (&inner.proposed_series, range.unwrap_or_default());
    let mut metrics = MetricCheck::new(&limits.per_metric, proposed, batch, tenant, range);
    if unknown.is_empty() {
        for (i, one) in batch.series.iter().enumerate() {
            let SeriesId::New(labels) = &one.id else { continue };
            if tenant.is_some_and(|t| t.find(labels).is_some()) || new.contains(labels) {
                continue;
            }
            let has_moved = moved.contains(labels);
            let factor = if has_moved { MOVED_SERIES_LIMIT_FACTOR } else { 1 };
            if limits.max_series > 0 && series >= limits.max_series.saturating_mul(factor) {
                skipped.insert(i, SkipReason::Refused(RefusalReason::SeriesLimit));
            } else if !metrics.admit(labels, has_moved) {
                skipped.insert(i, SkipReason::Refused(RefusalReason::MetricSeriesLimit));
            } else {
                new.insert(labels);
                series += 1;
            }
        }
    }
    let count = series - before;
    if count > 0 {
        *reserved.entry(batch.tenant.clone()).or_default() += count;
    }
    let reservation =
        Reservation { reserved: Arc::clone(&inner.reserved), tenant: batch.tenant.clone(), count };
    let out_of_order = tenant.map_or(DEFAULT_OUT_OF_ORDER, |t| t.out_of_order);
    let first = inner.config.first_reference;
    let first_reference = (state.next_reference == 1 && first > 1).then_some(first);
    let removals = state.removals;
    let reservations = (reservation, metrics.reservation);
    BatchCheck { unknown, out_of_order, first_reference, removals, skipped, series, reservations }
}
