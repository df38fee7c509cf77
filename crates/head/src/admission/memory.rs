//! Reserves memory for the new series and metadata of a batch before the batch is proposed, and
//! removes those that do not fit. Samples of existing series always stay in the batch.

use std::collections::HashSet;
use std::time::Duration;

use varve_model::TenantId;
use varve_runtime::RateLimitedLog;
use varve_runtime::memory::Lease;
use varve_wire::batch::{SeriesId, WriteBatch};

use super::ha_dedup::ShippedSamples;
use super::skipped::{SkipReason, SkippedSeries};
use crate::partition::Inner;
use crate::state::footprint::{self, PAIR_SLOT_BYTES, SeriesCosts};
use crate::{RefusalReason, Result};

static METADATA_LOG: RateLimitedLog = RateLimitedLog::new(Duration::from_secs(60));

/// The origin of new series, which determines how much of the series memory they may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeriesOrigin {
    /// A sender has started the series.
    Sender,
    /// A rule has recorded the series.
    Rule,
    /// The series is active, but this head has released it after shipping its samples.
    Released,
    /// A split or a move has brought the series from another head, or a deletion of other series has
    /// released it.
    Moved,
    /// The memory is for metadata, which does not expire.
    Metadata,
}

/// Memory that is reserved for new series until their batch is applied.
pub struct MemoryGrant {
    /// The granted bytes.
    pub lease: Lease,
    /// The description of the limit, if the grant is smaller than the request.
    pub shortage: Option<String>,
}

/// The authority that decides whether all replicas of a partition have memory for new series.
pub trait SeriesMemory: Send + Sync {
    /// Grants up to `bytes` to a tenant.
    ///
    /// # Errors
    /// [`crate::HeadError::MemoryInUse`] if a retry may be granted more.
    fn grant(&self, tenant: &TenantId, origin: SeriesOrigin, bytes: u64) -> Result<MemoryGrant>;
}

/// The result of [`admit`]. It must be kept until the batch is applied.
#[derive(Default)]
pub(crate) struct AdmittedSeries {
    leases: Vec<Lease>,
    /// The description of the limit, if series or metadata were removed.
    pub(crate) shortage: Option<String>,
    pub(crate) has_removed_metadata: bool,
}

impl AdmittedSeries {
    /// Requests memory for the items in `costs`, and returns the positions that do not fit.
    fn request(
        &mut self,
        memory: &dyn SeriesMemory,
        (tenant, origin): (&TenantId, SeriesOrigin),
        costs: Vec<(usize, u64)>,
    ) -> Result<Vec<usize>> {
        if costs.is_empty() {
            return Ok(Vec::new());
        }
        let grant = memory.grant(tenant, origin, costs.iter().map(|(_, cost)| cost).sum())?;
        let (granted, mut used) = (grant.lease.bytes(), 0u64);
        self.shortage = self.shortage.take().or(grant.shortage);
        // Only a prefix can fit, because a series does not pay for the labels of earlier series.
        let refused = costs.into_iter().skip_while(|(_, cost)| {
            let fits = used + cost <= granted;
            if fits {
                used += cost;
            }
            fits
        });
        let refused = refused.map(|(position, _)| position).collect();
        // An unused remainder would make concurrent appends fail with `MemoryInUse`.
        grant.lease.set(used);
        self.leases.push(grant.lease);
        Ok(refused)
    }
}

/// Adds the new series that do not fit to `skipped`, and removes the metadata that does not fit.
pub(crate) async fn admit(
    inner: &Inner,
    (batch, skipped): (&mut WriteBatch, &mut SkippedSeries),
    (origin, is_ha): (SeriesOrigin, bool),
    (memory, shipped): (&dyn SeriesMemory, &dyn ShippedSamples),
) -> Result<AdmittedSeries> {
    let mut admitted = AdmittedSeries::default();
    let costs = series_costs(inner, (batch, is_ha), |position, _| skipped.get(position).is_none());
    let mut refused = admitted.request(memory, (&batch.tenant, origin), costs)?;
    if !refused.is_empty()
        && let Some(handover) = shipped.pending_handover()
    {
        handover.await?;
    }
    for origin in [SeriesOrigin::Released, SeriesOrigin::Moved] {
        if refused.is_empty() {
            break;
        }
        let costs = series_costs(inner, (batch, is_ha), |position, returns_as| {
            returns_as == Some(origin) && refused.binary_search(&position).is_ok()
        });
        let candidates: HashSet<usize> = costs.iter().map(|(position, _)| *position).collect();
        refused.retain(|position| !candidates.contains(position));
        refused.extend(admitted.request(memory, (&batch.tenant, origin), costs)?);
        refused.sort_unstable();
    }
    for position in refused {
        skipped.insert(position, SkipReason::Refused(RefusalReason::MemoryLimit));
    }
    let (tenant, costs) = (&batch.tenant, metadata_costs(inner, batch));
    let dropped = admitted.request(memory, (tenant, SeriesOrigin::Metadata), costs)?;
    if !dropped.is_empty() {
        if let Some(suppressed) = METADATA_LOG.pass(inner.clock.monotonic()) {
            tracing::warn!(
                %tenant, entries = dropped.len(), suppressed,
                "not enough memory for new metadata, dropping it (ingester.max_series_memory)"
            );
        }
        let mut positions = 0..;
        batch
            .metadata
            .retain(|_| positions.next().is_some_and(|at| dropped.binary_search(&at).is_err()));
        admitted.has_removed_metadata = true;
    }
    Ok(admitted)
}

/// Returns the position and the additional footprint of each included series that the head lacks.
/// The last argument of `is_included` is the origin of the series, if it is still active.
fn series_costs(
    inner: &Inner,
    (batch, is_ha): (&WriteBatch, bool),
    is_included: impl Fn(usize, Option<SeriesOrigin>) -> bool,
) -> Vec<(usize, u64)> {
    if batch.series.iter().all(|series| matches!(series.id, SeriesId::Known(_))) {
        return Vec::new();
    }
    let state = inner.shared.state.read();
    let tenant = state.tenants.get(&batch.tenant);
    let index = tenant.map(|tenant| &tenant.index);
    let unit_costs = SeriesCosts::in_format((inner.config.cluster_format)());
    let (mut names, mut pairs) = (hashbrown::HashSet::new(), hashbrown::HashSet::new());
    let mut costs = Vec::new();
    for (position, series) in batch.series.iter().enumerate() {
        let SeriesId::New(labels) = &series.id else { continue };
        let (origin, charged) = tenant.and_then(|t| t.active.released_charge(labels)).unzip();
        if !is_included(position, origin) || tenant.is_some_and(|t| t.find(labels).is_some()) {
            continue;
        }
        let mut cost =
            unit_costs.of(1, labels.len() as u64) + unit_costs.ha_summary * u64::from(is_ha);
        for pair @ (name, value) in labels.byte_pairs() {
            if index.is_some_and(|i| i.contains(pair)) || !pairs.insert(pair) {
                continue;
            }
            cost += PAIR_SLOT_BYTES + footprint::of_pair(value.len());
            let is_known = index.is_some_and(|i| i.has_name(&String::from_utf8_lossy(name)));
            if !is_known && names.insert(name) {
                cost += footprint::of_name(name.len());
            }
        }
        costs.push((position, cost.saturating_sub(charged.unwrap_or(0))));
    }
    costs
}

/// Returns the position and footprint of each metadata entry that the head lacks.
fn metadata_costs(inner: &Inner, batch: &WriteBatch) -> Vec<(usize, u64)> {
    let mut costs = Vec::new();
    if batch.metadata.is_empty() {
        return costs;
    }
    let state = inner.shared.state.read();
    let tenant = state.tenants.get(&batch.tenant);
    for (position, (metric, metadata)) in batch.metadata.iter().enumerate() {
        let stored = tenant.and_then(|tenant| tenant.metadata.get(&**metric));
        if !stored.is_some_and(|versions| versions.contains(metadata)) {
            costs.push((position, footprint::of_metadata(metric, metadata)));
        }
    }
    costs
}
