//! Tests the rollup planner on simulated histories. Each rollup must contain all samples that its
//! catalog entry records as included, and must be rewritten only a few times.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;

use proptest::prelude::*;
use ulid::Ulid;

use super::*;
use crate::plan::tests::{ALL, block};

const LOWER: (u64, u64) = (0, u64::MAX / 2);
const UPPER: (u64, u64) = (u64::MAX / 2 + 1, u64::MAX);
/// Size of a block of late samples. A normal day is 100 times as large.
const LATE: u64 = 1000;

/// A simulated tenant: its blocks and the samples in each, identified by day and number.
#[derive(Default)]
struct History {
    blocks: Vec<BlockEntry>,
    samples: HashMap<Ulid, BTreeSet<(i64, u64)>>,
    version: u64,
    next: u64,
    /// The current time, in days.
    today: i64,
    raw_horizon: i64,
    /// Retention of raw samples in days; 0 means forever.
    keep_raw: i64,
    /// Total size of the rollups that were built from raw samples, in bytes. In contrast,
    /// `rewritten` counts the bytes written by splitting and joining existing rollups.
    built: u64,
    rewritten: u64,
}

impl History {
    fn list(&mut self, mut entry: BlockEntry, samples: BTreeSet<(i64, u64)>) {
        self.next += 1;
        entry.id = Ulid::from_parts(self.next, 0);
        self.samples.insert(entry.id, samples);
        self.blocks.push(entry);
    }

    /// Ships a raw block for `day`.
    fn ship(&mut self, day: i64, size: u64) {
        self.version += 1;
        let range = TimeRange::new((day - 1) * DAY_MS, day * DAY_MS);
        let sample = BTreeSet::from([(day, self.version)]);
        self.list(
            BlockEntry { range, data_version: self.version, ..block(0, 0, 0, size, ALL) },
            sample,
        );
    }

    /// Replaces the `old` blocks with `new`, which receives their samples within its time range.
    fn replace(&mut self, old: &[BlockEntry], new: BlockEntry) {
        self.version += 1;
        assert!(!old.is_empty() && old.len() <= MAX_SOURCES);
        let all = old.iter().flat_map(|block| self.samples[&block.id].clone());
        let some = all.filter(|(day, _)| new.range.contains(day * DAY_MS)).collect();
        self.blocks.retain(|block| !old.contains(block));
        self.list(new, some);
    }

    /// Compacts the raw blocks of a day.
    fn compact(&mut self, day: i64) {
        let all = self
            .blocks
            .iter()
            .filter(|b| b.resolution == 0 && plan::day_of(b.range) == Some(day * DAY_MS));
        let all: Vec<BlockEntry> = all.cloned().collect();
        if let (Some(data_version), 2..) = (all.iter().map(|b| b.data_version).max(), all.len()) {
            let entry =
                BlockEntry { range: all[0].range, data_version, ..block(0, 0, 1, size(&all), ALL) };
            self.replace(&all, entry);
        }
    }

    /// Merges the raw blocks of the week that contains `day`, if that week has ended and its raw
    /// samples are kept forever.
    fn merge_week(&mut self, day: i64) {
        let range = TimeRange::aligned(day * DAY_MS, WEEK_MS);
        let all = self.blocks.iter().filter(|b| b.resolution == 0 && b.range.overlaps(&range));
        let all: Vec<BlockEntry> = all.take(MAX_SOURCES).cloned().collect();
        if self.keep_raw == 0 && range.end < self.today * DAY_MS {
            let data_version = all.iter().map(|b| b.data_version).max().unwrap_or_default();
            let (min_time, max_time) = (range.start + 1, range.end);
            let merged = block(0, 0, 2, size(&all), ALL);
            self.replace(&all, BlockEntry { range, min_time, max_time, data_version, ..merged });
        }
    }

    fn days(&self) -> Days {
        let closed =
            if self.keep_raw == 0 { i64::MIN } else { (self.today - self.keep_raw) * DAY_MS };
        let deadlines =
            Deadlines { rolled_up: (self.today - 1) * DAY_MS, closed, rollups_expired: i64::MIN };
        Days::new(self.blocks.clone(), self.raw_horizon, deadlines)
    }

    /// Simulates one compactor run, during which late samples may arrive for the day `late`.
    fn round(&mut self, resolution: Resolution, late: Option<i64>) {
        let due = self.days().due(resolution);
        for DueDays { days, joined } in &due {
            for old in joined {
                self.rewritten += old.size();
                let parts = parts(old.range, days);
                assert!(parts.len() > 1, "splitting {old:?} yields a single part");
                let all = self.samples[&old.id].clone();
                self.version += 1;
                self.blocks.retain(|block| block != old);
                for range in parts {
                    let share =
                        (range.end - range.start) as f64 / (old.range.end - old.range.start) as f64;
                    let entry = BlockEntry {
                        range,
                        resolution: old.resolution,
                        source_version: old.source_version,
                        ..block(0, 0, 2, (old.size() as f64 * share) as u64, ALL)
                    };
                    let some = all.iter().copied().filter(|(day, _)| range.contains(day * DAY_MS));
                    self.list(entry, some.collect());
                }
            }
        }
        let (days, source_version) = (self.days(), self.version);
        for range in due.iter().flat_map(|due| due.days.clone()).collect::<BTreeSet<_>>() {
            let day = days.get(range.end).expect("the due day exists");
            let raw: Vec<BlockEntry> = day.readable().cloned().collect();
            let old: Vec<BlockEntry> =
                day.rollups_of(resolution).map(|b| BlockEntry::clone(b)).collect();
            assert!(old.iter().all(|b| day.contains(b)), "{old:?}");
            let samples = raw.iter().flat_map(|b| self.samples[&b.id].clone()).collect();
            let entry = BlockEntry {
                range,
                resolution: resolution.ms(),
                source_version,
                ..block(0, 0, 1, size(&raw) / 4, ALL)
            };
            self.built += entry.size();
            self.version += 1;
            self.blocks.retain(|block| !old.contains(block));
            self.list(entry, samples);
        }
        if let Some(day) = late {
            self.ship(day, LATE);
        }
        for pass in 0.. {
            assert!(pass < 9, "joining does not terminate: {:?}", self.blocks);
            let joins = self.days().joins(resolution, Some(source_version));
            if joins.is_empty() {
                break;
            }
            for job in joins.into_iter().flat_map(|join| plan::join_jobs(&join.blocks, u64::MAX)) {
                let (range, size) = (job.range, job.size());
                self.rewritten += size;
                let entry = BlockEntry {
                    range,
                    resolution: resolution.ms(),
                    source_version,
                    ..block(0, 0, 2, size, ALL)
                };
                self.replace(&job.blocks, entry);
            }
        }
    }

    /// Removes the raw blocks that are past their retention.
    fn expire(&mut self, resolutions: &[Resolution]) {
        let before = (self.today - self.keep_raw - 1) * DAY_MS;
        if self.keep_raw == 0 {
            return;
        }
        let days = self.days();
        for (end, day) in days.open(TimeRange::new(i64::MIN, before)) {
            assert!(
                resolutions.iter().all(|r| day.is_covered(*r, u64::MAX)),
                "day {end} is not covered by rollups"
            );
            self.raw_horizon = end;
            self.blocks.retain(|block| !day.raw.contains(block));
        }
    }

    /// Checks that rollups do not overlap and contain all raw samples that they claim to cover.
    fn check(&self, resolution: Resolution) {
        let all = || self.blocks.iter().filter(|block| block.resolution == resolution.ms());
        for rollup in all() {
            let contained = &self.samples[&rollup.id];
            let overlaps = |other: &&BlockEntry| other.range.overlaps(&rollup.range);
            assert_eq!(all().filter(overlaps).count(), 1, "{rollup:?} overlaps");
            let raw =
                self.blocks.iter().filter(|b| b.resolution == 0 && b.range.end > self.raw_horizon);
            for raw in raw.filter(overlaps).filter(|raw| raw.data_version <= rollup.source_version)
            {
                let is_within = |(day, _): &&(i64, u64)| rollup.range.contains(day * DAY_MS);
                assert!(
                    self.samples[&raw.id].iter().filter(is_within).all(|s| contained.contains(s)),
                    "{rollup:?} lacks samples of {raw:?}"
                );
            }
        }
    }
}

/// Ships one block per day, runs the planner, and returns the length of each rollup in days.
fn joined(resolution: Resolution, days: std::ops::RangeInclusive<i64>, keep_raw: i64) -> Vec<i64> {
    let mut history = History { today: days.end() + 1, keep_raw, ..History::default() };
    days.for_each(|day| history.ship(day, 100 * LATE));
    history.round(resolution, None);
    history.expire(&[resolution]);
    history.round(resolution, None);
    history.check(resolution);
    let mut rollups: Vec<TimeRange> =
        history.blocks.iter().filter(|b| b.resolution != 0).map(|b| b.range).collect();
    rollups.sort_unstable();
    rollups.iter().map(|range| (range.end - range.start) / DAY_MS).collect()
}

#[test]
fn daily_rollups_are_joined_into_weeks_and_quarters() {
    use Resolution::{FiveMinutes, Hour};
    assert_eq!(joined(FiveMinutes, 1..=16, 0), [7, 7, 1, 1]);
    assert_eq!(joined(FiveMinutes, 1..=36, 0), [28, 7, 1]);
    assert_eq!(joined(Hour, 1..=16, 0), [7, 7, 1, 1]);
    assert_eq!(joined(Hour, 1..=100, 0), [91, 7, 1, 1]);
    assert_eq!(joined(Hour, 1..=365, 0), [91, 91, 91, 91, 1]);
    // A week whose raw samples are expiring is not joined.
    let expiring = [7, 7, 1, 1, 1, 1, 1, 1, 1, 7, 1, 1];
    assert_eq!(joined(FiveMinutes, 1..=30, 10), expiring);
    // Weeks are aligned to the Unix epoch, even for days before the epoch.
    assert_eq!(joined(FiveMinutes, -8..=1, 0), [9, 1]);
}

#[test]
fn removing_days_splits_rollup_into_weeks_and_days() {
    let range = |range: (i64, i64)| TimeRange::new(range.0 * DAY_MS, range.1 * DAY_MS);
    let days = |parts: Vec<TimeRange>| {
        let parts = parts.into_iter().map(|part| (part.start / DAY_MS, part.end / DAY_MS));
        parts.collect::<Vec<_>>()
    };
    let without = |all, (from, to): (i64, i64)| {
        let removed = TimeRange::new(from * DAY_MS - 1, to * DAY_MS + 1);
        days(without_days(range(all), &removed.into()))
    };
    assert_eq!(
        without((0, 28), (8, 9)),
        [(0, 7), (10, 11), (11, 12), (12, 13), (13, 14), (14, 21), (21, 28)]
    );
    assert_eq!(without((7, 8), (7, 7)), []);
    let days = |all, due: &[i64]| {
        days(parts(range(all), &due.iter().map(|day| range((day - 1, *day))).collect::<Vec<_>>()))
    };
    assert_eq!(days((7, 10), &[8]), [(7, 8), (8, 9), (9, 10)]);
    assert_eq!(days((0, 28), &[]), [(0, 7), (7, 14), (14, 21), (21, 28)]);
    assert_eq!(days((5, 21), &[6]), [(5, 6), (6, 7), (7, 14), (14, 21)]);
}

/// A day is not rolled up again for a small block of late samples, or for a block of any size that
/// contains only exemplars.
#[test]
fn day_is_rolled_up_again_when_a_quarter_of_it_is_new() {
    let due = |late: BlockEntry| {
        let mut history = History { today: 3, ..History::default() };
        history.ship(1, 100 * LATE);
        history.round(Resolution::Hour, None);
        let (range, data_version) = (history.blocks[0].range, history.version + 1);
        history.list(BlockEntry { range, data_version, ..late }, BTreeSet::new());
        history.days().due(Resolution::Hour).len()
    };
    assert_eq!(due(block(0, 0, 0, 200 * LATE, ALL)), 0);
    assert_eq!(due(block(0, 0, 1, 30 * LATE, ALL)), 0);
    assert_eq!(due(block(0, 0, 1, 40 * LATE, ALL)), 1);
    assert_eq!(due(BlockEntry { samples: 0, ..block(0, 0, 1, 40 * LATE, ALL) }), 0);
}

/// Raw samples expire once their day is covered, so a missing hash range would lose data.
#[test]
fn day_is_not_covered_while_a_hash_range_has_no_rollup() {
    let is_covered = |hashes: &[(u64, u64)]| {
        let mut history = History { today: 3, ..History::default() };
        history.ship(1, LATE);
        for hashes in hashes {
            let (resolution, source_version) = (Resolution::Hour.ms(), history.version);
            let rollup = BlockEntry { resolution, source_version, ..block(0, 0, 1, 1, *hashes) };
            history.list(rollup, BTreeSet::new());
        }
        let days = history.days();
        let is_covered = days.get(DAY_MS).unwrap().is_covered(Resolution::Hour, u64::MAX);
        assert_eq!(days.due(Resolution::Hour).is_empty(), is_covered);
        is_covered
    };
    assert!(is_covered(&[UPPER, LOWER]));
    assert!(!is_covered(&[LOWER]) && !is_covered(&[UPPER]));
}

/// Returns a raw block whose samples fill `days`. `version` is its data version.
fn raw_block(days: Range<i64>, hashes: (u64, u64), version: u64) -> BlockEntry {
    let range = TimeRange::new(days.start * DAY_MS, days.end * DAY_MS);
    let (min_time, max_time) = (range.start + 1, range.end);
    BlockEntry { range, min_time, max_time, data_version: version, ..block(0, 0, 1, LATE, hashes) }
}

/// Returns a one-hour rollup that was built from catalog version 1.
fn hour_rollup(days: Range<i64>, hashes: (u64, u64)) -> BlockEntry {
    let resolution = Resolution::Hour.ms();
    BlockEntry { resolution, source_version: 1, ..raw_block(days, hashes, 1) }
}

fn quarantined(block: BlockEntry) -> BlockEntry {
    BlockEntry { quarantine_reason: Some("a file is missing".to_owned()), ..block }
}

/// Returns the days of `blocks` at a time when the first week is old enough for rollups.
fn first_week(blocks: impl IntoIterator<Item = BlockEntry>) -> Days {
    let mut history = History { today: 9, ..History::default() };
    for block in blocks {
        history.list(block, BTreeSet::new());
    }
    history.days()
}

/// Queries would use the joined rollup instead of reporting the quarantined block.
#[test]
fn week_is_not_joined_while_its_rollups_lack_samples_of_a_quarantined_block() {
    let joins = |missing_day: Option<i64>, version: u64| {
        let raw = [raw_block(0..7, LOWER, 1), quarantined(raw_block(0..7, UPPER, version))];
        let lower = (0..7).map(|day| hour_rollup(day..day + 1, LOWER));
        let upper = (0..7).filter(|day| Some(*day) != missing_day);
        let upper = upper.map(|day| hour_rollup(day..day + 1, UPPER));
        first_week(lower.chain(upper).chain(raw)).joins(Resolution::Hour, Some(2)).len()
    };
    assert_eq!(joins(None, 1), 1);
    assert_eq!(joins(Some(3), 1), 0, "one day lacks the hash range");
    assert_eq!(joins(None, 2), 0, "the block is newer than the rollups");
}

/// The joined rollup may be restored, and may be the only copy of the raw block's samples.
#[test]
fn quarantined_rollup_of_a_quarantined_block_is_not_removed_for_other_hash_ranges() {
    let raw = [raw_block(0..1, LOWER, 1), raw_block(1..2, LOWER, 1)];
    let damaged = [raw_block(0..1, UPPER, 1), hour_rollup(0..2, UPPER)].map(quarantined);
    assert_eq!(first_week(raw.into_iter().chain(damaged)).due(Resolution::Hour), []);
}

/// The days of a week can have rollups of different hash ranges.
#[test]
fn job_does_not_replace_a_rollup_that_exceeds_its_hash_range() {
    let quarter = u64::MAX / 4;
    let is_due = |other: (u64, u64)| {
        let raw = [raw_block(0..7, UPPER, 1), quarantined(raw_block(0..7, (0, quarter), 1))];
        let rollups = [hour_rollup(0..1, LOWER), hour_rollup(1..2, other)];
        let days = first_week(raw.into_iter().chain(rollups));
        days.get(WEEK_MS).unwrap().is_due(Resolution::Hour)
    };
    assert!(is_due(UPPER) && !is_due((quarter + 1, u64::MAX)));
}

/// Verifies the documented bound: a 13-week rollup is not rewritten for every late sample.
#[test]
fn late_samples_cause_bounded_rollup_rewrites() {
    for keep_raw in [0, 30] {
        let mut history = History { keep_raw, ..History::default() };
        for today in 1..200 {
            history.today = today;
            history.ship(today, 100 * LATE);
            // Every day, late samples arrive for a day of the last month and are compacted with it.
            let late = (today - today * 7 % 28).max(1);
            history.ship(late, LATE);
            history.compact(late);
            history.round(Resolution::Hour, None);
            history.expire(&[Resolution::Hour]);
        }
        history.check(Resolution::Hour);
        let factor = history.rewritten as f64 / history.built as f64;
        assert!(
            factor < 8.0,
            "write amplification is {factor} with a raw retention of {keep_raw} days"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..Default::default() })]

    /// Checks the invariants for arbitrary sequences of writes, compactions and rollups.
    #[test]
    fn rollups_contain_all_samples_that_they_cover(
        keep_raw in prop::sample::select(vec![0, 3, 12, 40]),
        resolution in prop::sample::select(vec![Resolution::FiveMinutes, Resolution::Hour]),
        steps in prop::collection::vec((0..4i64, 0..60i64, any::<[bool; 4]>(), 1..200 * LATE), 1..80),
    ) {
        let mut history = History { keep_raw, today: 1, ..History::default() };
        for (pass, ago, [compacts, merges, rolls, is_late], size) in steps {
            history.today += pass;
            // Samples older than the raw retention are refused.
            let ago = if keep_raw == 0 { ago } else { ago % keep_raw };
            let day = history.today - ago;
            history.ship(day, size);
            if compacts {
                history.compact(day);
            }
            if merges {
                history.merge_week(day);
            }
            if rolls {
                history.round(resolution, is_late.then_some(day));
                history.check(resolution);
                history.expire(&[resolution]);
            }
            history.check(resolution);
        }
        history.round(resolution, None);
        history.check(resolution);
    }
}
