//! What is done together: one block, or those of several replicas that share
//! days.

use std::collections::{BTreeMap, HashMap};

use varve_bucket::CutKey;
use varve_model::{TenantId, WINDOW_MS, window_end};
use xxhash_rust::xxh3::Xxh3;

use super::{ImportOptions, SourceBlock};

/// The length of a day: what a block of Varve is cut at.
const DAY_MS: i64 = 12 * WINDOW_MS;
/// The partition that imported blocks name; none of an ingester has it.
pub(super) const PARTITION: u32 = u32::MAX;
/// Bits of a cut's number: what is exact in JSON everywhere.
const CUT_BITS: u32 = 53;

/// Blocks that are imported as one.
#[derive(Clone, Debug)]
pub struct Job {
    /// Whose they become.
    pub tenant: TenantId,
    /// The blocks, in order of time.
    pub blocks: Vec<SourceBlock>,
}

/// A block that is not imported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeftOut {
    /// Its folder within the source.
    pub path: String,
    /// Why.
    pub why: String,
}

/// What an import will do.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// What is imported, in order of tenant and time.
    pub jobs: Vec<Job>,
    /// What is not.
    pub left_out: Vec<LeftOut>,
}

/// The end of the day that holds `t`; like windows, days are left-open.
pub(super) fn day_end(t: i64) -> i64 {
    let days = t.div_euclid(DAY_MS) + i64::from(t.rem_euclid(DAY_MS) > 0);
    days.saturating_mul(DAY_MS)
}

impl Plan {
    pub(super) fn new(found: Vec<Result<SourceBlock, LeftOut>>, options: &ImportOptions) -> Self {
        let mut plan = Self::default();
        let finest = finest(&found);
        // Those that may have samples of the same series.
        let mut alike: BTreeMap<_, Vec<SourceBlock>> = BTreeMap::new();
        for block in found {
            match block.and_then(|block| usable(block, &finest, options)) {
                Err(left_out) => plan.left_out.push(left_out),
                Ok(block) => {
                    let labels = block.meta.external_labels();
                    let labels = labels.filter(|(name, _)| is_kept(name, options));
                    let labels: Vec<_> =
                        labels.map(|(n, v)| (n.to_owned(), v.to_owned())).collect();
                    let key = (block.tenant.clone(), labels, block.meta.resolution());
                    alike.entry(key).or_default().push(block);
                }
            }
        }
        for mut blocks in alike.into_values() {
            blocks.sort_by_key(|block| (block.meta.min_time, block.path.clone()));
            plan.add(blocks, options);
        }
        plan
    }

    /// Makes jobs of blocks that are in order of time.
    fn add(&mut self, blocks: Vec<SourceBlock>, options: &ImportOptions) {
        let mut days = i64::MIN;
        for block in blocks {
            // A sample at midnight is the last of its day.
            let first = day_end(block.meta.min_time.saturating_add(1));
            let last = day_end(block.meta.max_time.saturating_sub(1));
            let shares = options.replica_label.is_some() && first <= days;
            days = days.max(last);
            match self.jobs.last_mut() {
                Some(job) if shares => job.blocks.push(block),
                _ => self.jobs.push(Job { tenant: block.tenant.clone(), blocks: vec![block] }),
            }
        }
    }
}

/// The finest resolution that there is of the samples of each block that came
/// out of a head, by tenant and id: raw and downsampled blocks name the same.
type Finest = HashMap<(TenantId, String), i64>;

fn finest(found: &[Result<SourceBlock, LeftOut>]) -> Finest {
    let mut finest = HashMap::new();
    for block in found.iter().flatten() {
        for source in block.meta.compaction.sources.iter().flatten() {
            let source = (block.tenant.clone(), source.clone());
            let known = finest.entry(source).or_insert(i64::MAX);
            *known = block.meta.resolution().min(*known);
        }
    }
    finest
}

/// Whether series get an external label; what begins with `__` is for the
/// system that wrote it.
pub(super) fn is_kept(name: &str, options: &ImportOptions) -> bool {
    !name.starts_with("__") && Some(name) != options.replica_label.as_deref()
}

fn usable(
    block: SourceBlock,
    finest: &Finest,
    options: &ImportOptions,
) -> Result<SourceBlock, LeftOut> {
    let resolution = block.meta.resolution();
    let mut sources = block.meta.compaction.sources.iter().flatten();
    let is_finer = |source: &String| {
        let known = finest.get(&(block.tenant.clone(), source.clone()));
        known.is_some_and(|ms| *ms < resolution)
    };
    let why = if resolution == 0 {
        return Ok(block);
    } else if sources.any(is_finer) {
        "it was downsampled, and there is a finer block of the same samples".to_owned()
    } else if options.downsampled_label.is_some() {
        return Ok(block);
    } else {
        let minutes = resolution / 60_000;
        format!("it was downsampled to {minutes} minutes (--downsampled-label takes such blocks)")
    };
    Err(LeftOut { path: block.path, why })
}

impl Job {
    /// By which the catalog knows it: the same blocks have the same.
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

    /// Its name for people: the folder of its first block, and how many more
    /// there are.
    pub fn name(&self) -> String {
        let first = self.blocks.first().map_or("", |block| &block.path);
        match self.blocks.len() {
            0 | 1 => first.to_owned(),
            n => format!("{first} and {} more", n - 1),
        }
    }
}
