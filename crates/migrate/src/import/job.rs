//! Groups source blocks into jobs. A job is one block, or the blocks of several replicas that cover
//! the same times.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use ulid::Ulid;
use varve_bucket::CutKey;
use varve_bucket::catalog::UndoRecord;
use varve_model::rollup::Resolution;
use varve_model::{DAY_MS, Matcher, TenantId, TimeRange, TimeRanges, window_end};
use xxhash_rust::xxh3::Xxh3;

use super::deleted::PastDeletions;
use super::gaps::CONTEXT_MS;
use super::origins::{OriginRecord, Origins};
use super::periods::Part;
use super::relabel::{Relabeling, public_labels};

use super::{ImportOptions, Retention, SourceBlock};

/// Number of bits in a cut number. It is small enough for every JSON parser to represent the number
/// exactly.
const CUT_BITS: u32 = 53;

/// Source blocks that are imported and committed together.
#[derive(Clone, Debug)]
pub struct Job {
    /// The tenant into which the blocks are imported.
    pub tenant: TenantId,
    /// The tenant of the blocks in the source, if the source has tenants.
    pub(super) source_tenant: Option<String>,
    /// The source blocks, in time order.
    pub blocks: Vec<SourceBlock>,
    /// The resolution of the blocks.
    pub resolution: Resolution,
    /// The time range to import.
    pub range: TimeRange,
    pub(super) relabeling: Arc<Relabeling>,
    pub(super) retentions: Arc<[Retention]>,
    /// The number of the job's group. The jobs of a group have the same tenant, external labels and
    /// resolution, so they may contain the same series.
    pub(super) group: usize,
    /// A hash of the blocks, the selected series and their final labels.
    pub(super) source_hash: u64,
    /// The key under which the job is committed.
    pub(super) cut: CutKey,
    /// The cut numbers of all jobs of the group.
    pub(super) planned_cuts: Arc<HashSet<u64>>,
    /// The labels that a source server adds to its series, without those that the import drops.
    pub(super) server_labels: BTreeMap<String, String>,
    /// The records of earlier imports that have given the blocks other external labels.
    pub(super) relabeled: Vec<OriginRecord>,
    /// Whether the job only counts its samples.
    pub(super) is_dry_run: bool,
}

/// The state of a destination tenant that affects the plan.
pub(super) struct Destination {
    pub(super) tenant: TenantId,
    pub(super) source_tenant: Option<String>,
    pub(super) relabeling: Arc<Relabeling>,
    pub(super) retentions: Arc<[Retention]>,
    pub(super) undone: Vec<UndoRecord>,
    /// The deletions whose samples the import restores.
    pub(super) restored: PastDeletions,
    pub(super) origins: Origins,
    /// The ID of this import, if committed jobs must run again.
    pub(super) reimport: Option<Ulid>,
}

/// Returns the end of the day that contains `t`. Like windows, days exclude their start and include
/// their end.
pub(super) fn day_end(t: i64) -> i64 {
    let days = t.div_euclid(DAY_MS) + i64::from(t.rem_euclid(DAY_MS) > 0);
    days.saturating_mul(DAY_MS)
}

/// Returns the jobs for the parts of one group, in time order.
pub(super) fn jobs(
    group: usize,
    parts: Vec<Part>,
    destination: &Destination,
    options: &ImportOptions,
) -> Vec<Job> {
    let mut jobs = Vec::new();
    for batch in batches(parts, &destination.relabeling) {
        let (resolution, source) = (batch[0].resolution, source_hash(&batch, destination, options));
        let source_hash = source.digest() >> (u64::BITS - CUT_BITS);
        let mut times: TimeRanges =
            batch.iter().flat_map(|p| p.times.as_slice()).copied().collect();
        let whole = hull(batch.iter().map(|part| part.block.range()));
        if resolution == Resolution::Raw {
            times = hull(times.as_slice().iter().copied()).into();
        }
        let blocks: Vec<SourceBlock> = batch.into_iter().map(|part| part.block).collect();
        let labels = destination.relabeling.external_labels(&blocks[0].meta);
        jobs.extend(times.as_slice().iter().map(|&range| Job {
            tenant: destination.tenant.clone(),
            source_tenant: destination.source_tenant.clone(),
            blocks: blocks.clone(),
            resolution,
            range,
            relabeling: Arc::clone(&destination.relabeling),
            retentions: Arc::clone(&destination.retentions),
            is_dry_run: options.dry_run,
            group,
            source_hash,
            cut: cut(source.clone(), range, range != whole, destination),
            planned_cuts: Arc::default(),
            server_labels: BTreeMap::new(),
            relabeled: destination.origins.with_other_labels(&blocks, &labels),
        }));
    }
    jobs
}

/// Splits the parts of a group into the parts that must be read together, in time order.
fn batches(mut parts: Vec<Part>, relabeling: &Relabeling) -> Vec<Vec<Part>> {
    parts.sort_by_key(|part| (part.block.meta.min_time, part.block.path.clone()));
    let has_replicas = parts.iter().any(|part| relabeling.is_replica(&part.block.meta));
    let (mut batches, mut end) = (Vec::<Vec<Part>>::new(), i64::MIN);
    for part in parts {
        let (meta, is_raw) = (&part.block.meta, part.resolution == Resolution::Raw);
        // A sample at midnight belongs to the day that ends then.
        let unit = if is_raw { DAY_MS } else { part.resolution.ms() };
        let last = if is_raw { meta.max_time.saturating_sub(1) } else { meta.max_time };
        let units = TimeRange::new(meta.min_time, last).whole(unit);
        let is_shared = (has_replicas || !is_raw) && units.start < end;
        end = end.max(units.end);
        match batches.last_mut() {
            Some(batch) if is_shared => batch.push(part),
            _ => batches.push(vec![part]),
        }
    }
    batches
}

/// Hashes the blocks of a job, with their final external labels and the selected series.
fn source_hash(parts: &[Part], destination: &Destination, options: &ImportOptions) -> Xxh3 {
    let mut ids: Vec<&str> = parts.iter().map(|part| part.block.meta.ulid.as_str()).collect();
    ids.sort_unstable();
    let mut hash = Xxh3::new();
    ids.iter().for_each(|id| hash.update(id.as_bytes()));
    let meta = &parts[0].block.meta;
    let labels = destination.relabeling.external_labels(meta);
    let labels = || labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    if !labels().eq(public_labels(meta)) {
        let pairs: Vec<&str> = labels().flat_map(|(name, value)| [name, value]).collect();
        hash.update(format!("{{{}}}", pairs.join("\0")).as_bytes());
    }
    let text =
        |matchers: &Vec<Matcher>| matchers.iter().map(Matcher::stored_key).collect::<String>();
    hash.update(Vec::from_iter(options.selectors.iter().map(text)).join(" or ").as_bytes());
    hash
}

/// Returns the key under which a job is committed. The same source gets a new key for a part of its
/// time range, after an undo in that range, to restore deleted samples, or for a reimport.
fn cut(mut hash: Xxh3, range: TimeRange, is_partial: bool, destination: &Destination) -> CutKey {
    if is_partial {
        [range.start, range.end].iter().for_each(|time| hash.update(&time.to_le_bytes()));
    }
    let undone = destination.undone.iter().filter(|undo| undo.range.overlaps(&range));
    undone.for_each(|undo| hash.update(undo.name().as_bytes()));
    if let Some(version) = destination.restored.newest_version(range) {
        hash.update(&version.to_le_bytes());
    }
    destination.reimport.iter().for_each(|id| hash.update(&id.to_bytes()));
    CutKey {
        partition: CutKey::IMPORT_PARTITION,
        window_end: window_end(range.end),
        cut: hash.digest() >> (u64::BITS - CUT_BITS),
    }
}

/// Returns the smallest time range that contains all `ranges`.
fn hull(ranges: impl Iterator<Item = TimeRange>) -> TimeRange {
    let join = |a: TimeRange, b: TimeRange| TimeRange::new(a.start.min(b.start), a.end.max(b.end));
    ranges.reduce(join).unwrap_or(TimeRange::new(0, 0))
}

impl Job {
    /// Returns whether this job can start while `running` share `space` bytes of scratch space.
    /// Neighboring jobs never run together, so that the later job sees the other's samples.
    pub(super) fn can_join(&self, running: &[&Self], space: u64) -> bool {
        let blocks = running.iter().flat_map(|job| &job.blocks).chain(&self.blocks);
        // A job stores its sorted input and its output.
        let fits = blocks.map(SourceBlock::bytes).fold(0, u64::saturating_add) <= space / 2;
        running.iter().all(|other| fits && !other.is_near(self))
    }

    /// Returns whether two jobs have the same tenant and final external labels.
    pub(super) fn is_same_stream(&self, other: &Self) -> bool {
        self.tenant == other.tenant && self.external_labels() == other.external_labels()
    }

    /// Returns the external labels of the imported series.
    pub(super) fn external_labels(&self) -> BTreeMap<String, String> {
        self.relabeling.external_labels(&self.blocks[0].meta)
    }

    /// Returns the external labels of the imported series, including the labels of a source server.
    pub(super) fn all_labels(&self) -> BTreeMap<String, String> {
        self.external_labels().into_iter().chain(self.server_labels.clone()).collect()
    }

    /// Returns whether the samples of one job can affect the gaps that the other job fills.
    fn is_near(&self, other: &Self) -> bool {
        let TimeRange { start, end } = self.range;
        let context =
            TimeRange::new(start.saturating_sub(CONTEXT_MS), end.saturating_add(CONTEXT_MS));
        self.group == other.group
            && self.resolution == Resolution::Raw
            && context.overlaps(&other.range)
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn job(day: i64, bytes: u64) -> Job {
        let files = [json!({"rel_path": "chunks/000001", "size_bytes": bytes})];
        let thanos = serde_json::from_value(json!({"files": files})).expect("valid metadata");
        let meta = varve_tsdb::block::BlockMeta { thanos, ..Default::default() };
        Job {
            tenant: TenantId::anonymous(),
            source_tenant: None,
            blocks: vec![SourceBlock { path: String::new(), meta, is_marked: false }],
            resolution: Resolution::Raw,
            range: TimeRange::new(day * DAY_MS, (day + 1) * DAY_MS),
            relabeling: Arc::new(Relabeling::new(&ImportOptions::default(), Default::default())),
            retentions: Arc::default(),
            is_dry_run: false,
            group: 0,
            source_hash: 0,
            cut: CutKey { partition: CutKey::IMPORT_PARTITION, window_end: 0, cut: 0 },
            planned_cuts: Arc::default(),
            server_labels: BTreeMap::new(),
            relabeled: Vec::new(),
        }
    }

    #[test]
    fn jobs_run_together_only_if_the_scratch_space_holds_twice_their_blocks() {
        let (running, next) = (job(0, 300), job(2, 200));
        assert!(next.can_join(&[&running], 1_000));
        assert!(!next.can_join(&[&running], 999));
        assert!(next.can_join(&[], 0), "a single job always starts");
    }
}
