//! Divides a job into *passes*. A pass reads the sources of one hash range and writes their output
//! to the local disk. That output is uploaded and removed before the next pass begins.
//!
//! A source that overlaps several passes is read in each of them. A job is therefore divided only
//! if that costs little, or if the job would otherwise exceed the disk or the number of sources.

use std::ops::RangeInclusive;

use varve_block::{BlockEntry, MAX_SOURCES};
use varve_model::{DAY_MS, HashRange, WINDOW_MS};

use super::{Job, Limits, size};

/// Disk space needed per byte of input: once for temporary files, and once for the output.
const SCRATCH_PER_BYTE: u64 = 2;
/// Disk space that temporary files need per row of samples. The sources store row headers and
/// labels in a few bytes, so their size does not account for this space.
const SCRATCH_PER_ROW: u64 = 64;
/// Disk space that temporary files need per series.
const SCRATCH_PER_SERIES: u64 = 128;
/// Maximum number of times that a job reads its sources in order to fit on the disk.
const MAX_READS: u64 = 16;
/// Maximum number of hash ranges into which one pass splits its output.
const MAX_PARTS: u64 = 64;
/// A large pass is halved without need if that adds at most `1 / CHEAP_SHARE` to the bytes read.
const CHEAP_SHARE: u64 = 8;

/// One pass of a job.
#[derive(Debug)]
pub(crate) struct Pass<'a> {
    /// The sources that overlap `hashes`.
    pub(crate) blocks: Vec<&'a BlockEntry>,
    /// The hash ranges of the output blocks, in ascending order.
    pub(crate) hashes: Vec<RangeInclusive<u64>>,
}

impl Pass<'_> {
    /// Divides this pass of `job` into two passes. Returns `None` if that would create a hash range
    /// that is narrower than `1 / max_ranges` of the job's range.
    pub(crate) fn halve(&self, job: &Job, max_ranges: u64) -> Option<(Self, Self)> {
        let ranges = match self.hashes.as_slice() {
            [only] if width(only) * u128::from(max_ranges) < 2 * width(&job.hashes) => return None,
            [only] => divide(only, 2),
            all => all.to_vec(),
        };
        let part = |ranges: &[RangeInclusive<u64>]| {
            let (first, last) = (*ranges.first()?.start(), *ranges.last()?.end());
            let mut blocks = self.blocks.clone();
            blocks.retain(|block| block.matches_hashes(first, last));
            Some(Self { blocks, hashes: ranges.to_vec() })
        };
        let (first, second) = ranges.split_at(ranges.len() / 2);
        part(first).zip(part(second))
    }
}

/// The reason why a job cannot be divided into passes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PassError {
    /// The smallest possible pass needs this many bytes of disk space.
    Scratch(u64),
    /// This many sources have a hash in common.
    Sources(usize),
}

/// Returns the passes of `job`, in ascending order of their hashes. The output of each hash range
/// is split into `periods` time ranges.
pub(crate) fn passes(job: &Job, periods: u64, limits: Limits) -> Result<Vec<Pass<'_>>, PassError> {
    let mut passes = Vec::new();
    let mut pending = vec![(job.hashes.clone(), u64::from(job.parts))];
    while let Some((hashes, min_parts)) = pending.pop() {
        let overlaps = |block: &&BlockEntry| block.matches_hashes(*hashes.start(), *hashes.end());
        let blocks: Vec<&BlockEntry> = job.blocks.iter().filter(overlaps).collect();
        let share = |block: &BlockEntry| block.share_between(*hashes.start(), *hashes.end());
        let total = |amount: fn(&BlockEntry) -> u64| -> u64 {
            blocks.iter().map(|block| (amount(block) as f64 * share(block)) as u64).sum()
        };
        let (bytes, scratch) = (total(BlockEntry::size), total(scratch_needed));
        let halves = match divide(&hashes, 2).as_slice() {
            [first, second] => Some((first.clone(), second.clone())),
            _ => None,
        };
        let is_cheap = halves.as_ref().is_some_and(|(first, _)| {
            let middle = *first.end();
            let in_both = blocks.iter().filter(|b| b.min_hash <= middle && middle < b.max_hash);
            size(in_both.copied()).saturating_mul(CHEAP_SHARE) <= bytes
        });
        let should_halve = if blocks.len() > MAX_SOURCES {
            halves.as_ref().ok_or(PassError::Sources(blocks.len()))?;
            true
        } else if scratch > limits.scratch {
            let reads_too_much = bytes.saturating_mul(MAX_READS) <= size(blocks.iter().copied());
            if halves.is_none() || reads_too_much {
                return Err(PassError::Scratch(scratch));
            }
            true
        } else {
            is_cheap && bytes / periods > limits.max_block_size
        };
        if let Some((first, second)) = halves.filter(|_| should_halve) {
            pending.extend([(second, min_parts / 2), (first, min_parts / 2)]);
        } else if !blocks.is_empty() {
            let parts = (bytes / periods).div_ceil(limits.max_block_size).max(min_parts);
            let hashes = divide(&hashes, parts.clamp(1, MAX_PARTS).next_power_of_two());
            passes.push(Pass { blocks, hashes });
        }
    }
    Ok(passes)
}

/// Estimates the disk space that compacting a block needs, in bytes.
pub(crate) fn scratch_needed(block: &BlockEntry) -> u64 {
    let row_ms = if block.resolution == 0 { WINDOW_MS } else { DAY_MS };
    let rows_per_series = block.range.end.abs_diff(block.range.start).div_ceil(row_ms as u64);
    let rows = block.series.saturating_mul(rows_per_series).min(block.samples);
    block.size() * SCRATCH_PER_BYTE + rows * SCRATCH_PER_ROW + block.series * SCRATCH_PER_SERIES
}

/// Returns the number of hashes in the range.
fn width(hashes: &RangeInclusive<u64>) -> u128 {
    u128::from(hashes.end().saturating_sub(*hashes.start())) + 1
}

/// Divides `hashes` into `count` equal ranges, where `count` is a power of two. Returns fewer
/// ranges if they would be narrower than the narrowest [`HashRange`].
fn divide(hashes: &RangeInclusive<u64>, count: u64) -> Vec<RangeInclusive<u64>> {
    let width = width(hashes);
    let max_count = (width >> (u64::BITS - HashRange::MAX_BITS)).max(1);
    let count = u128::from(count).min(1 << max_count.ilog2());
    let start = |i: u128| u128::from(*hashes.start()) + width * i / count;
    (0..count).map(|i| start(i) as u64..=(start(i + 1) - 1) as u64).collect()
}
