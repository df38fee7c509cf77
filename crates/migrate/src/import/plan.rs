//! Groups source blocks into jobs. A job is one block, or the blocks of several replicas that cover
//! the same days.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use varve_bucket::CutKey;
use varve_model::{DAY_MS, TenantId, TimeRange, window_end};
use xxhash_rust::xxh3::Xxh3;

use super::deleted::PastDeletions;
use super::gaps::CONTEXT_MS;
use super::relabel::{Relabeling, public_labels};
use super::undo::UndoMarker;
use super::{ImportOptions, SourceBlock};

/// The partition number of imported blocks. No ingester uses it.
const PARTITION: u32 = u32::MAX;
/// Number of bits in a cut number. It is small enough for every JSON parser to represent the number
/// exactly.
const CUT_BITS: u32 = 53;

/// Source blocks that are imported and committed together.
#[derive(Clone, Debug)]
pub struct Job {
    /// The tenant into which the blocks are imported.
    pub tenant: TenantId,
    /// The source blocks, in time order.
    pub blocks: Vec<SourceBlock>,
    pub(super) relabeling: Arc<Relabeling>,
    /// The number of the job's group. The jobs of a group have the same tenant, external labels and
    /// resolution, so they may contain the same series.
    pub(super) group: usize,
    /// The key under which the job is committed.
    pub(super) cut: CutKey,
    /// The cut numbers of all jobs of the group.
    pub(super) planned_cuts: Arc<HashSet<u64>>,
}

/// The state of a destination tenant that affects the plan.
pub(super) struct Destination {
    pub(super) relabeling: Arc<Relabeling>,
    pub(super) undone: Vec<UndoMarker>,
    /// The deletions whose samples the import restores.
    pub(super) restored: PastDeletions,
}

/// A source block that is not imported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SkippedBlock {
    /// The block's directory, relative to the source.
    pub path: String,
    /// The human-readable reason for skipping the block.
    pub reason: String,
}

/// The jobs of an import and the blocks that it skips.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// The jobs, ordered by tenant, external labels and time.
    pub jobs: Vec<Job>,
    /// The blocks that will not be imported.
    pub skipped: Vec<SkippedBlock>,
}

/// Returns the end of the day that contains `t`. Like windows, days exclude their start and include
/// their end.
pub(super) fn day_end(t: i64) -> i64 {
    let days = t.div_euclid(DAY_MS) + i64::from(t.rem_euclid(DAY_MS) > 0);
    days.saturating_mul(DAY_MS)
}

impl Plan {
    /// Plans the import of `candidates`. `destinations` must contain the tenant of each block.
    pub(super) fn new(
        candidates: Vec<Result<SourceBlock, SkippedBlock>>,
        options: &ImportOptions,
        destinations: &HashMap<TenantId, Destination>,
    ) -> Self {
        let mut plan = Self::default();
        let finest = finest(&candidates);
        let mut groups: BTreeMap<_, Vec<SourceBlock>> = BTreeMap::new();
        for block in candidates {
            match block.and_then(|block| usable(block, &finest, options)) {
                Err(skipped) => plan.skipped.push(skipped),
                Ok(block) => {
                    let labels =
                        destinations[&block.tenant].relabeling.external_labels(&block.meta);
                    let key = (block.tenant.clone(), labels, block.meta.resolution());
                    groups.entry(key).or_default().push(block);
                }
            }
        }
        for (group, ((tenant, ..), blocks)) in groups.into_iter().enumerate() {
            let destination = &destinations[&tenant];
            let batches = batches(blocks, &destination.relabeling);
            let cuts: Vec<CutKey> = batches.iter().map(|blocks| cut(blocks, destination)).collect();
            let planned_cuts: Arc<HashSet<u64>> =
                Arc::new(cuts.iter().map(|key| key.cut).collect());
            plan.jobs.extend(batches.into_iter().zip(cuts).map(|(blocks, cut)| Job {
                tenant: tenant.clone(),
                blocks,
                relabeling: Arc::clone(&destination.relabeling),
                group,
                cut,
                planned_cuts: Arc::clone(&planned_cuts),
            }));
        }
        plan
    }
}

/// Splits the blocks of a group into the blocks of each job, in time order.
fn batches(mut blocks: Vec<SourceBlock>, relabeling: &Relabeling) -> Vec<Vec<SourceBlock>> {
    blocks.sort_by_key(|block| (block.meta.min_time, block.path.clone()));
    let has_replicas = blocks.iter().any(|block| relabeling.is_replica(&block.meta));
    let (mut batches, mut days) = (Vec::<Vec<SourceBlock>>::new(), i64::MIN);
    for block in blocks {
        // A sample at midnight belongs to the day that ends then.
        let first = day_end(block.meta.min_time.saturating_add(1));
        let last = day_end(block.meta.max_time.saturating_sub(1));
        let shares_a_day = has_replicas && first <= days;
        days = days.max(last);
        match batches.last_mut() {
            Some(batch) if shares_a_day => batch.push(block),
            _ => batches.push(vec![block]),
        }
    }
    batches
}

/// Returns the key under which `blocks` are committed. The same blocks get a new key if they are
/// imported with other external labels, after an undo in their time range, or to restore deleted
/// samples.
fn cut(blocks: &[SourceBlock], destination: &Destination) -> CutKey {
    let mut ids: Vec<&str> = blocks.iter().map(|block| block.meta.ulid.as_str()).collect();
    ids.sort_unstable();
    let mut hash = Xxh3::new();
    ids.iter().for_each(|id| hash.update(id.as_bytes()));
    for block in blocks.iter().take(1) {
        let labels = destination.relabeling.external_labels(&block.meta);
        let labels = || labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        if !labels().eq(public_labels(&block.meta)) {
            let pairs: Vec<&str> = labels().flat_map(|(name, value)| [name, value]).collect();
            hash.update(format!("{{{}}}", pairs.join("\0")).as_bytes());
        }
    }
    let range = range(blocks);
    let undone = destination.undone.iter().filter(|marker| marker.range.overlaps(&range));
    undone.for_each(|marker| hash.update(marker.name.as_bytes()));
    if let Some(version) = destination.restored.newest_version(range) {
        hash.update(&version.to_le_bytes());
    }
    CutKey {
        partition: PARTITION,
        window_end: window_end(range.end),
        cut: hash.digest() >> (u64::BITS - CUT_BITS),
    }
}

/// Returns the time range that contains all samples of `blocks`.
fn range(blocks: &[SourceBlock]) -> TimeRange {
    let start = blocks.iter().map(|block| block.meta.min_time).min().unwrap_or_default();
    let end = blocks.iter().map(|block| block.meta.max_time).max().unwrap_or_default();
    TimeRange::new(start.saturating_sub(1), end.saturating_sub(1))
}

/// The finest resolution in which the data of each original (level 1) block is available, keyed by
/// tenant and block ID. Raw and downsampled blocks with the same data list the same original blocks
/// as their sources.
type FinestResolutions = HashMap<(TenantId, String), i64>;

fn finest(candidates: &[Result<SourceBlock, SkippedBlock>]) -> FinestResolutions {
    let mut finest = HashMap::new();
    for block in candidates.iter().flatten() {
        for source in block.meta.compaction.sources.iter().flatten() {
            let source = (block.tenant.clone(), source.clone());
            let ms = finest.entry(source).or_insert(i64::MAX);
            *ms = block.meta.resolution().min(*ms);
        }
    }
    finest
}

fn usable(
    block: SourceBlock,
    finest: &FinestResolutions,
    options: &ImportOptions,
) -> Result<SourceBlock, SkippedBlock> {
    let resolution = block.meta.resolution();
    let mut sources = block.meta.compaction.sources.iter().flatten();
    let is_finer = |source: &String| {
        finest.get(&(block.tenant.clone(), source.clone())).is_some_and(|ms| *ms < resolution)
    };
    let reason = if resolution == 0 {
        return Ok(block);
    } else if sources.any(is_finer) {
        "downsampled, and a block with a finer resolution contains the same samples".to_owned()
    } else if options.downsampled_label.is_some() {
        return Ok(block);
    } else {
        let minutes = resolution / 60_000;
        format!("downsampled to {minutes} minutes (set --downsampled-label to import such blocks)")
    };
    Err(SkippedBlock { path: block.path, reason })
}

impl Job {
    /// Returns the time range that contains all samples of the job.
    pub(super) fn range(&self) -> TimeRange {
        range(&self.blocks)
    }

    /// Returns whether the samples of one job can affect the gaps that the other job fills.
    pub(super) fn is_near(&self, other: &Self) -> bool {
        self.group == other.group && {
            let TimeRange { start, end } = self.range();
            let context =
                TimeRange::new(start.saturating_sub(CONTEXT_MS), end.saturating_add(CONTEXT_MS));
            context.overlaps(&other.range())
        }
    }

    /// Returns a name for progress output: the path of the first block and the number of further
    /// blocks.
    pub fn name(&self) -> String {
        let first = self.blocks.first().map_or("", |block| &block.path);
        match self.blocks.len() {
            0 | 1 => first.to_owned(),
            n => format!("{first} and {} more", n - 1),
        }
    }
}
