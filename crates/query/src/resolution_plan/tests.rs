//! Tests that a resolution plan reads every point in time at exactly one resolution, and from the
//! correct blocks.

use std::collections::BTreeMap;

use proptest::prelude::*;
use ulid::Ulid;
use varve_block::{FileEntry, Provenance};
use varve_promql::source::Ranges;

use super::*;

pub(super) const MINUTE: i64 = 60_000;
pub(super) const HOUR: i64 = 60 * MINUTE;

/// A test block. It covers a range of hours, and either the whole series hash space or one half of
/// it.
#[derive(Clone, Copy, Debug)]
pub(super) struct TestBlock {
    hours: (i64, i64),
    half: Option<bool>,
    resolution: Resolution,
    level: u32,
    /// The `data_version` of a raw block, or the `source_version` of a rollup.
    version: u64,
}

impl TestBlock {
    pub(super) fn entry(self) -> BlockEntry {
        let (start, end) = (self.hours.0 * HOUR, self.hours.1 * HOUR);
        let half = u64::MAX / 2;
        let (min_hash, max_hash) = match self.half {
            None => (0, u64::MAX),
            Some(false) => (0, half),
            Some(true) => (half + 1, u64::MAX),
        };
        BlockEntry {
            version: 4,
            id: Ulid::nil(),
            range: TimeRange::new(start, end),
            min_time: start + 1,
            max_time: end,
            min_hash,
            max_hash,
            level: self.level,
            resolution: self.resolution.ms(),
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
            data_version: self.version,
            source_version: self.version,
            clean_version: 0,
            provenance: Default::default(),
            quarantine_reason: None,
            is_loss_acknowledged: false,
            missing_rollups: Vec::new(),
            files: BTreeMap::new(),
        }
    }
}

pub(super) fn raw(hours: (i64, i64), version: u64) -> TestBlock {
    TestBlock { hours, half: None, resolution: Resolution::Raw, level: 0, version }
}

pub(super) fn rollup(resolution: Resolution, hours: (i64, i64), version: u64) -> TestBlock {
    TestBlock { resolution, level: 1, ..raw(hours, version) }
}

/// Returns the time range and rollup requirements of a range selector of the given `length`. The
/// selector is evaluated `count` times, starting at `end` and `step` apart. All times are in
/// minutes.
fn ranges(end: i64, step: i64, count: usize, length: i64) -> (TimeRange, Rollups) {
    let count = if step == 0 { 1 } else { count };
    let last = end + step * (count as i64 - 1);
    let range = TimeRange::new((end - length.max(5)) * MINUTE - 1, last * MINUTE);
    let (end, step, length) = (end * MINUTE, step * MINUTE, length * MINUTE);
    let ranges = vec![Ranges { end, step, count, length }];
    (range, Rollups { coarsest: Resolution::Hour, ranges, ..Rollups::default() })
}

/// Converts time ranges to pairs of hours.
fn hours(times: &TimeRanges) -> Vec<(i64, i64)> {
    times.as_slice().iter().map(|t| (t.start / HOUR, t.end / HOUR)).collect()
}

#[test]
fn unaligned_range_edges_are_read_raw() {
    let blocks = [raw((0, 240), 5), rollup(Resolution::Hour, (0, 240), 5)].map(TestBlock::entry);
    let check = |(range, allowed): (TimeRange, Rollups), raw_horizon: i64, hour: &[(i64, i64)]| {
        let plan = ResolutionPlan::new(&blocks, &[], raw_horizon * HOUR, range, &allowed);
        assert_eq!(hours(&plan.hour), hour, "{allowed:?}");
    };
    // The range covers hours 80 to 100 and is aligned, so only the rollup is used. The plan also
    // includes hours 78 to 80, because the requested range starts 1 ms before hour 80.
    check(ranges(6000, 0, 1, 1200), 0, &[(78, 100)]);
    // A range that starts and ends in the middle of an hour.
    check(ranges(6010, 0, 1, 1200), 0, &[(80 + 2, 100)]);
    // One unaligned range per day, with and without expired raw samples.
    check(ranges(1450, 1440, 3, 1440), 0, &[(2, 24), (26, 48), (50, 72)]);
    check(ranges(1450, 1440, 3, 1440), 48, &[(0, 48), (50, 72)]);
    // A range starts or ends inside a rollup window in every two-hour period, so no rollup is used.
    check(ranges(1450, 60, 100, 60), 0, &[]);
}

#[test]
fn week_block_is_read_for_whole_days() {
    let blocks = [raw((0, 168), 5), rollup(Resolution::Hour, (0, 168), 5)].map(TestBlock::entry);
    let (range, allowed) = ranges(100 * 60 + 10, 0, 1, 70 * 60);
    let plan = ResolutionPlan::new(&blocks, &[], 0, range, &allowed);
    assert_eq!(hours(&plan.hour), [(48, 96)]);
    assert_eq!(hours(&plan.times(&blocks[0], range)), [(30, 48), (96, 100)]);
}

#[test]
fn samples_newer_than_the_rollup_are_read_raw() {
    let (range, allowed) = ranges(48 * 60, 0, 1, 46 * 60);
    let plan = |shapes: &[TestBlock]| {
        let blocks: Vec<BlockEntry> = shapes.iter().map(|shape| shape.entry()).collect();
        let plan = ResolutionPlan::new(&blocks, &[], 0, range, &allowed);
        let times = blocks.iter().map(|b| hours(&plan.times(b, range))).collect::<Vec<_>>();
        (hours(&plan.hour), times)
    };
    let (all, never) = (vec![(0, 48)], Vec::new());
    let old = [raw((0, 48), 5), rollup(Resolution::Hour, (0, 48), 5)];
    assert_eq!(plan(&old), (all.clone(), vec![never.clone(), all.clone()]));
    // A separate block of late samples is read in addition to the rollup. A compacted block that
    // contains late samples is read instead of the rollup.
    let late = raw((10, 12), 6);
    let got = plan(&[old[0], old[1], late]);
    assert_eq!(got, (all.clone(), vec![never, all, vec![(10, 12)]]));
    let got = plan(&[old[0], old[1], TestBlock { level: 1, ..late }]);
    let rest = vec![(0, 10), (12, 48)];
    assert_eq!(got, (rest.clone(), vec![vec![(10, 12)], rest, vec![(10, 12)]]));
    // A block compacted only from late samples replaces the rollup only if it is large relative to
    // the other raw blocks.
    let sized = |shape: TestBlock, size| {
        let file = FileEntry { size, footer_len: 0, footer_crc32c: 0 };
        let files = BTreeMap::from([("samples.parquet".to_owned(), file)]);
        BlockEntry { files, ..shape.entry() }
    };
    for (size, hour) in [(24, vec![(0, 48)]), (40, vec![(0, 10), (12, 48)])] {
        let late = sized(TestBlock { level: 1, ..late }, size);
        let blocks = [sized(old[0], 100), old[1].entry(), late];
        let plan = ResolutionPlan::new(&blocks, &[], 0, range, &allowed);
        assert_eq!(hours(&plan.hour), hour, "{size} of 100 bytes are late");
        assert_eq!(hours(&plan.times(&blocks[2], range)), [(10, 12)]);
    }
}

#[test]
fn raw_samples_are_read_where_a_rollup_lacks_the_needed_moments() {
    let mut blocks = [
        rollup(Resolution::Hour, (0, 24), 5),
        rollup(Resolution::Hour, (24, 48), 5),
        raw((0, 48), 5),
    ]
    .map(TestBlock::entry);
    blocks[1].lacks_moments = true;
    let plan = |needs, raw_horizon: i64| {
        let (range, allowed) = ranges(48 * 60, 0, 1, 46 * 60);
        ResolutionPlan::new(&blocks, &[], raw_horizon * HOUR, range, &Rollups { needs, ..allowed })
    };
    let sum = RollupNeeds { sum: true, ..RollupNeeds::default() };
    assert_eq!(hours(&plan(sum, 0).hour), [(0, 48)]);
    for needs in [RollupNeeds { squares: true, ..sum }, RollupNeeds { products: true, ..sum }] {
        assert_eq!(hours(&plan(needs, 24).hour), [(0, 24)]);
        // If the raw samples were lost, the kept samples substitute for the moments.
        assert_eq!(hours(&plan(needs, 48).hour), [(0, 48)]);
        assert!(plan(needs, 48).needs.samples);
    }
}

#[test]
fn rollups_are_not_coarser_than_the_imported_rollups_of_their_period() {
    use Resolution::{FiveMinutes, Hour};
    let provenance = Provenance::imported_rollup(Ulid::nil(), 1);
    let imported = |resolution, hours| BlockEntry {
        provenance: provenance.clone(),
        ..rollup(resolution, hours, 5).entry()
    };
    let own = [raw((0, 48), 5), rollup(Hour, (0, 48), 5), rollup(FiveMinutes, (0, 24), 5)];
    let imports = [imported(FiveMinutes, (12, 36)), imported(Hour, (0, 48))];
    let blocks = [&own.map(TestBlock::entry)[..], &imports].concat();
    let plan = |raw_horizon: i64| {
        let (range, allowed) = ranges(48 * 60, 0, 1, 46 * 60);
        let plan = ResolutionPlan::new(&blocks, &[], raw_horizon * HOUR, range, &allowed);
        (hours(&plan.hour), hours(&plan.five_minutes))
    };
    assert_eq!(plan(0), (vec![(0, 12), (36, 48)], vec![(12, 24)]));
    // Without raw samples, only the one-hour rollup remains for the second day.
    assert_eq!(plan(48), (vec![(0, 12), (24, 48)], vec![(12, 24)]));
}

fn shapes() -> impl Strategy<Value = Vec<TestBlock>> {
    // Generates consecutive rollups of one resolution, each whole or split into hash halves, with
    // optional gaps.
    let run = |resolution| {
        let one = (0i64..2, 1i64..14, proptest::option::weighted(0.4, 0u8..3), 4u64..7);
        proptest::collection::vec(one, 0..5).prop_map(move |all| {
            let (mut at, mut shapes) = (0, Vec::new());
            for (gap, length, halves, version) in all {
                let hours = (at + 2 * gap, at + 2 * (gap + length));
                at = hours.1;
                let whole = rollup(resolution, hours, version);
                let half = |upper| TestBlock { half: Some(upper), ..whole };
                match halves {
                    None => shapes.push(whole),
                    Some(0) => shapes.push(half(false)),
                    Some(_) => shapes.extend([half(false), half(true)]),
                }
            }
            shapes
        })
    };
    let raw = (0i64..30, 1i64..8, 1u64..8, 0u32..2).prop_map(|(at, length, version, level)| {
        TestBlock { level, ..raw((2 * at, 2 * (at + length)), version) }
    });
    (run(Resolution::FiveMinutes), run(Resolution::Hour), proptest::collection::vec(raw, 0..8))
        .prop_map(|(a, b, c)| a.into_iter().chain(b).chain(c).collect())
}

proptest! {
    #[test]
    fn every_timestamp_is_read_at_exactly_one_resolution(
        shapes in shapes(),
        (end, step, count, length) in (100i64..3000, 0i64..400, 1usize..12, 0i64..900),
        align in proptest::sample::select(vec![1i64, 5, 60]),
        expired in 0i64..20,
        coarsest in proptest::sample::select(Resolution::ALL.to_vec()),
        needs in proptest::sample::select(vec![RollupNeeds::default(), RollupNeeds { squares: true, ..RollupNeeds::default() }]),
        deleted in proptest::option::weighted(0.3, (0i64..60, 1i64..20, 4u64..8)),
    ) {
        let on = |minutes: i64| minutes / align * align;
        let (range, allowed) = ranges(on(end), on(step), count, on(length));
        let allowed = Rollups { coarsest, needs, ..allowed };
        let blocks: Vec<BlockEntry> = shapes.iter().map(|shape| shape.entry()).collect();
        let raw_horizon = 2 * expired * HOUR;
        let deletion = |(at, length, version): (i64, i64, u64)| {
            let range = TimeRange::new(at * HOUR, (at + length) * HOUR);
            Deletion { version, selectors: vec![Vec::new()], range }
        };
        let deletions: Vec<Deletion> = deleted.map(deletion).into_iter().collect();
        let plan = ResolutionPlan::new(&blocks, &deletions, raw_horizon, range, &allowed);
        for t in (range.start + 1..=range.end).step_by(5 * MINUTE as usize) {
            for hash in [0, u64::MAX] {
                let of = |resolution: Resolution| blocks.iter().filter(move |b| {
                    b.resolution == resolution.ms()
                        && b.range.contains(t)
                        && b.matches_hashes(hash, hash)
                });
                let read = |b: &&BlockEntry| plan.times(b, range).contains(t);
                let used: Vec<Resolution> =
                    ROLLUPS.into_iter().filter(|r| plan.of(*r).contains(t)).collect();
                prop_assert!(used.len() <= 1, "two resolutions are used at {t}");
                let chosen = used.first().copied().unwrap_or_default();
                for resolution in ROLLUPS {
                    let expected = if chosen == resolution { of(resolution).count() } else { 0 };
                    prop_assert_eq!(of(resolution).filter(read).count(), expected);
                }
                let is_expired = t <= raw_horizon;
                if chosen == Resolution::Raw {
                    prop_assert_eq!(of(Resolution::Raw).filter(read).count(), of(Resolution::Raw).count());
                    let other = ROLLUPS.into_iter().any(|r| of(r).count() > 0);
                    prop_assert!(!is_expired || !other, "no resolution is used at {t}");
                    continue;
                }
                // Every raw block with samples that are missing from the rollup must be read as
                // well.
                let known = of(chosen).map(|b| b.source_version).min();
                let late = of(Resolution::Raw).filter(|b| known.is_none_or(|source_version| b.data_version > source_version));
                prop_assert!(late.clone().all(|b| read(&b)), "late samples are missed at {t}");
                if !is_expired {
                    prop_assert_eq!(of(chosen).count(), 1);
                    prop_assert!(late.clone().all(|b| b.level == 0));
                    let window = chosen.window(t);
                    let allowed = allowed.with_checked_tails(chosen);
                    prop_assert!(allowed.unusable_ranges(chosen, window).is_empty(), "{window:?} is split by the query");
                    let older = |d: &Deletion| d.range.contains(t) && known.is_none_or(|source_version| source_version < d.version);
                    prop_assert!(!deletions.iter().any(older), "a rollup with deleted samples is used at {t}");
                }
            }
        }
    }
}
