//! Compaction, which merges several blocks of a tenant into one block, or into a few blocks sharded
//! by series hash.
//!
//! The source blocks are read concurrently, each from its first series to its last. Usually only
//! one source has samples for a given series and two-hour window, and its rows are copied without
//! re-encoding. Otherwise, the `merge` module combines the rows sample by sample. Blocks can
//! therefore be compacted any number of times, in any grouping and order, without changing query
//! results.
//!
//! The floats of a day are re-encoded when they enter or leave a week block, which stores them in
//! one row.
//!
//! Raw samples are read and decoded once, even if several resolutions are built from them.

mod error;
mod label_memory;
mod metadata;
mod outputs;
mod series;
mod sources;

use std::ops::RangeInclusive;
use std::path::Path;

use ulid::Ulid;
use varve_model::rollup::Resolution;
use varve_model::{SeriesFilter, TenantId, TimeRange};

pub use self::error::CompactError;
pub use self::label_memory::LabelLimits;
use self::metadata::copy_metadata;
use self::outputs::Outputs;
use self::series::SeriesMerger;
use self::sources::Sources;
use crate::{BlockReader, FinishedBlock, Layout};

/// The maximum number of source blocks in one compaction.
pub const MAX_SOURCES: usize = 64;
/// The maximum number of blocks written in one pass over the sources. To bound memory usage, a
/// compaction with more output blocks makes several passes.
pub const MAX_OUTPUTS_PER_PASS: usize = 16;

/// The parameters of a compaction. All other properties of the output blocks are derived from the
/// sources.
#[derive(Clone, Debug)]
pub struct CompactSpec {
    /// The tenant that owns the blocks.
    pub tenant: TenantId,
    /// The outputs to build. Each resolution may appear at most once.
    pub targets: Vec<CompactTarget>,
    /// The catalog version up to which deletion requests are applied to the source blocks.
    pub clean_version: u64,
    /// The time range of the output blocks. It must contain the time ranges of all sources.
    pub range: TimeRange,
    /// The hash ranges of the output blocks, sorted and disjoint. Series outside them are dropped.
    pub hashes: Vec<RangeInclusive<u64>>,
    /// The current time in milliseconds since the epoch.
    pub created_ms: i64,
    /// The page and row group sizes of the output blocks.
    pub layout: Layout,
    /// The filter that selects the series to keep.
    pub filter: SeriesFilter,
    /// The memory for the encoded samples and shared vectors of all sources, in bytes. A lower value
    /// causes smaller and repeated reads.
    pub buffer_bytes: u64,
    /// The limits on the memory for labels.
    pub label_limits: LabelLimits,
    /// The number of *compared* blocks at the end of the sources. They stay stored, so the output
    /// gets none of their data, and omits the periods that their samples have filled in each series.
    /// The other sources must then be within one day.
    pub compared: usize,
}

/// The output of a compaction for one resolution.
#[derive(Clone, Debug, Default)]
pub struct CompactTarget {
    /// The resolution of the output blocks. Each source must either have this resolution or be raw,
    /// in which case it is rolled up.
    pub resolution: Resolution,
    /// The catalog version that the output blocks are built from.
    ///
    /// For a rollup, the source blocks must contain every raw sample that this catalog version has
    /// in their time range. For raw blocks, the value equals `CompactSpec::clean_version`.
    pub source_version: u64,
    /// The sorted time ranges (*periods*) into which the output is split. Each period is written to
    /// separate blocks.
    ///
    /// Period boundaries must not split a rollup window, or a day of raw samples. Data outside all
    /// periods is dropped. If the list is empty, each block covers the full time range.
    pub periods: Vec<TimeRange>,
    /// Additional blocks that the output replaces although they are not read as sources.
    pub replaces: Vec<Ulid>,
}

/// Merges the samples, exemplars and metadata of `sources` into new blocks for each target in
/// `spec`.
///
/// Series that `spec.filter` rejects are dropped. If samples have the same timestamp, the greatest
/// one is kept; see `merge::merge_chunks`.
///
/// Rollup blocks have no exemplars, and their sources must cover whole rollup windows. If some
/// sources are already rollups, raw samples are used only for the windows that those rollups do not
/// have. If a source lacks the second moments, the output lacks them too.
///
/// Each block gets an ID from `new_id` and is written to a subdirectory of `dir` with that name. No
/// file is fsynced. The returned blocks are ordered by target, time and hash range. Blocks without
/// series are omitted.
///
/// This function does blocking file I/O between reads, so run it with `spawn_blocking` and
/// `Handle::block_on`.
///
/// Memory usage does not grow with the size of the sources. It consists of:
///
/// * Up to `spec.buffer_bytes` of encoded samples and shared vectors, unless a few series are larger
///   than that.
/// * The footers of each source, and the pages that its last batch was read from.
/// * The write buffers of at most [`MAX_OUTPUTS_PER_PASS`] blocks.
/// * The labels of the sources and outputs, up to `spec.label_limits`. Before the labels are read,
///   this memory holds a batch of metric metadata, in addition to one row group of a source.
///
/// # Errors
///
/// `CompactError::Source` identifies an unreadable block, so that the caller can retry without it.
/// After `CompactError::LabelMemory`, the caller can retry with narrower hash ranges.
/// After any error, the caller must remove the files left in `dir`.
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
        let is_compatible = |found| [0, resolution.ms()].contains(&found);
        if let Some(source) = sources.iter().find(|s| !is_compatible(s.entry().resolution)) {
            return Err(CompactError::Resolution { block: source.entry().id, resolution });
        }
    }
    let (mut blocks, merged) = (Vec::new(), &sources[..sources.len() - spec.compared]);
    for shards in outputs::plan_shards(spec).chunks(MAX_OUTPUTS_PER_PASS) {
        let is_active = |target| shards.iter().any(|shard| shard.target == target);
        let mut merger = SeriesMerger::new(spec, is_active);
        let mut outputs = Outputs::create(merged, spec, dir, shards, &mut new_id)?;
        copy_metadata(merged, &mut outputs, &spec.label_limits).await?;
        let (mut all, memory) = Sources::open(sources, outputs.hashes(), spec).await?;
        while let Some(series) = all.next().await? {
            if !spec.filter.keeps(&series.labels) {
                continue;
            }
            outputs.push(&merger.merge(series)?)?;
            memory.update(outputs.memory())?;
        }
        blocks.extend(outputs.finish()?);
    }
    Ok(blocks)
}
