//! Checks the references of a batch, and refuses the new series that exceed a series limit.

use std::collections::HashMap;
use std::sync::Arc;

use hashbrown::HashSet;
use parking_lot::Mutex;
use varve_model::{HashRange, Labels, TenantId};
use varve_wire::batch::{SeriesId, WriteBatch};

use super::group_limit::{GroupCheck, GroupReservation};
use super::skipped::{SkipReason, SkippedSeries};
use crate::activity::{Activity, group_counts};
use crate::partition::{Inner, blocking};
use crate::state::State;
use crate::state::tenant::{DEFAULT_OUT_OF_ORDER, Tenant};
use crate::{AppendLimits, RefusalReason, Result};

/// Factor by which returning series may exceed a series limit. New series can use up the limit
/// before these series arrive.
const RETURNING_SERIES_LIMIT_FACTOR: u64 = 2;

/// Per-tenant count of new series that are proposed but not yet applied.
pub(super) type SeriesReservations = Arc<Mutex<HashMap<TenantId, u64>>>;

/// A guard that counts a batch's new series toward the series limit until the batch's log entry is
/// applied or abandoned.
pub(super) struct Reservation {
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
pub(super) struct BatchCheck {
    pub(super) unknown: Vec<u32>,
    pub(super) out_of_order: i64,
    /// The first series reference to assign, if this head has not assigned any yet.
    pub(super) first_reference: Option<u64>,
    /// Total number of series that the head had removed at the time of the check. Only a removal
    /// can invalidate a series reference, so the batch's references need no second check while
    /// [`crate::state::State::removals`] still has this value.
    pub(super) removals: u64,
    /// New series refused by a series limit.
    pub(super) skipped: SkippedSeries,
    /// The position in [`AppendLimits::groups`] of the limit that has refused a series, by the
    /// position of the series.
    pub(super) refusing_limits: HashMap<usize, usize>,
    /// Number of the tenant's active series in the partition's hash range, including new series in
    /// batches that are not applied yet.
    pub(super) series: u64,
    pub(super) reservations: (Reservation, GroupReservation),
}

/// Checks a batch against the head's state, after counting the groups that have no counts yet.
pub(super) async fn count_and_check(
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
    let mut reserved = inner.admission.reserved.lock();
    let in_flight = reserved.get(&batch.tenant).copied().unwrap_or(0);
    let held = tenant.zip(range).map_or(0, |(tenant, range)| tenant.active.series_in(range));
    let mut series = held.saturating_add(in_flight);
    let before = series;
    let mut new: HashSet<&Labels> = HashSet::default();
    let mut skipped = SkippedSeries::default();
    let (proposed, range) = (&inner.admission.proposed_series, range.unwrap_or_default());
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
            let fits_reserve = uses_reserve
                && inner.admission.rule_reserves.has_space(&batch.tenant, labels, limits);
            let tenant_factor = if fits_reserve { RETURNING_SERIES_LIMIT_FACTOR } else { factor };
            if limits.max_series > 0 && series >= limits.max_series.saturating_mul(tenant_factor) {
                skipped.insert(i, SkipReason::Refused(RefusalReason::SeriesLimit));
            } else if let Err(at) = groups.admit(labels, factor) {
                skipped.insert(i, SkipReason::Refused(limits.groups[at].reason()));
                refusing_limits.insert(i, at);
            } else {
                if uses_reserve {
                    inner.admission.rule_reserves.add(&batch.tenant, labels, limits);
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
    let reservation = Reservation {
        reserved: Arc::clone(&inner.admission.reserved),
        tenant: batch.tenant.clone(),
        count,
    };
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
