//! Queries the store-gateways, reading each block once.
//!
//! Any gateway can read any block. Rendezvous hashing only picks the gateway that is most likely to
//! have the block cached. A shard prefers the gateway in its own process. If a gateway fails, the
//! next one in order is tried ([`liveness`](crate::liveness)).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future;
use futures::future::BoxFuture;
use varve_block::{BlockEntry, FilterMatch, FilterQuery, SourceId};
use varve_bucket::Snapshot;
use varve_cluster::{Address, rendezvous};
use varve_model::rollup::{Resolution, Resolutions, ha};
use varve_model::{
    DAY_MS, Deletion, Error, ErrorKind, HashRange, Matcher, TenantId, TimeRange, TimeRanges,
};
use varve_promql::source::Rollups;
use varve_wire::{convert, v1};

use crate::block_request::{BlockRequest, Purpose};
use crate::fan_out::{FanOutResult, SourceCall, SourceResponse};
use crate::peer::Target;
use crate::resolution_plan::ResolutionPlan;
use crate::unreadable_blocks::FailedCall;
use crate::{Session, Tolerance, error};

/// Returns the rendezvous key for the series of one day whose hash range starts at `first_hash`.
/// Blocks and shards use the same key, so that a shard tends to run where its blocks are cached.
pub(crate) fn placement_key(tenant: &TenantId, first_hash: u64, time_ms: i64) -> Vec<u8> {
    let day = time_ms.saturating_sub(1).div_euclid(DAY_MS);
    [tenant.as_str().as_bytes(), &first_hash.to_be_bytes(), &day.to_be_bytes()].concat()
}

/// The blocks that may hold data for a request, and how to read them.
pub(crate) struct BlockPlan {
    /// The catalog version that lists the blocks.
    pub(crate) catalog_version: u64,
    /// The requested time range.
    range: TimeRange,
    blocks: Vec<BlockEntry>,
    /// The time ranges to read from each block, in the order of `blocks`. A block with no ranges is
    /// skipped. If the list itself is empty, the whole `range` is read from every block.
    times: Vec<TimeRanges>,
    /// Whether each block cannot add to the response, in the order of `blocks`. If the list is
    /// empty, every block can.
    skipped: Vec<bool>,
    /// The resolution chosen for each time range.
    pub(crate) resolutions: ResolutionPlan,
    /// The active deletions that may affect the requested series.
    deletions: Vec<Deletion>,
    /// The quarantined blocks that may hold the requested series, and that the plan does not need.
    quarantined: Vec<BlockEntry>,
}

impl BlockPlan {
    fn new(
        mut blocks: Vec<BlockEntry>,
        deletions: Vec<Deletion>,
        snapshot: &Snapshot,
        (range, matchers, hash_range): (TimeRange, &[Matcher], HashRange),
        allowed: &Rollups,
    ) -> Self {
        let raw_horizon = snapshot.raw_horizon();
        // Choose the resolutions from the blocks of all hash ranges, so that all shards agree.
        let resolutions = ResolutionPlan::new(&blocks, &deletions, raw_horizon, range, allowed);
        blocks.retain(|block| block.matches_hashes(hash_range.first(), hash_range.last()));
        let mut times = Vec::new();
        if resolutions.is_raw() {
            blocks.retain(|b| b.resolution == 0 && b.may_match(matchers, &range));
        } else {
            blocks.retain(|b| b.matches_names(matchers));
            times.extend(blocks.iter().map(|b| resolutions.times(b, range)));
        }
        Self {
            catalog_version: snapshot.version(),
            range,
            blocks,
            times,
            skipped: Vec::new(),
            resolutions,
            deletions,
            quarantined: Vec::new(),
        }
    }

    /// Returns a plan without blocks.
    pub(crate) fn empty(range: TimeRange) -> Self {
        let (blocks, times, skipped, resolutions, deletions, quarantined) = Default::default();
        Self {
            catalog_version: 0,
            range,
            blocks,
            times,
            skipped,
            resolutions,
            deletions,
            quarantined,
        }
    }

    /// Returns the block at index `at`.
    pub(crate) fn block(&self, at: usize) -> &BlockEntry {
        &self.blocks[at]
    }

    /// Marks the blocks that a request does not need, and prepares the entries for store-gateways.
    pub(crate) fn for_request(mut self, purpose: Purpose<'_>, matchers: &[Matcher]) -> Self {
        let mut request = BlockRequest::new(purpose, matchers);
        for (at, block) in self.blocks.iter_mut().enumerate() {
            let is_planned = self.times.get(at).is_none_or(|times| !times.is_empty());
            self.skipped.push(!request.prepare(block, is_planned));
        }
        self
    }

    /// Skips the raw blocks of a plan that [`Self::for_request`] has returned.
    pub(crate) fn without_raw_blocks(mut self) -> Self {
        for (skipped, block) in self.skipped.iter_mut().zip(&self.blocks) {
            *skipped |= block.resolution == 0;
        }
        self
    }

    /// Returns whether the block at index `at` can add to the response.
    fn is_needed(&self, at: usize) -> bool {
        self.skipped.get(at) != Some(&true)
    }

    /// Returns a plan that reads the raw blocks that this plan skips in favor of rollups. The new
    /// plan is restricted to the time ranges in `at`.
    fn replaced(&self, at: &TimeRanges) -> Self {
        let wanted = |b: &&BlockEntry| self.resolutions.is_replaced(b) && at.overlaps(b.span());
        let needed = (0..self.blocks.len()).filter(|i| self.is_needed(*i)).map(|i| &self.blocks[i]);
        let blocks: Vec<BlockEntry> = needed.filter(wanted).cloned().collect();
        let times = vec![at.clone(); blocks.len()];
        let (resolutions, deletions) = (ResolutionPlan::default(), self.deletions.clone());
        Self {
            catalog_version: self.catalog_version,
            range: self.range,
            blocks,
            times,
            skipped: Vec::new(),
            resolutions,
            deletions,
            quarantined: Vec::new(),
        }
    }

    /// Returns the indexes of the blocks to read, including the blocks that are not needed.
    fn selected(&self) -> impl Iterator<Item = usize> {
        (0..self.blocks.len()).filter(|at| self.times.get(*at).is_none_or(|t| !t.is_empty()))
    }

    /// Returns the timestamp of the newest sample in the blocks to read.
    pub(crate) fn max_time(&self) -> Option<i64> {
        self.selected().map(|at| self.blocks[at].max_time).max()
    }

    /// Returns the first hash and the day number of each part of the blocks to read. Each requested
    /// day of a raw block is a part, and so is a whole rollup block.
    pub(crate) fn parts(&self) -> impl Iterator<Item = (u64, i64)> {
        let day = |time: i64| time.saturating_sub(1).div_euclid(DAY_MS);
        self.selected().map(|at| &self.blocks[at]).flat_map(move |block| {
            let last = day(block.max_time.min(self.range.end));
            let first = day(block.min_time.max(self.range.start.saturating_add(1)));
            let first = if block.resolution == 0 { first.min(last) } else { last };
            (first..=last).map(|day| (block.min_hash, day))
        })
    }

    /// Returns the resolutions of the blocks to read.
    pub(crate) fn resolutions(&self) -> Resolutions {
        let all = self.selected().filter_map(|at| Resolution::from_ms(self.blocks[at].resolution));
        all.fold(Resolutions::default(), |all, resolution| all.union(resolution.into()))
    }
}

impl Session {
    pub(crate) async fn query_blocks<T>(
        self: &Arc<Self>,
        snapshot: &Snapshot,
        range: TimeRange,
        (purpose, matchers): (Purpose<'_>, &[Matcher]),
        allowed: &Rollups,
        call: &SourceCall<T>,
    ) -> Result<FanOutResult<SourceResponse<T>>, Error> {
        let planned = self.plan_blocks(snapshot, range, (purpose, matchers), allowed).await?;
        self.query_planned(planned.for_request(purpose, matchers), call).await
    }

    /// Selects the blocks to read, and records them and any quarantined blocks in the coverage.
    pub(crate) fn plan_blocks<'a>(
        &'a self,
        snapshot: &'a Snapshot,
        range: TimeRange,
        (purpose, matchers): (Purpose<'a>, &'a [Matcher]),
        allowed: &'a Rollups,
    ) -> BoxFuture<'a, Result<BlockPlan, Error>> {
        Box::pin(async move {
            let mut blocks = snapshot.blocks(range).await.map_err(error::catalog)?;
            if blocks.iter().any(BlockEntry::is_imported_rollup) {
                // The data next to the range decides which imported windows are used at its ends.
                blocks = snapshot.blocks(ha::context(range)).await.map_err(error::catalog)?;
            }
            let quarantined = blocks.extract_if(.., |b| b.quarantine_reason.is_some());
            let mut quarantined: Vec<BlockEntry> = quarantined.collect();
            let deletions = snapshot.deletions().iter().map(|listed| &listed.deletion);
            let deletions = deletions.filter(|d| d.may_match(matchers)).cloned().collect();
            let horizon = snapshot.raw_horizon();
            let selected = (range, matchers, self.hash_range());
            let mut plan = BlockPlan::new(blocks, deletions, snapshot, selected, allowed);
            // Report only the quarantined blocks whose data is really missing. Raw samples can
            // substitute for a quarantined rollup, and rollups can substitute for a quarantined raw
            // block.
            quarantined.retain(|b| {
                b.may_match(matchers, &purpose.needed(range))
                    && FilterQuery::new(matchers).check(b.filter.as_ref()) != FilterMatch::No
            });
            let (missing, unneeded): (Vec<_>, _) =
                quarantined.into_iter().partition(|b| match b.resolution {
                    0 => !plan.resolutions.times(b, range).is_empty(),
                    _ => b.min_time <= horizon || b.is_imported_rollup(),
                });
            self.note_quarantined(&missing);
            plan.quarantined = unneeded;
            self.update_coverage(|c| {
                c.blocks = c.blocks.max(plan.selected().count() as u64);
                c.resolutions = c.resolutions.union(plan.resolutions());
            });
            Ok(plan)
        })
    }

    /// Reads the raw blocks that `plan` replaces with rollups, within `times`. Records the
    /// quarantined raw blocks of these times in the coverage.
    pub(crate) async fn query_replaced<T>(
        self: &Arc<Self>,
        plan: &BlockPlan,
        times: &TimeRanges,
        call: SourceCall<T>,
    ) -> Result<Vec<SourceResponse<T>>, Error> {
        let is_missing = |b: &&BlockEntry| b.resolution == 0 && times.overlaps(b.span());
        let missing: Vec<_> = plan.quarantined.iter().filter(is_missing).cloned().collect();
        self.note_quarantined(&missing);
        Ok(self.query_planned(plan.replaced(times), &call).await?.parts)
    }

    /// Records the quarantined blocks among `blocks` in the coverage, unless their loss is acknowledged.
    pub(crate) fn note_quarantined(&self, blocks: &[BlockEntry]) {
        for block in blocks.iter().filter(|block| block.is_unacknowledged_loss()) {
            let reason = block.quarantine_reason.as_deref().unwrap_or_default();
            self.update_coverage(|c| c.add_quarantined(&self.tenant, block, reason));
        }
    }

    /// Reads the blocks of a plan from the store-gateways.
    pub(crate) async fn query_planned<T>(
        self: &Arc<Self>,
        plan: BlockPlan,
        call: &SourceCall<T>,
    ) -> Result<FanOutResult<SourceResponse<T>>, Error> {
        let needed = plan.selected().filter(|at| plan.is_needed(*at)).collect();
        let (mut parts, failed) = self.read_blocks(&plan, needed, call).await?;
        if !failed.is_empty() {
            // Boxed, because this rare step would otherwise enlarge the future of every query.
            parts.extend(Box::pin(self.read_intact_blocks(&plan, failed, call)).await?);
        }
        Ok(FanOutResult { parts, heads: 0, blocks: plan })
    }

    /// Reads the blocks at the indexes `left`, and retries on other gateways if one is unavailable.
    /// Also returns the calls whose failure the session tolerates.
    pub(crate) async fn read_blocks<T>(
        &self,
        plan: &BlockPlan,
        mut left: Vec<usize>,
        call: &SourceCall<T>,
    ) -> Result<(Vec<SourceResponse<T>>, Vec<FailedCall>), Error> {
        let gateways = self.topology.store_gateways();
        let names: Vec<String> = gateways.iter().map(Address::to_string).collect();
        let deprioritized = self.reader.deprioritized.lock().clone();
        let own = gateways.iter().position(|gateway| self.reader.pool.is_own(gateway));
        let preferred = own.filter(|_| self.shard.is_some()).map(|at| &names[at]);

        let (mut parts, mut failed) = (Vec::new(), Vec::new());
        for preference in 0..gateways.len() {
            if left.is_empty() {
                break;
            }
            let mut groups: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
            for block in left.drain(..) {
                let mut order = rendezvous(&self.gateway_key(&plan.blocks[block]), &names);
                order.sort_by_key(|name| (deprioritized.contains(*name), Some(*name) != preferred));
                let choice = order[preference];
                let at = names.iter().position(|n| n == choice).unwrap_or(0);
                groups.entry(at).or_default().push(block);
            }
            let has_others = preference + 1 < gateways.len();
            let may_abandon = has_others || self.tolerance == Tolerance::Unavailability;
            let calls = groups.into_iter().map(|(at, blocks)| async move {
                let ids =
                    blocks.iter().map(|block| SourceId::of_block(plan.blocks[*block].id)).collect();
                let gateway = Target { address: &gateways[at], blocks: ids };
                let response = match self.scope_of(plan, &blocks) {
                    Ok(scope) => self.call_with_liveness(&gateway, scope, call, may_abandon).await,
                    Err(e) => Err(e),
                };
                (at, blocks, response)
            });
            for (at, blocks, response) in future::join_all(calls).await {
                let is_retryable = response.as_ref().is_err_and(|e| e.kind.is_retryable());
                if is_retryable {
                    self.reader.deprioritize(&gateways[at]);
                }
                match response {
                    Ok(part) => parts.push(part),
                    Err(_) if is_retryable && has_others => left.extend(blocks),
                    Err(error) if self.tolerates(&error) => {
                        failed.push(FailedCall { blocks, error });
                    }
                    Err(error) if Tolerance::Unavailability.covers(&error) => {
                        return Err(FailedCall { blocks, error }.into_error(plan));
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok((parts, failed))
    }

    /// Returns the rendezvous key that selects the store-gateway of a block.
    fn gateway_key(&self, block: &BlockEntry) -> Vec<u8> {
        match (block.min_hash, block.max_hash) {
            (0, u64::MAX) => block.id.to_bytes().to_vec(),
            (first, _) => placement_key(&self.tenant, first, block.range.end),
        }
    }

    /// Builds the request scope for the plan's blocks at the given indexes.
    fn scope_of(&self, plan: &BlockPlan, some: &[usize]) -> Result<v1::Scope, Error> {
        let entry = |at: &usize| {
            serde_json::to_vec(&plan.blocks[*at]).map(Bytes::from).map_err(|e| {
                Error::new(ErrorKind::Internal, format!("failed to encode block entry: {e}"))
            })
        };
        let blocks = some.iter().map(entry).collect::<Result<_, _>>()?;
        let times = some.iter().filter_map(|at| plan.times.get(*at)).map(convert::times).collect();
        let needs = (!plan.resolutions.is_raw()).then(|| convert::needs(plan.resolutions.needs));
        let applies = |d: &&Deletion| some.iter().any(|at| plan.blocks[*at].may_be_affected_by(d));
        let deletions = plan.deletions.iter().filter(applies).map(convert::deletion).collect();
        Ok(v1::Scope { blocks, times, needs, deletions, ..self.scope(plan.range) })
    }
}
