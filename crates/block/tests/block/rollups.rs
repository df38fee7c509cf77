//! Rollup tests. Rollups built from any grouping of raw blocks must equal the rollup that
//! `varve_model` computes in memory from all samples.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::TryStreamExt;
use proptest::prelude::*;
use varve_block::{BlockReader, CompactTarget, FinishedBlock, Layout};
use varve_model::rollup::{Resolution, Rollup, RollupNeeds, Windows};
use varve_model::{FloatSamples, HistogramSamples, Labels, ResetHint, TimeRange, WINDOW_MS};

use crate::common::{Input, SMALL, labels, run};
use crate::compact::{Fixture, push, read, reader};

const DAY: i64 = 12 * WINDOW_MS;
/// The sample interval, which gives ten samples per five-minute window.
const STEP: i64 = 30_000;

/// A generated series: a number for its label, the index of its first scrape, its (scrape index,
/// value) samples, and a number that selects the sample type.
type RawSeries = (u8, i64, Vec<(i64, u8)>, u8);

prop_compose! {
    /// Generates a counter, a gauge or a mixed series that covers part of a day.
    fn any_series()(
        name in 0u8..5,
        kind in 0u8..4,
        from in 0i64..2880, len in 0i64..400,
        values in proptest::collection::vec(0u8..32, 400),
    ) -> RawSeries {
        let samples = (0..len).map(|i| (from + i, values[i as usize]));
        (name, from, samples.filter(|(at, _)| *at < 2880).collect(), kind)
    }
}

/// Builds the series for day `number`.
fn day(number: i64, all: Vec<RawSeries>) -> Vec<Input> {
    let mut out: BTreeMap<u8, Input> = BTreeMap::new();
    for (name, from, samples, kind) in all {
        let labels = labels(&[("__name__", "m"), ("i", &name.to_string())]);
        let mut series = Input { labels, ..Input::default() };
        for (at, value) in samples {
            let time = number * DAY + (at + 1) * STEP - i64::from(name % 2) * 7;
            match kind {
                0 => series.floats.push(time, (at - from) as f64, from),
                1 => series.floats.push(time, f64::from(value) / 10.0, 0),
                2 => push(&mut series, time, value % 16, i64::from(value / 16)),
                // Histograms with varying counts and layouts.
                _ => push(&mut series, time, 8 + value % 5, 0),
            }
        }
        out.insert(name, series);
    }
    out.into_values().collect()
}

fn any_needs() -> impl Strategy<Value = RollupNeeds> {
    proptest::array::uniform8(any::<bool>()).prop_map(|n| RollupNeeds {
        samples: n[0],
        changes: n[1],
        min: n[2],
        max: n[3],
        sum: n[4],
        squares: n[5],
        products: n[6],
        decreases: n[7],
    })
}

/// Returns the expected result of reading `all`: the windows that overlap `range`, with only the
/// samples and columns in `needs`.
fn part(all: &Rollup, resolution: Resolution, range: TimeRange, needs: RollupNeeds) -> Rollup {
    let w = &all.windows;
    let subset: Vec<usize> = (0..w.len()).filter(|i| w.ranges[*i].overlaps(&range)).collect();
    fn pick<T: Copy>(column: &[T], subset: &[usize], needed: bool) -> Vec<T> {
        if !needed || column.is_empty() {
            Vec::new()
        } else {
            subset.iter().map(|i| column[*i]).collect()
        }
    }
    let within = |t: &i64| resolution.window(*t).overlaps(&range);
    let histograms = |all: &HistogramSamples, needed: bool| {
        let mut out = HistogramSamples::default();
        for (i, t) in all.times.iter().enumerate().filter(|(_, t)| needed && within(t)) {
            out.push(*t, Arc::clone(&all.values[i]), all.start(i));
        }
        out
    };
    let mut floats = FloatSamples::default();
    for (i, t) in all.floats.times.iter().enumerate().filter(|(_, t)| needs.samples && within(t)) {
        floats.push(*t, all.floats.values[i], all.floats.start(i));
    }
    Rollup {
        floats,
        histograms: histograms(&all.histograms, needs.samples || needs.sum),
        windows: Windows {
            ranges: pick(&w.ranges, &subset, true),
            floats: pick(&w.floats, &subset, true),
            histograms: pick(&w.histograms, &subset, true),
            changes: pick(&w.changes, &subset, needs.changes),
            decreases: pick(&w.decreases, &subset, needs.decreases),
            reset_corrections: pick(&w.reset_corrections, &subset, needs.decreases),
            min: pick(&w.min, &subset, needs.min || needs.sum),
            max: pick(&w.max, &subset, needs.max),
            sum: pick(&w.sum, &subset, needs.sum),
            squares: pick(&w.squares, &subset, needs.squares),
            ages: pick(&w.ages, &subset, needs.products),
            age_squares: pick(&w.age_squares, &subset, needs.products),
            products: pick(&w.products, &subset, needs.products),
            histogram_sums: histograms(&w.histogram_sums, needs.sum),
            is_imported: false,
        },
    }
}

/// Normalizes a rollup for comparison by clearing derived counter reset hints and all-zero start
/// timestamps.
pub(crate) fn normalize(mut rollup: Rollup) -> Rollup {
    for h in rollup.histograms.values.iter_mut().filter(|h| h.reset_hint != ResetHint::Gauge) {
        Arc::make_mut(h).reset_hint = ResetHint::Unknown;
    }
    for starts in [&mut rollup.floats.starts, &mut rollup.histograms.starts] {
        if starts.iter().all(|s| *s == 0) {
            starts.clear();
        }
    }
    rollup
}

pub(crate) fn select(
    reader: &BlockReader,
    range: TimeRange,
    needs: RollupNeeds,
) -> BTreeMap<Labels, Rollup> {
    let actual = run(reader.select_rollups(Vec::new(), range, needs).try_collect::<Vec<_>>());
    let mut out = BTreeMap::new();
    for series in actual.expect("select").into_iter().flatten() {
        let rollup = series.decode(range).expect("decode");
        out.insert(series.labels, normalize(rollup));
    }
    out.retain(|_, rollup| *rollup != Rollup::default());
    out
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..Default::default() })]

    #[test]
    fn stored_rollups_equal_rollups_computed_in_memory(
        days in proptest::collection::vec(proptest::collection::vec(any_series(), 1..6), 1..4),
        hour in any::<bool>(),
        together in any::<bool>(),
        small in any::<bool>(),
        cut in 0i64..3,
        queries in proptest::collection::vec((0i64..96, 0i64..96, any_needs()), 1..6),
    ) {
        let resolution = if hour { Resolution::Hour } else { Resolution::FiveMinutes };
        let layout = if small { SMALL } else { Layout::default() };
        let mut fixture = Fixture::new();
        let raw: Vec<FinishedBlock> = (0..).zip(days).map(|(number, series)| {
            let range = TimeRange::new(number * DAY, (number + 1) * DAY);
            fixture.write_range(range, day(number, series), layout)
        }).collect();
        let mut expected = BTreeMap::new();
        for (labels, (floats, histograms)) in read(&raw).samples {
            let mut rollup = Rollup::default();
            rollup.extend(resolution, &floats, &histograms);
            expected.insert(labels, normalize(rollup));
        }
        let mut outputs = Vec::new();
        for subset in raw.chunks(if together { raw.len() } else { 1 }) {
            outputs.extend(fixture.roll_up(resolution, subset, u64::MAX, layout).expect("roll up"));
        }
        prop_assert!(outputs.iter().all(|block| block.entry.sources.is_empty()));
        let joined = fixture.roll_up(resolution, &outputs, u64::MAX, layout).expect("join");
        prop_assert_eq!(joined.len(), usize::from(!expected.is_empty()));
        // Split the rollup by day, then join the parts again.
        let days = [(0, cut), (cut, cut + 1), (cut + 1, 4)].map(|(a, b)| TimeRange::new(a * DAY, b * DAY));
        let parts = fixture.divide(resolution, &joined, (u64::MAX, &days), layout).expect("cut");
        for part in &parts {
            prop_assert!(days.iter().any(|day| day.start <= part.entry.range.start && part.entry.range.end <= day.end));
            prop_assert!(part.entry.range.start < part.entry.min_time && part.entry.max_time <= part.entry.range.end);
        }
        let again = fixture.roll_up(resolution, &parts, u64::MAX, layout).expect("join again");
        prop_assert_eq!(again.len(), joined.len());
        let joined = if cut == 0 { joined } else { again };
        for block in &joined {
            let reader = reader(block);
            for (from, len, needs) in &queries {
                let range = TimeRange::new(from * DAY / 32, (from + len) * DAY / 32);
                let actual = select(&reader, range, *needs);
                let mut expected_parts = BTreeMap::new();
                for (labels, rollup) in &expected {
                    let part = normalize(part(rollup, resolution, range, *needs));
                    if part != Rollup::default() {
                        expected_parts.insert(labels.clone(), part);
                    }
                }
                prop_assert_eq!(actual, expected_parts, "{:?} {:?}", range, needs);
            }
        }
    }
}

#[test]
fn building_all_resolutions_at_once_equals_building_each_separately() {
    let mut fixture = Fixture::new();
    let series = |first: i64| {
        let one = |n: u8| {
            let value = |i: i64| ((i * 7 + i64::from(n)) % 32) as u8;
            (n, first, (first..first + 700).map(|i| (i, value(i))).collect(), n % 4)
        };
        day(0, (0..20).map(one).collect())
    };
    let range = TimeRange::new(0, DAY);
    let blocks = [0, 500].map(|first| fixture.write_range(range, series(first), SMALL));
    let readers: Vec<BlockReader> = blocks.iter().map(reader).collect();
    // Choose a size limit that splits each of the three resolutions into eight blocks. Writing that
    // many blocks takes more than one pass over the sources.
    let bytes = blocks.iter().map(|block| block.entry.size()).sum::<u64>() / 8 + 1;
    let target = |resolution| CompactTarget { resolution, ..Default::default() };
    let all = fixture.make(Resolution::ALL.map(target).to_vec(), &readers, bytes, SMALL);
    let mut separate = Vec::new();
    for resolution in Resolution::ALL {
        separate
            .extend(fixture.make(vec![target(resolution)], &readers, bytes, SMALL).expect("one"));
    }
    let content = |blocks: Vec<FinishedBlock>| -> Vec<_> {
        blocks.into_iter().map(|b| (b.meta.resolution, b.meta.min_hash, b.meta.files)).collect()
    };
    assert!(separate.len() > varve_block::MAX_OUTPUTS_PER_PASS);
    assert_eq!(content(all.expect("all")), content(separate));
}

#[test]
fn rollup_without_moments_has_all_other_columns_also_after_a_join() {
    let (mut fixture, resolution) = (Fixture::new(), Resolution::Hour);
    let mut build = |number: i64, kinds: u8, lacks_moments: bool| {
        let one = |n: u8| (n, 0, (0..400).map(|i| (i, (i / 20) as u8)).collect(), n);
        let range = TimeRange::new(number * DAY, (number + 1) * DAY);
        let raw = fixture.write_range(range, day(number, (0..kinds).map(one).collect()), SMALL);
        let mut rollup = fixture.roll_up(resolution, &[raw], u64::MAX, SMALL).expect("roll up");
        // Rewriting a block with this flag produces a rollup as release 0.1.0 wrote it.
        rollup[0].entry.lacks_moments = lacks_moments;
        fixture.roll_up(resolution, &rollup, u64::MAX, SMALL).expect("rewrite").remove(0)
    };
    // The first two kinds of series have only floats, so they need no histogram sums.
    assert!(!build(0, 2, true).entry.files.contains_key("sums.parquet"));
    let (first, complete, partial) = (build(0, 4, false), build(1, 4, false), build(1, 4, true));
    let mut join = |second: FinishedBlock| {
        let blocks = [first.clone(), second];
        fixture.roll_up(resolution, &blocks, u64::MAX, SMALL).expect("join").remove(0)
    };
    let (complete, partial) = (join(complete), join(partial));
    assert!(partial.entry.lacks_moments && !complete.entry.lacks_moments);
    let others = RollupNeeds { squares: false, products: false, ..RollupNeeds::ALL };
    let expected = select(&reader(&complete), TimeRange::ALL, others);
    assert!(expected.values().any(|rollup| !rollup.windows.histogram_sums.is_empty()));
    assert_eq!(select(&reader(&partial), TimeRange::ALL, RollupNeeds::ALL), expected);
}
