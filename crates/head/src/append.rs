//! Appending a batch: check, limit, take copies out, propose, wait until it is applied.
//!
//! Limits and copies are decided here, before the log; whatever an entry in the log
//! says is applied.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use varve_model::{Labels, TenantId};
use varve_wal::EntryKind;
use varve_wire::batch::{SeriesId, WriteBatch};

use crate::copies::TakenOut;
use crate::decoded_batches::DecodedBatch;
use crate::entry::ConfigEntry;
use crate::left_out::{LeftOut, Positions, Why};
use crate::partition::Inner;
use crate::state::Applied;
use crate::tenant::DEFAULT_OUT_OF_ORDER;
use crate::{AppendLimits, AppendOutcome, HeadError, Refusal, RefusalReason, Result};

/// New series that are on their way through the log, by tenant.
pub(crate) type Reserved = Arc<Mutex<HashMap<TenantId, u64>>>;

/// Keeps a reservation until the entry is applied or given up.
struct Reservation {
    reserved: Reserved,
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

/// What the state says of a batch before it is proposed.
struct Checked {
    unknown: Vec<u32>,
    out_of_order: i64,
    /// Where the references of this head, which has none yet, are to begin.
    first_reference: Option<u64>,
    /// [`crate::state::State::removals`] when this was asked.
    removals: u64,
    /// New series that the limit refuses.
    left_out: LeftOut,
    /// Series that the tenant has or is about to have.
    series: u64,
    reservation: Reservation,
}

/// `server` is the hash of the HA server's name that sends the batch; 0 = it is none.
pub(crate) async fn append(
    inner: &Arc<Inner>,
    server: u64,
    bytes: Bytes,
    limits: AppendLimits,
) -> Result<AppendOutcome> {
    let mut batch = WriteBatch::decode(&bytes).map_err(|e| HeadError::Batch(e.to_string()))?;
    let mut checked = check(inner, &batch, &limits);
    if !checked.unknown.is_empty() {
        return Ok(AppendOutcome { unknown: checked.unknown, ..AppendOutcome::default() });
    }
    let out_of_order_window = limits.out_of_order_window_ms.max(0);
    if checked.out_of_order != out_of_order_window || checked.first_reference.is_some() {
        let tenant = batch.tenant.clone();
        let first_reference = checked.first_reference.unwrap_or(0);
        let entry = ConfigEntry { tenant, out_of_order_window, first_reference };
        inner.propose(EntryKind::Config, entry.encode()).await?;
    }
    let left_out = &mut checked.left_out;
    let copies = (server != 0)
        .then(|| inner.copies.take_out(&inner.shared.state, server, &mut batch, left_out));
    let is_whole = left_out.is_empty() && copies.as_ref().is_none_or(TakenOut::is_empty);
    let positions = (!is_whole).then(|| Positions::remove(left_out, &mut batch));
    let mut outcome = AppendOutcome::default();
    if is_whole || !batch.series.is_empty() || !batch.metadata.is_empty() {
        let payload = if is_whole { bytes } else { batch.encode() };
        let offer = DecodedBatch { batch, removals: checked.removals };
        let _offering = inner.shared.offered.offer(&payload, offer);
        outcome = match inner.propose(EntryKind::Batch, payload).await? {
            Applied::Batch(outcome) => outcome,
            Applied::Ended => return Err(HeadError::Ended(inner.shared.partition)),
            _ => return Err(inner.shared.stopped()),
        };
    }
    if let Some(positions) = positions {
        positions.restore(&mut outcome);
        if !outcome.unknown.is_empty() {
            return Ok(AppendOutcome { unknown: outcome.unknown, ..AppendOutcome::default() });
        }
        refuse(inner, &positions.refused, limits.max_series, checked.series, &mut outcome);
    }
    if let Some(copies) = copies.filter(|_| outcome.unknown.is_empty()) {
        inner.shared.metrics.copies.inc_by(copies.settle(&mut outcome).await?);
    }
    drop(checked.reservation);
    Ok(outcome)
}

/// Tells of the series that the limit refuses, each with its number of samples.
fn refuse(
    inner: &Inner,
    refused: &[(u32, u32)],
    max_series: u64,
    series: u64,
    outcome: &mut AppendOutcome,
) {
    let detail = format!(
        "max_series {max_series} is reached: the tenant has {series} series in this partition"
    );
    let reason = RefusalReason::SeriesLimit;
    let refusal = |(position, count): &(u32, u32)| Refusal {
        reason,
        series: *position,
        timestamp: None,
        count: *count,
        detail: detail.clone(),
    };
    outcome.refusals.extend(refused.iter().map(refusal));
    let count: u64 = refused.iter().map(|(_, count)| u64::from(*count)).sum();
    inner.shared.metrics.refused.with_label_values(&[reason.as_str()]).inc_by(count);
}

fn check(inner: &Inner, batch: &WriteBatch, limits: &AppendLimits) -> Checked {
    let state = inner.shared.state.read();
    let tenant = state.tenants.get(&batch.tenant);
    let unknown = state.unknown(batch);
    let mut reserved = inner.reserved.lock();
    let under_way = reserved.get(&batch.tenant).copied().unwrap_or(0);
    let mut series = tenant.map_or(0, |t| t.series.len() as u64).saturating_add(under_way);
    let before = series;
    let mut new: std::collections::HashSet<&Labels> = std::collections::HashSet::new();
    let mut left_out = LeftOut::new();
    if unknown.is_empty() {
        for (i, one) in batch.series.iter().enumerate() {
            let SeriesId::New(labels) = &one.id else { continue };
            if tenant.is_some_and(|t| t.find(labels).is_some()) || new.contains(labels) {
                continue;
            }
            if limits.max_series > 0 && series >= limits.max_series {
                left_out.insert(i, Why::Refused);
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
    Checked { unknown, out_of_order, first_reference, removals, left_out, series, reservation }
}
