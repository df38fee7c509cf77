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
use varve_model::{HashRange, Labels, TenantId};
use varve_wal::EntryKind;
use varve_wire::batch::{SeriesId, WriteBatch};

use crate::activity::Activity;
use crate::decoded_batches::DecodedBatch;
use crate::entry::ConfigEntry;
use crate::group_counts;
use crate::group_limit::{GroupCheck, GroupReservation};
use crate::ha_dedup::{
    HaSender, RemovedDuplicates, ServerId, ShippedQuery, ShippedSamples, remove_late_markers,
};
use crate::memory_admission::{self, AdmittedSeries, SeriesMemory, SeriesOrigin};
use crate::partition::{Inner, blocking};
use crate::skipped::{PositionMap, RefusedSeries, SkipReason, SkippedSeries};
use crate::state::State;
use crate::tenant::{DEFAULT_OUT_OF_ORDER, Tenant};
use crate::{AppendLimits, AppendOutcome, HeadError, Refusal, RefusalReason, Result};

/// Factor by which returning series may exceed a series limit. New series can use up the limit
/// before these series arrive.
const RETURNING_SERIES_LIMIT_FACTOR: u64 = 2;

/// The sender of a batch, and the stored samples that the batch is compared with. The default is a
/// sender without an HA replica label, and no samples outside the head.
#[derive(Clone, Copy)]
pub struct AppendContext<'a> {
    /// Hash of the sender's replica name, if the sender is a server of an HA pair.
    pub ha_server: Option<u64>,
    /// Hash of the labels that identify the sender's HA pair, or 0 if they are unknown.
    pub ha_pair: u64,
    /// The source of stored samples that the head does not have.
    pub shipped: &'a dyn ShippedSamples,
    /// The memory for new series, or `None` if it is unlimited.
    pub memory: Option<&'a dyn SeriesMemory>,
}

impl Default for AppendContext<'_> {
    fn default() -> Self {
        Self { ha_server: None, ha_pair: 0, shipped: &NoShippedSamples, memory: None }
    }
}

struct NoShippedSamples;

impl ShippedSamples for NoShippedSamples {
    fn earlier_heads_until(&self) -> i64 {
        i64::MIN
    }

    fn read(&self, _: ShippedQuery) -> BoxFuture<'_, Result<Vec<EncodedSeries>>> {
        Box::pin(async { Ok(Vec::new()) })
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
    /// The position in [`AppendLimits::groups`] of the limit that has refused a series, by the
    /// position of the series.
    refusing_limits: HashMap<usize, usize>,
    /// Number of the tenant's active series in the partition's hash range, including new series in
    /// batches that are not applied yet.
    series: u64,
    reservations: (Reservation, GroupReservation),
}

/// Implements [`crate::Partition::append`].
pub(crate) async fn append(
    inner: &Arc<Inner>,
    bytes: Bytes,
    limits: AppendLimits,
    AppendContext { ha_server, ha_pair, shipped, memory }: AppendContext<'_>,
) -> Result<AppendOutcome> {
    let mut batch = WriteBatch::decode(&bytes).map_err(|e| HeadError::Batch(e.to_string()))?;
    let mut checked = count_and_check(inner, &batch, &limits).await?;
    if !checked.skipped.is_empty()
        && let Some(handover) = shipped.pending_handover()
    {
        // A waiting batch must not reserve places that other batches need.
        drop(checked);
        handover.await?;
        checked = count_and_check(inner, &batch, &limits).await?;
    }
    if !checked.unknown.is_empty() {
        return Ok(AppendOutcome { unknown: checked.unknown, ..AppendOutcome::default() });
    }
    let mut admitted = AdmittedSeries::default();
    if let Some(memory) = memory {
        let origin = if limits.is_rule_result { SeriesOrigin::Rule } else { SeriesOrigin::Sender };
        let content = (&mut batch, &mut checked.skipped);
        admitted = memory_admission::admit(inner, content, origin, (memory, shipped)).await?;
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
        let sender = HaSender { server, pair: ha_pair, now_ms: inner.clock.now_ms(), shipped };
        let removal =
            inner.ha_dedup.remove_duplicates(&inner.shared.state, sender, &mut batch, skipped);
        duplicates = Some(removal.await?);
    }
    // Deduplication must see the markers first, because they show that a replica has ended a series.
    let late_markers = match limits.is_rule_result {
        true => (0, 0),
        false => remove_late_markers(&inner.shared.state, &mut batch, skipped),
    };
    let is_unmodified = skipped.is_empty()
        && late_markers == (0, 0)
        && !admitted.has_removed_metadata
        && duplicates.as_ref().is_none_or(RemovedDuplicates::is_empty);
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
        refuse(inner, &positions.refused, &limits, (&checked, &admitted), &mut outcome);
        outcome.samples += late_markers.0;
        outcome.histograms += late_markers.1;
    }
    if let Some(duplicates) = duplicates.filter(|_| outcome.unknown.is_empty()) {
        inner.shared.metrics.deduplicated.inc_by(duplicates.confirm(&mut outcome).await?);
    }
    drop((checked.reservations, admitted));
    Ok(outcome)
}

/// Records in `outcome` the series that a limit has refused.
fn refuse(
    inner: &Inner,
    refused: &[RefusedSeries],
    limits: &AppendLimits,
    (BatchCheck { series, refusing_limits, .. }, admitted): (&BatchCheck, &AdmittedSeries),
    outcome: &mut AppendOutcome,
) {
    let limit_of = |one: &RefusedSeries| refusing_limits.get(&(one.position as usize)).copied();
    let is_same_limit = |a: &RefusedSeries, b: &RefusedSeries| {
        let mut by = limit_of(a).into_iter().flat_map(|at| &limits.groups[at].by);
        (a.reason, limit_of(a)) == (b.reason, limit_of(b))
            && by.all(|name| a.labels.get(name) == b.labels.get(name))
    };
    for group in refused.chunk_by(is_same_limit) {
        let (name, detail) = match limit_of(&group[0]) {
            Some(at) => limits.groups[at].describe(&group[0].labels, limits.range_bits),
            None if group[0].reason == RefusalReason::MemoryLimit => {
                (String::new(), admitted.shortage.clone().unwrap_or_default())
            }
            None => (
                String::new(),
                format!(
                    "series limit reached: the tenant has {series} series in this partition, and the \
                 partition's share of max_series is {}",
                    limits.max_series
                ),
            ),
        };
        let reason = group[0].reason;
        outcome.refusals.extend(group.iter().map(|one| Refusal {
            reason,
            series: one.position,
            timestamp: None,
            count: one.count,
            detail: detail.clone(),
            group: name.clone(),
        }));
        let count: u64 = group.iter().map(|one| u64::from(one.count)).sum();
        inner.shared.metrics.refused.with_label_values(&[reason.as_str()]).inc_by(count);
    }
}

/// Checks a batch against the head's state, after counting the groups that have no counts yet.
async fn count_and_check(
    inner: &Inner,
    batch: &WriteBatch,
    limits: &AppendLimits,
) -> Result<BatchCheck> {
    let range = batch.series.iter().find_map(|one| match &one.id {
        SeriesId::New(labels) => Some(HashRange::of(labels.hash64(), limits.range_bits)),
        SeriesId::Known(_) => None,
    });
    loop {
        let (by, range) = {
            let state = inner.shared.state.read();
            let uncounted = state.tenants.get(&batch.tenant).zip(range).and_then(|(t, range)| {
                let mut groupings = limits.groups.iter().map(|limits| &limits.by);
                Some((groupings.find(|by| t.active.grouping(by, range).is_none())?.clone(), range))
            });
            match uncounted {
                Some(grouping) => grouping,
                None => return Ok(check(inner, (&state, range), batch, limits)),
            }
        };
        let (shared, id) = (Arc::clone(&inner.shared), batch.tenant.clone());
        let partition = shared.partition;
        blocking(partition, move || group_counts::count(&shared.state, &id, &by, range)).await?;
    }
}

/// Returns the positions of the series whose reference is unknown or belongs to an inactive series.
fn inactive_references(tenant: Option<&Tenant>, batch: &WriteBatch) -> Vec<u32> {
    let is_active = |reference| tenant.is_some_and(|tenant| tenant.series.is_active(reference));
    (0u32..)
        .zip(&batch.series)
        .filter(|(_, one)| matches!(one.id, SeriesId::Known(reference) if !is_active(reference)))
        .map(|(position, _)| position)
        .collect()
}

/// Checks a batch. `range` is the partition's hash range, unless the batch has no labels.
fn check(
    inner: &Inner,
    (state, range): (&State, Option<HashRange>),
    batch: &WriteBatch,
    limits: &AppendLimits,
) -> BatchCheck {
    let tenant = state.tenants.get(&batch.tenant);
    let unknown = match limits.limits_series() {
        true => inactive_references(tenant, batch),
        false => state.unknown(batch),
    };
    let mut reserved = inner.reserved.lock();
    let in_flight = reserved.get(&batch.tenant).copied().unwrap_or(0);
    let held = tenant.zip(range).map_or(0, |(tenant, range)| tenant.active.series_in(range));
    let mut series = held.saturating_add(in_flight);
    let before = series;
    let mut new: HashSet<&Labels> = HashSet::new();
    let mut skipped = SkippedSeries::default();
    let (proposed, range) = (&inner.proposed_series, range.unwrap_or_default());
    let mut refusing_limits = HashMap::new();
    let mut groups = GroupCheck::new(limits, proposed, batch, tenant, range);
    if unknown.is_empty() {
        for (i, one) in batch.series.iter().enumerate() {
            let SeriesId::New(labels) = &one.id else { continue };
            let activity = tenant.map_or(Activity::Unknown, |tenant| tenant.activity(labels));
            if activity == Activity::Active || new.contains(labels) {
                continue;
            }
            let is_new = activity == Activity::Unknown;
            let factor = if is_new { 1 } else { RETURNING_SERIES_LIMIT_FACTOR };
            let uses_reserve = limits.rule_reserve > 0
                && series >= limits.max_series.saturating_sub(limits.rule_reserve);
            // Returning series above the limit must not displace rule results from their reserve.
            let fits_reserve = uses_reserve && inner.rule_reserves.has_space(&batch.tenant, limits);
            let tenant_factor = if fits_reserve { RETURNING_SERIES_LIMIT_FACTOR } else { factor };
            if limits.max_series > 0 && series >= limits.max_series.saturating_mul(tenant_factor) {
                skipped.insert(i, SkipReason::Refused(RefusalReason::SeriesLimit));
            } else if let Err(at) = groups.admit(labels, factor) {
                skipped.insert(i, SkipReason::Refused(limits.groups[at].reason()));
                refusing_limits.insert(i, at);
            } else {
                if uses_reserve {
                    inner.rule_reserves.add(&batch.tenant, labels, limits);
                }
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
    let reservations = (reservation, groups.reservation);
    BatchCheck {
        unknown,
        out_of_order,
        first_reference,
        removals,
        skipped,
        refusing_limits,
        series,
        reservations,
    }
}
