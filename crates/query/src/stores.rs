//! Asking the store-gateways: every block once.
//!
//! Any gateway can read any block. Rendezvous hashing only decides whose
//! cache is likely to have it; when that gateway does not answer, the next in
//! order is asked ([`liveness`](crate::liveness)).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future;
use varve_block::BlockEntry;
use varve_bucket::Snapshot;
use varve_cluster::{Address, rendezvous};
use varve_model::rollup::{Resolution, Resolutions};
use varve_model::{Deletion, Error, ErrorKind, Matcher, TimeRange, TimeRanges};
use varve_promql::source::Rollups;
use varve_wire::{convert, v1};

use crate::fan_out::{Ask, Gathered, Part};
use crate::resolution_plan::ResolutionPlan;
use crate::{Session, error};

/// The blocks that may have an answer.
pub(crate) struct BlockPlan {
    /// What is asked for of them.
    range: TimeRange,
    blocks: Vec<BlockEntry>,
    /// When each is asked, in their order, which may be never; empty when all are
    /// for the whole range.
    times: Vec<TimeRanges>,
    /// When raw blocks answer, and when rollups do.
    pub(crate) resolutions: ResolutionPlan,
    /// What is deleted of some of them, and may concern the series that are asked for.
    deletions: Vec<Deletion>,
}

impl BlockPlan {
    fn new(
        mut blocks: Vec<BlockEntry>,
        deletions: Vec<Deletion>,
        raw_horizon: i64,
        (range, matchers): (TimeRange, &[Matcher]),
        allowed: &Rollups,
    ) -> Self {
        let resolutions = ResolutionPlan::new(&blocks, &deletions, raw_horizon, range, allowed);
        // They would be most of what is sent of a block of weeks, and tell a reader nothing.
        blocks.iter_mut().for_each(|block| block.sources.clear());
        let mut times = Vec::new();
        if resolutions.is_raw() {
            blocks.retain(|b| b.resolution == 0 && b.may_match(matchers, &range));
        } else {
            blocks.retain(|b| b.matches_names(matchers));
            times.extend(blocks.iter().map(|b| resolutions.times(b, range)));
        }
        Self { range, blocks, times, resolutions, deletions }
    }

    /// The raw blocks for which rollups stand at some of these times, to be read
    /// then.
    pub(crate) fn replaced(&self, at: &TimeRanges) -> Self {
        let wanted = |b: &&BlockEntry| self.resolutions.stands_for(b) && at.overlaps(b.span());
        let blocks: Vec<BlockEntry> = self.blocks.iter().filter(wanted).cloned().collect();
        let times = vec![at.clone(); blocks.len()];
        let (resolutions, deletions) = (ResolutionPlan::default(), self.deletions.clone());
        Self { range: self.range, blocks, times, resolutions, deletions }
    }

    /// The places of the blocks that are asked.
    fn asked(&self) -> impl Iterator<Item = usize> {
        (0..self.blocks.len()).filter(|at| self.times.get(*at).is_none_or(|t| !t.is_empty()))
    }

    /// The resolutions of the blocks that are asked.
    pub(crate) fn resolutions(&self) -> Resolutions {
        let all = self.asked().filter_map(|at| Resolution::from_ms(self.blocks[at].resolution));
        all.fold(Resolutions::default(), |all, resolution| all.and(resolution.into()))
    }
}

impl Session {
    pub(crate) async fn ask_blocks<T>(
        self: &Arc<Self>,
        snapshot: &Snapshot,
        range: TimeRange,
        matchers: &[Matcher],
        allowed: &Rollups,
        ask: &Ask<T>,
    ) -> Result<Gathered<Part<T>>, Error> {
        let planned = self.plan_blocks(snapshot, range, matchers, allowed).await?;
        self.ask_planned(planned, ask).await
    }

    /// The blocks that may have an answer.
    pub(crate) async fn plan_blocks(
        &self,
        snapshot: &Snapshot,
        range: TimeRange,
        matchers: &[Matcher],
        allowed: &Rollups,
    ) -> Result<BlockPlan, Error> {
        let mut blocks = snapshot.blocks(range).await.map_err(error::catalog)?;
        let set_aside = blocks.extract_if(.., |b| b.set_aside.is_some());
        let mut set_aside: Vec<BlockEntry> = set_aside.collect();
        let deletions = snapshot.deletions().iter().map(|listed| &listed.deletion);
        let deletions = deletions.filter(|d| d.may_concern(matchers)).cloned().collect();
        let horizon = snapshot.raw_horizon();
        let plan = BlockPlan::new(blocks, deletions, horizon, (range, matchers), allowed);
        // Raw samples answer for rollups that cannot be read, and the other way round.
        set_aside.retain(|b| {
            let is_missing = match b.resolution {
                0 => !plan.resolutions.times(b, range).is_empty(),
                _ => b.min_time <= horizon,
            };
            is_missing && b.may_match(matchers, &range)
        });
        self.note_set_aside(&set_aside);
        self.cover(|c| {
            c.blocks = c.blocks.max(plan.asked().count() as u64);
            c.resolutions = c.resolutions.and(plan.resolutions());
        });
        Ok(plan)
    }

    /// Notes which of the blocks are set aside.
    pub(crate) fn note_set_aside(&self, blocks: &[BlockEntry]) {
        for (block, reason) in blocks.iter().filter_map(|b| Some((b, b.set_aside.as_ref()?))) {
            self.cover(|c| c.leave_out(block, reason));
        }
    }

    /// Asks for what these blocks have.
    pub(crate) async fn ask_planned<T>(
        self: &Arc<Self>,
        plan: BlockPlan,
        ask: &Ask<T>,
    ) -> Result<Gathered<Part<T>>, Error> {
        let gateways = self.topology.store_gateways();
        let names: Vec<String> = gateways.iter().map(Address::to_string).collect();
        let avoided = self.reader.avoided.lock().clone();

        let mut left: Vec<usize> = plan.asked().collect();
        let mut parts = Vec::new();
        let mut failed = None;
        for preference in 0..gateways.len() {
            if left.is_empty() {
                break;
            }
            let mut groups: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
            for block in left.drain(..) {
                let id = plan.blocks[block].id.to_bytes();
                let mut order = rendezvous(&id, &names);
                order.sort_by_key(|name| avoided.contains(*name));
                let choice = order[preference];
                let at = names.iter().position(|n| n == choice).unwrap_or(0);
                groups.entry(at).or_default().push(block);
            }
            let (plan, has_others) = (&plan, preference + 1 < gateways.len());
            let calls = groups.into_iter().map(|(at, blocks)| async move {
                let gateway = ("store_gateway", &gateways[at]);
                let answer = match self.scope_of(plan, &blocks) {
                    Ok(scope) => self.ask_watched(gateway, scope, ask, has_others).await,
                    Err(e) => Err(e),
                };
                (at, blocks, answer)
            });
            for (at, blocks, answer) in future::join_all(calls).await {
                match answer {
                    Ok(part) => parts.push(part),
                    Err(e) if e.kind.is_retryable() => {
                        self.reader.avoid(&gateways[at]);
                        left.extend(blocks);
                        failed = Some(e);
                    }
                    Err(e) => return Err(e),
                }
            }
        }
        match failed.filter(|_| !left.is_empty()) {
            Some(e) => Err(e),
            None => Ok(Gathered { parts, heads: 0, blocks: plan }),
        }
    }

    /// The scope that names some blocks of a plan.
    fn scope_of(&self, plan: &BlockPlan, some: &[usize]) -> Result<v1::Scope, Error> {
        let entry = |at: &usize| {
            serde_json::to_vec(&plan.blocks[*at])
                .map(Bytes::from)
                .map_err(|e| Error::new(ErrorKind::Internal, format!("name block: {e}")))
        };
        let blocks = some.iter().map(entry).collect::<Result<_, _>>()?;
        let times = some.iter().filter_map(|at| plan.times.get(*at)).map(convert::times).collect();
        let needs = (!plan.resolutions.is_raw()).then(|| convert::needs(plan.resolutions.needs));
        let applies = |d: &&Deletion| some.iter().any(|at| plan.blocks[*at].may_lose(d));
        let deletions = plan.deletions.iter().filter(applies).map(convert::deletion).collect();
        Ok(v1::Scope { blocks, times, needs, deletions, ..self.scope(plan.range) })
    }
}
