//! Chooses the finest resolution for each period of a stream.

use std::collections::HashMap;
use std::slice;

use ulid::Ulid;
use varve_model::rollup::Resolution;
use varve_model::{TimeRange, TimeRanges};

use super::streams::Stream;
use super::{ImportOptions, Plan, SourceBlock};

/// The part of a source block that is imported.
pub(super) struct Part {
    pub(super) block: SourceBlock,
    pub(super) resolution: Resolution,
    /// The times to import. For a downsampled block, these are whole rollup windows.
    pub(super) times: TimeRanges,
}

/// Blocks that the source keeps, by the IDs of the original blocks whose samples they contain.
pub(super) type BySource<'a> = HashMap<&'a String, Vec<&'a SourceBlock>>;

/// Indexes the blocks of `streams` that are not marked for deletion.
pub(super) fn by_source(streams: &[Stream]) -> BySource<'_> {
    let mut by_source = BySource::new();
    for block in streams.iter().flat_map(|stream| &stream.blocks).filter(|block| !block.is_marked) {
        sources(block).for_each(|source| by_source.entry(source).or_default().push(block));
    }
    by_source
}

/// Returns the parts to import. Adds the other blocks in the selected time range to `plan`.
/// `of_tenant` indexes all streams of the tenant.
pub(super) fn parts(
    stream: &Stream,
    of_tenant: &BySource<'_>,
    options: &ImportOptions,
    plan: &mut Plan,
) -> Vec<Part> {
    let by_source = by_source(slice::from_ref(stream));
    let (kept, selected) = (stream.times(), TimeRanges::from(options.range));
    let mut parts = Vec::new();
    for block in stream.blocks.iter().filter(|block| selected.overlaps(block.range())) {
        let (path, ms) = (&block.path, block.meta.resolution());
        let omit = |cause: &str| {
            format!(
                "the period of block {path} would be omitted: {cause}, or pass --skip-block {}",
                block.meta.ulid
            )
        };
        if block.is_marked {
            // Retention deletes the oldest blocks. A compaction leaves another block of the period.
            let gaps = TimeRanges::from(block.range()).without(&kept);
            let has_older = |gap: &TimeRange| kept.overlaps(TimeRange::new(i64::MIN, gap.start));
            // A compaction that deduplicates replicas writes its block to another stream.
            let is_replaced = sources(block).next().is_some()
                && sources(block).all(|source| of_tenant.contains_key(source));
            match gaps.as_slice().iter().any(has_older) {
                _ if is_replaced => plan.skip(path, "marked for deletion"),
                true => plan.refuse(omit(
                    "the block is marked for deletion and has no replacement; run the import \
                     again if a compaction has just replaced it",
                )),
                false => {
                    plan.skip(path, "marked for deletion, and no other block lists its sources");
                }
            }
            continue;
        }
        let Some(resolution) = Resolution::from_ms(ms) else {
            plan.refuse(omit(&format!(
                "its resolution of {ms} ms is unsupported; remove the block"
            )));
            continue;
        };
        let mut times = without_finer(block, &by_source).intersection(&selected);
        if ms > 0 {
            // Thanos' windows include their start, and Varve's include their end.
            let shift = |t: &TimeRange| TimeRange::new(t.start + 1, t.end + 1).whole(ms);
            times = times.as_slice().iter().map(shift).collect();
        }
        if times.is_empty() {
            let reason =
                "downsampled, and a block with a finer resolution contains the same samples";
            plan.skip(path, reason);
        } else if ms > 0 && options.raw_only {
            plan.skip(path, "downsampled, and --raw-only is set");
        } else {
            parts.push(Part { block: block.clone(), resolution, times });
        }
    }
    parts
}

/// Returns the IDs of the original blocks whose samples `block` contains.
pub(super) fn sources(block: &SourceBlock) -> impl Iterator<Item = &String> {
    block.meta.compaction.sources.iter().flatten()
}

/// Returns the times of `block` for which no finer block has the same samples. Blocks without a
/// common source can have different series, so they never replace each other.
fn without_finer(block: &SourceBlock, by_source: &BySource<'_>) -> TimeRanges {
    let finer = |source: &String| {
        let all = by_source.get(source).into_iter().flatten();
        all.filter(|other| other.meta.resolution() < block.meta.resolution())
    };
    let all = TimeRanges::from(block.range());
    let coarse_only = sources(block).filter(|source| finer(source).next().is_none());
    match coarse_only.map(|source| latest_sample_time(source, block)).max() {
        // Until then, a source without a finer block can overlap the finer blocks.
        Some(end) => {
            let covered: TimeRanges = sources(block).flat_map(finer).map(|b| b.range()).collect();
            all.without(&covered.intersection(&TimeRange::new(end, i64::MAX).into()))
        }
        None if sources(block).next().is_some() => TimeRanges::EMPTY,
        None => all,
    }
}

/// Returns an upper bound for the sample times of one source of `block`. The ID of a block contains
/// its creation time, which follows its samples.
fn latest_sample_time(source: &str, block: &SourceBlock) -> i64 {
    let created = source.parse::<Ulid>().ok().and_then(|id| i64::try_from(id.timestamp_ms()).ok());
    created.filter(|time| *time > block.meta.min_time).unwrap_or(i64::MAX)
}
