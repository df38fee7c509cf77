//! Compaction: several blocks of a tenant become one, or a few that divide its
//! series among them by hash.
//!
//! All sources are read from front to back at once, in block order. Where a
//! series has samples of a window in one source only, which is nearly always,
//! its rows are copied as they are coded; else they are merged sample by sample
//! ([`crate::merge`]). So a block can be compacted any number of times, in any
//! company and order: what it says stays the same.
//!
//! Raw samples are read and decoded once, whatever resolutions are made of them.

mod error;
mod outputs;
mod series;
mod sources;

use std::path::Path;

use ulid::Ulid;
use varve_model::rollup::Resolution;
use varve_model::{SeriesFilter, TenantId, TimeRange};

pub use self::error::CompactError;
use self::outputs::Outputs;
use self::series::SeriesMerger;
use self::sources::Sources;
use crate::{BlockReader, FinishedBlock, Layout};

/// The most blocks that are compacted at once.
pub const MAX_SOURCES: usize = 64;
/// The most blocks that come of it.
const MAX_OUTPUTS: u64 = 64;
/// Blocks that are written while the sources are read once; for more they are
/// read again, so that memory does not grow with them.
const OUTPUTS_AT_ONCE: usize = 4;

/// What the blocks of a compaction are to be. The rest follows from the sources.
#[derive(Clone, Debug)]
pub struct CompactSpec {
    /// Whose data it is.
    pub tenant: TenantId,
    /// What is made, each resolution once.
    pub targets: Vec<CompactTarget>,
    /// The catalog version whose deletions are applied to the sources.
    pub clean: u64,
    /// When the sources have more bytes together, the series are divided among
    /// 2, 4, 8 … blocks by their hashes, so that each block has fewer.
    pub max_bytes: u64,
    /// The present, in milliseconds since the epoch.
    pub created_ms: i64,
    /// Sizes of pages and row groups.
    pub layout: Layout,
    /// Which series stay.
    pub filter: SeriesFilter,
}

/// What a compaction makes of one resolution.
#[derive(Clone, Debug, Default)]
pub struct CompactTarget {
    /// The resolution: that of the sources, or one to which raw ones are rolled up.
    pub resolution: Resolution,
    /// For rollups: a catalog version of which the sources know all raw samples of
    /// their range. For raw blocks the same as [`CompactSpec::clean`].
    pub seen: u64,
    /// Of rollups: times that get blocks of their own, in order, between which no
    /// window is cut. What lies in none of them is left out. Without any, each block
    /// has all times.
    pub periods: Vec<TimeRange>,
    /// Blocks that are no sources, and whose place the new ones take all the same.
    pub replaces: Vec<Ulid>,
}

/// Makes blocks that hold what `sources` hold together: samples, exemplars and
/// metadata; or rollups of that, without exemplars, for which the sources must
/// have whole windows. Beside rollups raw samples give the windows that these lack.
/// Series that do not stay are left out. At equal times the greatest sample stays, see
/// [`crate::merge::merge_chunks`]. Each block is written to a folder of its own in `dir`,
/// named by its id, of which `new_id` makes one a block.
/// None of the files is fsynced; the blocks lie in order of targets, then of time, then
/// of their hashes. None comes of sources without series.
///
/// Files are written between reads: this belongs on a thread that may wait
/// (`spawn_blocking` and `Handle::block_on`).
///
/// Memory does not grow with the size of the sources. It holds 64 MiB of their
/// coded samples, unless a few series have more; of each source the footers
/// and the labels of a row group (262,144 series at most); and what
/// [`crate::BlockWriter`] holds of at most four blocks below `max_bytes`.
///
/// # Errors
/// [`CompactError::Source`] names the block that cannot be read, so that the
/// others can be compacted without it. After any error files stay in `dir`,
/// which is the caller's to remove.
pub async fn compact(
    sources: &[BlockReader],
    spec: &CompactSpec,
    dir: &Path,
    mut new_id: impl FnMut() -> Ulid,
) -> Result<Vec<FinishedBlock>, CompactError> {
    if sources.len() > MAX_SOURCES {
        return Err(CompactError::TooMany { found: sources.len(), limit: MAX_SOURCES });
    }
    for resolution in spec.targets.iter().map(|target| target.resolution) {
        let fits = |found| [0, resolution.ms()].contains(&found);
        if let Some(source) = sources.iter().find(|s| !fits(s.entry().resolution)) {
            return Err(CompactError::Resolution { block: source.entry().id, resolution });
        }
    }
    let mut blocks = Vec::new();
    for shares in outputs::divide(sources, spec).chunks(OUTPUTS_AT_ONCE) {
        let is_made = |target| shares.iter().any(|share| share.target == target);
        let mut merger = SeriesMerger::new(&spec.targets, is_made);
        let mut outputs = Outputs::create(sources, spec, dir, shares, &mut new_id)?;
        let mut all = Sources::open(sources, outputs.hashes());
        while let Some(series) = all.next().await? {
            if !spec.filter.keeps(&series.labels) {
                continue;
            }
            outputs.push(&merger.merge(series)?)?;
        }
        for source in sources {
            let id = source.entry().id;
            let metadata = source.metadata().await.map_err(|e| CompactError::source(id, e))?;
            outputs.add_metadata(&metadata);
        }
        blocks.extend(outputs.finish()?);
    }
    Ok(blocks)
}
