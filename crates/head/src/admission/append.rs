//! The append path: validates a batch, enforces limits, removes HA duplicates, proposes the batch
//! to the log and waits until it is applied.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use varve_block::EncodedSeries;
use varve_wal::EntryKind;
use varve_wire::batch::WriteBatch;

use super::ha_dedup::{
    HaSender, RemovedDuplicates, ShippedQuery, ShippedSamples, remove_late_markers,
};
use super::memory::{AdmittedSeries, SeriesMemory, SeriesOrigin, admit};
use super::series_limit::{BatchCheck, count_and_check};
use super::skipped::{PositionMap, RefusedSeries};
use crate::partition::Inner;
use crate::series::writer::ServerId;
use crate::state::decoded_batches::DecodedBatch;
use crate::state::entry::ConfigEntry;
use crate::{AppendLimits, AppendOutcome, HeadError, Refusal, RefusalReason, Result};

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
        admitted = admit(inner, content, (origin, ha_server.is_some()), (memory, shipped)).await?;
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
    let (server, mut duplicates) = (ha_server.map(ServerId::of), None);
    if let Some(server) = server {
        let sender = HaSender { server, pair: ha_pair, now_ms: inner.clock.now_ms(), shipped };
        let removal = inner.admission.ha_dedup.remove_duplicates(
            &inner.shared.state,
            (sender, limits.range_bits),
            &mut batch,
            skipped,
        );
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
    let markers = duplicates.as_mut().map(RemovedDuplicates::take_markers).unwrap_or_default();
    let is_empty = batch.series.is_empty() && batch.metadata.is_empty() && markers.is_empty();
    if is_unmodified || !is_empty {
        let encoded = if is_unmodified { bytes } else { batch.encode() };
        let delay = if limits.is_rule_result { Duration::ZERO } else { inner.entry_delay(&batch) };
        let decoded = DecodedBatch { batch, server, markers, removals: Some(checked.removals) };
        outcome = inner.group_commit.append(encoded, decoded, (limits.range_bits, delay)).await?;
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
