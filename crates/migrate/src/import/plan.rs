//! Groups source blocks into jobs. A job is one block, or the blocks of several replicas that cover
//! the same days.

use std::collections::{BTreeMap, HashMap};

use varve_bucket::CutKey;
use varve_model::{TenantId, WINDOW_MS, window_end};
use xxhash_rust::xxh3::Xxh3;

use super::{ImportOptions, SourceBlock};

/// The maximum time range of an imported block.
const DAY_MS: i64 = 12 * WINDOW_MS;
/// The partition number of imported blocks. No ingester uses it.
pub(super) const PARTITION: u32 = u32::MAX;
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
    pub(super) fn new(
        candidates: Vec<Result<SourceBlock, SkippedBlock>>,
        options: &ImportOptions,
    ) -> Self {
        let mut plan = Self::default();
        let finest = finest(&candidates);
        // Group the blocks that may contain the same series.
        let mut groups: BTreeMap<_, Vec<SourceBlock>> = BTreeMap::new();
        for block in candidates {
            match block.and_then(|block| usable(block, &finest, options)) {
                Err(skipped) => plan.skipped.push(skipped),
                Ok(block) => {
                    let labels = block.meta.external_labels();
                    let labels = labels.filter(|(name, _)| is_kept(name, options));
                    let labels: Vec<_> =
                        labels.map(|(n, v)| (n.to_owned(), v.to_owned())).collect();
                    let key = (block.tenant.clone(), labels, block.meta.resolution());
                    groups.entry(key).or_default().push(block);
                }
            }
        }
        for mut blocks in groups.into_values() {
            blocks.sort_by_key(|block| (block.meta.min_time, block.path.clone()));
            plan.add(blocks, options);
        }
        plan
    }

    /// Creates jobs from `blocks`, which are in time order.
    fn add(&mut self, blocks: Vec<SourceBlock>, options: &ImportOptions) {
        let mut days = i64::MIN;
        for block in blocks {
            // A sample at midnight belongs to the day that ends then.
            let first = day_end(block.meta.min_time.saturating_add(1));
            let last = day_end(block.meta.max_time.saturating_sub(1));
            let shares_a_day = options.replica_label.is_some() && first <= days;
            days = days.max(last);
            match self.jobs.last_mut() {
                Some(job) if shares_a_day => job.blocks.push(block),
                _ => self.jobs.push(Job { tenant: block.tenant.clone(), blocks: vec![block] }),
            }
        }
    }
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

/// Returns whether an external label is added to the series. The replica label and internal labels,
/// which start with `__`, are not.
pub(super) fn is_kept(name: &str, options: &ImportOptions) -> bool {
    !name.starts_with("__") && Some(name) != options.replica_label.as_deref()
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
    /// Returns the key under which the job is committed. It depends only on the source blocks.
    pub(super) fn cut(&self) -> CutKey {
        let mut ids: Vec<&str> = self.blocks.iter().map(|b| b.meta.ulid.as_str()).collect();
        ids.sort_unstable();
        let mut hash = Xxh3::new();
        ids.iter().for_each(|id| hash.update(id.as_bytes()));
        let last = self.blocks.iter().map(|b| b.meta.max_time.saturating_sub(1)).max();
        CutKey {
            partition: PARTITION,
            window_end: window_end(last.unwrap_or(0)),
            cut: hash.digest() >> (u64::BITS - CUT_BITS),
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
