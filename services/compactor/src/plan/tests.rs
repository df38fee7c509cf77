//! Tests for the compaction planner, on fixed block lists and on simulated histories.

use std::collections::{BTreeMap, HashSet};

use proptest::prelude::*;
use ulid::Ulid;
use varve_block::{FileEntry, MAX_SOURCES};
use varve_model::{TenantId, WINDOW_MS};

use super::*;
use crate::Membership;

pub(crate) const ALL: (u64, u64) = (0, u64::MAX);
const MB: u64 = 1 << 20;
const GB: u64 = 1 << 30;
/// The default block size, and the scratch space on an empty volume of 50 GiB.
const LIMITS: Limits = Limits { max_block_size: 4 * GB, scratch: 35 * GB };

/// Returns a block for two-hour window number `window` of the first day.
pub(crate) fn block(
    id: u64,
    window: i64,
    level: u32,
    size: u64,
    (min_hash, max_hash): (u64, u64),
) -> BlockEntry {
    let range = TimeRange::window((window + 1) * WINDOW_MS);
    let file = FileEntry { size, footer_len: 0, footer_crc32c: 0 };
    BlockEntry {
        version: 4,
        id: Ulid::from_parts(id, 0),
        range,
        min_time: range.start + 1,
        max_time: range.end,
        min_hash,
        max_hash,
        level,
        resolution: 0,
        lacks_moments: false,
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
        filter: None,
        data_version: 0,
        source_version: 0,
        clean_version: 0,
        provenance: Default::default(),
        quarantine_reason: None,
        is_loss_acknowledged: false,
        missing_rollups: Vec::new(),
        files: BTreeMap::from([("samples.parquet".to_owned(), file)]),
    }
}

/// Returns one block with the full hash range per `(level, size)`, using its index as its ID.
fn blocks(all: &[(u32, u64)]) -> Vec<BlockEntry> {
    let one = |(id, (level, size)): (u64, &(u32, u64))| block(id, 0, *level, *size, ALL);
    (0..).zip(all).map(one).collect()
}

/// Returns range number `index` of `2^bits` equal ranges.
fn part(bits: u32, index: u32) -> (u64, u64) {
    let range = HashRange::new(bits, index).unwrap();
    (range.first(), range.last())
}

/// Returns the sorted block IDs and the number of parts of each planned job.
fn planned(blocks: Vec<BlockEntry>, force: bool) -> Vec<(Vec<u64>, u32)> {
    let describe = |job: &Job| {
        let mut ids: Vec<u64> = job.blocks.iter().map(|b| b.id.timestamp_ms()).collect();
        ids.sort_unstable();
        (ids, job.parts)
    };
    MergePlanner { limits: LIMITS, force }.jobs(&blocks).iter().map(describe).collect()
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
fn small_blocks_with_millions_of_series_stay_divided_by_hash() {
    let one =
        |id, level, series, hashes| BlockEntry { series, ..block(id, 0, level, 10 * MB, hashes) };
    let half = |id: u64, level, series| one(id, level, series, part(1, id as u32 % 2));
    let shipped = |series| (0..4).map(|id| half(id, 0, series)).collect::<Vec<_>>();
    assert_eq!(planned(shipped(900_000), false), [(vec![0, 1, 2, 3], 1)]);
    assert_eq!(planned(shipped(1_500_000), false), [(vec![0, 2], 1), (vec![1, 3], 1)]);
    let with_wide_block = [shipped(1_500_000), vec![one(4, 0, 500_000, ALL)]].concat();
    assert_eq!(planned(with_wide_block, true), [(vec![0, 1, 2, 3, 4], 2)]);
    assert_eq!(planned(vec![half(0, 1, 1_500_000), half(1, 1, 1_500_000)], true), []);
}

#[test]
fn late_blocks_are_split_to_match_the_hash_ranges_of_their_day() {
    let day = [block(0, 0, 1, 3 * GB, part(1, 0)), block(1, 0, 1, 3 * GB, part(1, 1))];
    let with = |late: &[BlockEntry]| [&day[..], late].concat();
    let late = |id, size| block(id, 3, 0, size, ALL);
    assert_eq!(planned(day.to_vec(), true), []);
    assert_eq!(planned(with(&[late(2, GB)]), false), []);
    assert_eq!(planned(with(&[late(2, MB), late(3, MB)]), false), [(vec![2, 3], 1)]);
    assert_eq!(planned(with(&[late(2, 2 * GB)]), false), [(vec![2], 2)]);
    assert_eq!(planned(with(&[late(2, 1)]), true), [(vec![2], 2)]);
    // Each part is then merged with the block of its hash range.
    let parts = [block(2, 3, 1, GB, part(1, 0)), block(3, 3, 1, GB, part(1, 1))];
    assert_eq!(planned(with(&parts), false), [(vec![0, 2], 1), (vec![1, 3], 1)]);
}

#[test]
fn narrow_late_blocks_do_not_rewrite_a_wide_day() {
    for size in [MB, 3 * GB] {
        let late = |id| block(id, 0, 0, 1000, part(9, id as u32));
        let day = vec![block(0, 0, 1, size, ALL), late(1), late(2)];
        assert_eq!(planned(day, false), [(vec![1, 2], 1)]);
    }
}

/// A simulated day on which the planned jobs are executed.
#[derive(Debug)]
struct Day {
    limits: Limits,
    /// The size of a block's samples after their first compaction, as a percentage.
    shrink: u64,
    blocks: Vec<BlockEntry>,
    next: u64,
    /// The total size of the shipped blocks.
    shipped: u64,
    /// The total size of the sources of all passes.
    fetched: u64,
}

impl Day {
    fn new(limits: Limits, shrink: u64) -> Self {
        Self { limits, shrink, blocks: Vec::new(), next: 0, shipped: 0, fetched: 0 }
    }

    fn add(&mut self, window: i64, size: u64, hashes: (u64, u64)) {
        (self.next, self.shipped) = (self.next + 1, self.shipped + size);
        self.blocks.push(block(self.next, window, 0, size, hashes));
    }

    /// Ships one block per window and partition. `hashes` returns the range of a partition.
    fn ship(&mut self, total: u64, partitions: u32, hashes: impl Fn(u32) -> (u64, u64)) {
        for (window, partition) in (0..12).flat_map(|w| (0..partitions).map(move |p| (w, p))) {
            self.add(window, total / 12 / u64::from(partitions), hashes(partition));
        }
    }

    fn jobs(&self, force: bool) -> Vec<Job> {
        let jobs = MergePlanner { limits: self.limits, force }.jobs(&self.blocks);
        let mut ids = HashSet::new();
        assert!(jobs.iter().flat_map(|job| &job.blocks).all(|b| ids.insert(b.id)), "{jobs:?}");
        jobs
    }

    /// Compacts until no job is due.
    fn settle(&mut self, force: bool) {
        for round in 0.. {
            assert!(round < 60, "compaction does not terminate: {:?}", self.blocks);
            let jobs = self.jobs(force);
            if jobs.is_empty() {
                return;
            }
            jobs.iter().for_each(|job| self.compact(job));
        }
    }

    /// Lets three compactors work at the same speed. Each plans when it is idle, and commits its
    /// job later. Returns the bytes that each has read.
    fn settle_concurrently(&mut self, tenant: &TenantId) -> [u64; 3] {
        let (mut now, mut work) = (0, [0; 3]);
        let mut running: [Option<(u64, Job)>; 3] = Default::default();
        loop {
            let jobs = self.jobs(false);
            for (index, slot) in running.iter_mut().enumerate().filter(|(_, slot)| slot.is_none()) {
                let is_own = |job: &&Job| Membership { index, count: 3 }.distance(tenant, job) == 0;
                *slot = jobs.iter().find(is_own).map(|job| (now + job.size(), job.clone()));
            }
            let first = (0..3).filter_map(|index| Some((running[index].as_ref()?.0, index))).min();
            let Some((end, index)) = first else {
                assert_eq!(jobs, [], "a job has no owner");
                return work;
            };
            let (_, job) = running[index].take().unwrap();
            (now, work[index]) = (end, work[index] + job.size());
            self.compact(&job);
        }
    }

    fn compact(&mut self, job: &Job) {
        assert!((1..=MAX_SOURCES).contains(&job.blocks.len()));
        let ids: HashSet<Ulid> = job.blocks.iter().map(|block| block.id).collect();
        let before = self.blocks.len();
        self.blocks.retain(|block| !ids.contains(&block.id));
        assert_eq!(before - self.blocks.len(), ids.len(), "two compactors ran the same job");
        let is_within =
            |b: &BlockEntry| [b.min_hash, b.max_hash].iter().all(|h| job.hashes.contains(h));
        assert!(job.blocks.iter().all(is_within));
        let mut written = 0.0;
        let shrunk = |b: &BlockEntry| {
            (b.size() * if b.level == 0 { self.shrink } else { 100 }) as f64 / 100.0
        };
        for pass in passes(job, 1, self.limits).unwrap() {
            self.fetched += size(pass.blocks.iter().copied());
            let level = pass.blocks.iter().map(|block| block.level + 1).max().unwrap();
            let mut in_pass = 0.0;
            for (first, last) in pass.hashes.iter().map(|h| (*h.start(), *h.end())) {
                let share = |b: &&BlockEntry| {
                    let common = b.max_hash.min(last).saturating_sub(b.min_hash.max(first));
                    shrunk(b) * common as f64 / (b.max_hash - b.min_hash) as f64
                };
                let bytes: f64 = pass.blocks.iter().map(share).sum();
                in_pass += bytes;
                if bytes > 0.0 {
                    self.next += 1;
                    let new = block(self.next, 0, level, bytes.ceil() as u64, (first, last));
                    self.blocks.push(BlockEntry { range: job.range, ..new });
                }
            }
            assert!(in_pass as u64 <= self.limits.scratch / 2, "a pass exceeds the disk");
            written += in_pass;
        }
        let expected: f64 = job.blocks.iter().map(shrunk).sum();
        assert!((written / expected - 1.0).abs() < 1e-6, "the passes lose or repeat hashes");
    }

    /// Returns how many times the most frequently rewritten sample was rewritten.
    fn rewrites(&self) -> u32 {
        self.blocks.iter().map(|block| block.level).max().unwrap_or(0)
    }
}

/// Verifies the documented write amplification for a day of which 1% arrives late.
#[test]
fn late_samples_cause_little_write_amplification() {
    let mut day = Day::new(LIMITS, 100);
    day.ship(1200 * MB, 1, |_| ALL);
    day.settle(false);
    assert_eq!((day.blocks.len(), day.fetched), (1, 1200 * MB));
    for i in 0..100 {
        day.add(i % 12, 1200 * MB / 10_000, ALL);
        day.settle(false);
        assert!(day.blocks.len() <= 6, "{i}: {:?}", day.blocks);
    }
    assert!(day.fetched <= 1440 * MB, "{}", day.fetched);
}

#[test]
fn one_wide_block_does_not_cause_a_second_rewrite_of_its_day() {
    for total in [8 * GB, 30 * GB, 72 * GB] {
        let mut day = Day::new(LIMITS, 80);
        day.ship(total, 8, |partition| part(3, partition));
        day.add(5, MB, ALL);
        day.settle(false);
        assert!(day.fetched < total + 10 * MB, "{} of {total}", day.fetched);
        assert_eq!(depth(&day.blocks), 1);
    }
}

#[test]
fn job_is_divided_to_fit_the_disk_or_refused() {
    let job = Job::new(blocks(&[(0, GB), (0, GB)]), HashRange::ALL);
    let count = |scratch| passes(&job, 1, Limits { scratch, ..LIMITS }).map(|passes| passes.len());
    assert_eq!([5 * GB, 3 * GB, 300 * MB].map(count), [Ok(1), Ok(2), Ok(16)]);
    assert!(matches!(count(200 * MB), Err(PassError::Scratch(needed)) if needed / MB == 256));
    let crowded = Job::new(blocks(&[(0, 1); 65]), HashRange::ALL);
    assert_eq!(passes(&crowded, 1, LIMITS).unwrap_err(), PassError::Sources(65));
}

/// Generates an aligned range of any size, or an unaligned range.
fn any_hashes() -> impl Strategy<Value = (u64, u64)> {
    let aligned = |(hash, bits): (u64, u32)| {
        let range = HashRange::of(hash, bits);
        (range.first(), range.last())
    };
    prop_oneof![
        6 => (any::<u64>(), 0..4_u32).prop_map(aligned),
        1 => (any::<u64>(), 4..17_u32).prop_map(aligned),
        1 => (0..7_u64).prop_map(|i| (u64::MAX / 7 * i, u64::MAX / 7 * (i + 1))),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, failure_persistence: None, ..Default::default() })]

    /// For any arrival order and any mix of ranges, compaction terminates with bounded write
    /// amplification and few blocks.
    #[test]
    fn compaction_terminates_within_bounds(
        arrivals in prop::collection::vec(
            (0..12_i64, 0..8_u32, any_hashes(), 0..3_u32, prop::bool::weighted(0.1)),
            1..120,
        ),
        max_block_size in 50 * MB..8000 * MB,
        scratch in prop::sample::select(vec![3 * GB, 35 * GB]),
        shrink in 50..=100_u64,
    ) {
        let mut day = Day::new(Limits { max_block_size, scratch }, shrink);
        for (window, scale, hashes, level, settles) in arrivals {
            // The size of a block is proportional to its width.
            let size = (200 * MB) >> (2 * scale + (hashes.1 - hashes.0).leading_zeros());
            day.add(window, size.max(1000), hashes);
            day.blocks.last_mut().unwrap().level = level / 2;
            if settles {
                day.settle(false);
            }
        }
        day.settle(false);
        prop_assert!(day.fetched <= day.shipped * 12, "{} of {}", day.fetched, day.shipped);
        prop_assert!(depth(&day.blocks) <= 16, "{:?}", day.blocks);
        day.settle(true);
        prop_assert_eq!(depth(&day.blocks), 1);
    }

    #[test]
    fn small_day_ends_as_one_block(
        shipped in prop::collection::vec((0..12_i64, MB / 2..MB, any_hashes()), 2..400),
        scratch in prop::sample::select(vec![10 * MB, 35 * GB]),
    ) {
        let mut day = Day::new(Limits { scratch, ..LIMITS }, 100);
        let fits = scratch > GB;
        // On a small disk, the day stays divided, and compaction must end all the same.
        let count = if fits { shipped.len() } else { 40 };
        shipped.into_iter().take(count).for_each(|(window, size, hashes)| day.add(window, size, hashes));
        if fits {
            day.settle(false);
            prop_assert_eq!(day.blocks.len(), 1);
            prop_assert!(day.rewrites() <= 3, "{}", day.rewrites());
        } else {
            day.blocks.retain(|block| block.max_hash - block.min_hash > u64::MAX / 16);
            day.settle(false);
        }
    }

    /// Three compactors never run the same job, and each does at most half of the work.
    #[test]
    fn day_of_aligned_partitions_is_written_once(
        bits in 2..6_u32,
        per_partition in 1100 * MB..15 * GB,
        shrink in 50..=100_u64,
        tenant in "[a-z]{1,8}",
    ) {
        let mut day = Day::new(LIMITS, shrink);
        day.ship(per_partition << bits, 1 << bits, |partition| part(bits, partition));
        let work = day.settle_concurrently(&TenantId::new(&tenant).unwrap());
        prop_assert_eq!((day.rewrites(), day.fetched, depth(&day.blocks)), (1, day.shipped, 1));
        prop_assert!(work.iter().all(|bytes| *bytes <= day.shipped / 2), "{:?}", work);
    }

    #[test]
    fn day_of_wide_blocks_is_written_twice(
        partitions in 6..60_u32,
        total in 12 * GB..150 * GB,
        shrink in 70..=100_u64,
        tenant in "[a-z]{1,8}",
    ) {
        let mut day = Day::new(LIMITS, shrink);
        day.ship(total, partitions, |_| ALL);
        let work = day.settle_concurrently(&TenantId::new(&tenant).unwrap());
        prop_assert_eq!((day.rewrites(), depth(&day.blocks)), (2, 1));
        prop_assert!(day.fetched <= 2 * day.shipped + MB, "{} of {}", day.fetched, day.shipped);
        prop_assert!(work.iter().all(|bytes| *bytes <= day.fetched / 2), "{:?}", work);
        prop_assert!(day.blocks.iter().all(|block| block.size() <= LIMITS.max_block_size + MB));
    }

    /// The days of a period may be split into different hash ranges.
    #[test]
    fn joined_rollups_never_overlap(
        days in prop::collection::vec(0..3_u32, 2..92),
        per_day in MB..8 * GB,
    ) {
        let mut period = Day::new(LIMITS, 100);
        for (day, bits) in (0..).zip(&days) {
            (0..1 << bits).for_each(|index| period.add(day, per_day >> bits, part(*bits, index)));
        }
        let range = time_range(&period.blocks);
        for round in 0.. {
            let Some(job) = join_jobs(&period.blocks, LIMITS.max_block_size).pop() else { break };
            prop_assert!(round < 50);
            let is_covered = |b: &&BlockEntry| {
                b.range.overlaps(&job.range) && b.matches_hashes(*job.hashes.start(), *job.hashes.end())
            };
            prop_assert_eq!(period.blocks.iter().filter(is_covered).count(), job.blocks.len());
            period.blocks.retain(|block| !job.blocks.contains(block));
            period.blocks.push(BlockEntry {
                range: job.range,
                ..block(1000 + round, 0, 1, job.size(), (*job.hashes.start(), *job.hashes.end()))
            });
            prop_assert!(depth(&job.blocks) <= MAX_SOURCES);
        }
        prop_assert!(!needs_join(&period.blocks) && period.blocks[0].range == range);
    }
}
