//! Tests for the compaction planner, on fixed block lists and on simulated histories.

use std::collections::BTreeMap;

use proptest::prelude::*;
use ulid::Ulid;
use varve_block::FileEntry;
use varve_model::WINDOW_MS;

use super::*;

pub(crate) const ALL: HashRange = (0, u64::MAX);
const MB: u64 = 1 << 20;

/// Returns a block for two-hour window number `window` of the first day.
pub(crate) fn block(
    id: u64,
    window: i64,
    level: u32,
    size: u64,
    (min_hash, max_hash): HashRange,
) -> BlockEntry {
    let range = TimeRange::window((window + 1) * WINDOW_MS);
    let file = FileEntry { size, footer_len: 0, footer_crc32c: 0 };
    BlockEntry {
        version: 2,
        id: Ulid::from_parts(id, 0),
        range,
        min_time: range.start + 1,
        max_time: range.end,
        min_hash,
        max_hash,
        level,
        resolution: 0,
        sources: Vec::new(),
        term: 0,
        index: 0,
        partition: 0,
        cut: 0,
        created_ms: 0,
        series: 1,
        samples: 1,
        min_name: String::new(),
        max_name: String::new(),
        digests: None,
        data_version: 0,
        source_version: 0,
        clean_version: 0,
        provenance: Default::default(),
        quarantine_reason: None,
        files: BTreeMap::from([("samples.parquet".to_owned(), file)]),
    }
}

/// Returns one block with the full hash range per `(level, size)`, using its index as its ID.
fn blocks(all: &[(u32, u64)]) -> Vec<BlockEntry> {
    let one = |(id, (level, size)): (u64, &(u32, u64))| block(id, 0, *level, *size, ALL);
    (0..).zip(all).map(one).collect()
}

/// Returns the block IDs and number of parts of each planned job.
fn planned(blocks: Vec<BlockEntry>, force: bool) -> Vec<(Vec<u64>, u32)> {
    let ids = |job: &Job| job.blocks.iter().map(|b| b.id.timestamp_ms()).collect();
    jobs(blocks, force).iter().map(|job| (ids(job), job.parts)).collect()
}

#[test]
fn day_excludes_its_start_and_includes_its_end() {
    let day = |start, end| day_of(TimeRange::new(start, end));
    assert_eq!(day(0, WINDOW_MS), Some(DAY_MS));
    assert_eq!(day(0, DAY_MS), Some(DAY_MS));
    assert_eq!(day(DAY_MS - WINDOW_MS, DAY_MS), Some(DAY_MS));
    assert_eq!(day(DAY_MS, DAY_MS + 1), Some(2 * DAY_MS));
    assert_eq!(day(-WINDOW_MS, 0), Some(0));
    assert_eq!(day(DAY_MS - 1, DAY_MS + 1), None);
    assert_eq!(day(0, 2 * DAY_MS), None);
}

#[test]
fn compacted_block_is_rewritten_once_late_blocks_reach_a_quarter_of_its_size() {
    let check = |all: &[(u32, u64)], expected: &[u64]| {
        let jobs = planned(blocks(all), false);
        let ids: Vec<u64> = jobs.into_iter().flat_map(|(ids, _)| ids).collect();
        assert_eq!(ids, expected, "{all:?}");
    };
    check(&[], &[]);
    check(&[(0, 5)], &[]);
    check(&[(0, 5), (0, 500)], &[0, 1]);
    // The day is already compacted (level 1), and blocks of late samples (level 0) arrive.
    check(&[(1, 100), (0, 24)], &[]);
    check(&[(1, 100), (0, 25)], &[0, 1]);
    check(&[(1, 100), (0, 10), (0, 14)], &[1, 2]);
    check(&[(1, 100), (0, 10), (0, 15)], &[0, 1, 2]);
    // A small block does not prevent larger ones from being merged.
    check(&[(1, 100), (1, 1), (1, 90)], &[0, 1, 2]);
    check(&[(1, 100), (1, 1), (1, 5)], &[]);
    check(&[(1, 100), (1, 1), (1, 4)], &[1, 2]);
}

#[test]
fn force_merges_all_blocks() {
    let all = [(1, 100), (0, 1), (2, 7)];
    assert_eq!(planned(blocks(&all), true), [(vec![0, 1, 2], 1)]);
    assert_eq!(planned(blocks(&all[..1]), true), []);
}

#[test]
fn too_many_sources_are_split_into_even_jobs() {
    let sizes = |count| {
        let jobs = jobs(blocks(&vec![(0, 1); count]), false);
        jobs.iter().map(|job| job.blocks.len()).collect::<Vec<_>>()
    };
    assert_eq!(sizes(64), [64]);
    assert_eq!(sizes(65), [32, 33]);
    assert_eq!(sizes(200), [50, 50, 50, 50]);
}

#[test]
fn late_blocks_are_split_to_match_the_hash_ranges_of_their_day() {
    let half = u64::MAX / 2;
    let day = [block(0, 0, 1, 100, (0, half)), block(1, 0, 1, 100, (half + 1, u64::MAX))];
    let with = |late: &[BlockEntry]| [&day[..], late].concat();
    let late = |id, size| block(id, 3, 0, size, ALL);
    assert_eq!(planned(day.to_vec(), true), []);
    assert_eq!(planned(with(&[late(2, 49)]), false), []);
    assert_eq!(planned(with(&[late(2, 20), late(3, 20)]), false), [(vec![2, 3], 1)]);
    assert_eq!(planned(with(&[late(2, 50)]), false), [(vec![2], 2)]);
    assert_eq!(planned(with(&[late(2, 1)]), true), [(vec![2], 2)]);
    // Each part is then merged with the block of its hash range.
    let parts = [block(2, 3, 1, 25, (0, half)), block(3, 3, 1, 25, (half + 1, u64::MAX))];
    assert_eq!(planned(with(&parts), false), [(vec![0, 2], 1), (vec![1, 3], 1)]);
}

/// A simulated day on which the planned jobs are executed.
struct Day {
    blocks: Vec<BlockEntry>,
    next: u64,
    written: u64,
}

impl Day {
    /// Compacts until no job is due.
    fn settle(&mut self, limit: u64, force: bool) {
        for round in 0.. {
            assert!(round < 50, "compaction does not terminate: {:?}", self.blocks);
            let jobs = jobs(self.blocks.clone(), force);
            if jobs.is_empty() {
                return;
            }
            for job in jobs {
                self.compact(&job, limit);
            }
        }
    }

    fn compact(&mut self, job: &Job, limit: u64) {
        assert!(!job.blocks.is_empty() && job.blocks.len() <= MAX_SOURCES);
        let (min, max) = (job.blocks[0].min_hash, job.blocks[0].max_hash);
        assert!(job.blocks.iter().all(|b| (b.min_hash, b.max_hash) == (min, max)));
        let level = job.blocks.iter().map(|b| b.level + 1).max().unwrap_or(1);
        self.blocks.retain(|b| !job.blocks.contains(b));
        let size = size(&job.blocks);
        self.written += size;
        let parts = size.div_ceil(limit).next_power_of_two().max(u64::from(job.parts));
        let width = u64::try_from(width((min, max)) / u128::from(parts) - 1).unwrap();
        for part in 0..parts {
            let first = min + part * (width.saturating_add(u64::from(parts > 1)));
            self.next += 1;
            let hashes = (first, first + width);
            self.blocks.push(block(self.next, 0, level, (size / parts).max(1), hashes));
        }
    }

    fn add(&mut self, window: i64, size: u64) {
        self.next += 1;
        self.blocks.push(block(self.next, window, 0, size, ALL));
    }
}

/// Verifies the documented write amplification for a day of which 1% arrives late.
#[test]
fn late_samples_cause_little_write_amplification() {
    let mut day = Day { blocks: Vec::new(), next: 0, written: 0 };
    (0..12).for_each(|window| day.add(window, 100 * MB));
    day.settle(u64::MAX, false);
    assert_eq!((day.blocks.len(), day.written), (1, 1200 * MB));
    for i in 0..100 {
        day.add(i % 12, 1200 * MB / 10_000);
        day.settle(u64::MAX, false);
        assert!(day.blocks.len() <= 6, "{i}: {:?}", day.blocks);
    }
    assert!(day.written <= 1440 * MB, "{}", day.written);
}

proptest! {
    /// For any arrival order, compaction terminates with bounded write amplification and few
    /// blocks.
    #[test]
    fn compaction_terminates_within_bounds(
        arrivals in prop::collection::vec((0..12_i64, 1..200 * MB, any::<bool>()), 1..200),
        limit in 50 * MB..2000 * MB,
    ) {
        let mut day = Day { blocks: Vec::new(), next: 0, written: 0 };
        let mut all = 0;
        for (window, size, settles) in arrivals {
            day.add(window, size);
            all += size;
            if settles {
                day.settle(limit, false);
            }
        }
        day.settle(limit, false);
        let bound = (all as f64).log(1.25) * 2.0;
        prop_assert!(day.written as f64 <= all as f64 * bound, "{} of {all}", day.written);
        day.settle(limit, true);
        let bound = (4 * all.div_ceil(limit)).next_power_of_two();
        prop_assert!(day.blocks.len() as u64 <= bound, "{} of {all}", day.blocks.len());
    }
}
