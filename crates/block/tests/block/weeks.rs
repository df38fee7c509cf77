//! Tests of week blocks, whose rows cover a day.

use futures::TryStreamExt;
use proptest::prelude::*;
use varve_block::{FinishedBlock, Layout};
use varve_model::rollup::Resolution;
use varve_model::{
    DAY_MS, Deletion, Exemplar, Labels, Matcher, PageBuilder, TimeRange, WEEK_MS, WINDOW_MS,
};

use crate::common::{Input, SMALL, floats, histogram, labels, run, select};
use crate::compact::{Fixture, any_series, read, read_with_deletions, reader};

pub(crate) const WEEK: TimeRange = TimeRange { start: 0, end: WEEK_MS };

fn day(number: i64) -> TimeRange {
    TimeRange::new(number * DAY_MS, (number + 1) * DAY_MS)
}

fn pod(name: &str) -> Labels {
    labels(&[("__name__", "load"), ("pod", name)])
}

/// Returns a counter with a sample every `interval` milliseconds of `range`.
fn counter(name: &str, range: TimeRange, interval: i64) -> Input {
    let times: Vec<i64> = (range.start + interval..=range.end).step_by(interval as usize).collect();
    floats(pod(name), &times, |t| (t / 1000 + t / interval % 7) as f64)
}

fn compact(
    fixture: &mut Fixture,
    blocks: &[FinishedBlock],
    periods: &[TimeRange],
) -> Vec<FinishedBlock> {
    fixture.divide(Resolution::Raw, blocks, (u64::MAX, periods), SMALL).expect("compact")
}

/// Returns the number of rows of each series.
fn rows(block: &FinishedBlock) -> Vec<usize> {
    let series = select(&reader(block), &[], TimeRange::ALL).expect("select");
    series.iter().map(|series| series.chunks.len()).collect()
}

/// Returns a week block with one pod that lives all week, and one pod for each day.
fn week_with_daily_pods(fixture: &mut Fixture) -> FinishedBlock {
    let mut inputs = vec![counter("all", WEEK, WINDOW_MS / 4)];
    inputs.extend((0..7).map(|n| counter(&n.to_string(), day(n), WINDOW_MS / 4)));
    fixture.write_range(WEEK, inputs, SMALL)
}

#[test]
fn only_sparse_floats_get_day_rows() {
    let mut fixture = Fixture::new();
    let mut mixed = counter("c", day(0), 600_000);
    mixed.histograms.push(1, histogram(1), 0);
    let first = vec![counter("a", day(0), 15_000), counter("b", day(0), 10_000), mixed];
    let days = [(0, first), (6, vec![counter("a", day(6), 600_000)])]
        .map(|(n, inputs)| fixture.write_range(day(n), inputs, SMALL));
    let week = compact(&mut fixture, &days, &[]);
    assert!(week[0].entry.is_raw_week());
    assert_eq!((rows(&days[0]), rows(&week[0])), (vec![12, 12, 13], vec![2, 12, 13]));

    let split = compact(&mut fixture, &week, &Vec::from_iter((0..7).map(day)));
    assert_eq!(Vec::from_iter(split.iter().map(rows)), days.each_ref().map(rows));
}

#[test]
fn week_block_is_smaller_than_its_days() {
    let mut fixture = Fixture::new();
    let days = Vec::from_iter((0..7).map(|n| {
        let inputs = (0..200).map(|id| counter(&id.to_string(), day(n), 600_000));
        fixture.write_range(day(n), inputs.collect(), Layout::default())
    }));
    let week = fixture.roll_up(Resolution::Raw, &days, u64::MAX, Layout::default());
    let size = |blocks: &[FinishedBlock]| blocks.iter().map(|b| b.entry.size()).sum::<u64>();
    let (before, after) = (size(&days), size(&week.expect("compact")));
    assert!(after < before / 2, "{before} bytes became {after}");
}

#[test]
fn deletion_removes_single_samples_from_a_day_row() {
    let mut fixture = Fixture::new();
    let week = [week_with_daily_pods(&mut fixture)];
    let range = TimeRange::between(DAY_MS + WINDOW_MS, DAY_MS + WINDOW_MS);
    let deletion =
        Deletion { version: 1, selectors: vec![vec![Matcher::equal("pod", "1")]], range };
    let mut expected = read(&week).samples[&pod("1")].0.times.clone();
    expected.retain(|time| !range.contains(*time));
    assert_eq!(expected.len(), 47);
    assert_eq!(read_with_deletions(&week, &[deletion]).samples[&pod("1")].0.times, expected);
}

#[test]
fn short_lookups_return_only_the_series_of_their_days() {
    let mut fixture = Fixture::new();
    let week = week_with_daily_pods(&mut fixture);
    let pods = |range: TimeRange| {
        let (reader, load) = (reader(&week).during(range), Matcher::equal("__name__", "load"));
        let series: Vec<Labels> = run(reader.series(vec![load.clone()], 0).try_concat()).unwrap();
        let mut values = PageBuilder::default();
        run(reader.label_values("pod", vec![load], &mut values)).expect("values");
        let values = values.into_page().values;
        assert_eq!(series, Vec::from_iter(values.iter().map(|name| pod(name))));
        values
    };
    assert_eq!(pods(TimeRange::window(3 * DAY_MS)), ["2", "all"]);
    assert_eq!(pods(TimeRange::between(3 * DAY_MS, 3 * DAY_MS + 1)), ["2", "3", "all"]);
    assert_eq!(pods(TimeRange::new(3 * DAY_MS, 10 * DAY_MS)).len(), 8);
}

#[test]
fn short_lookup_omits_a_series_whose_samples_of_that_day_are_deleted() {
    let mut fixture = Fixture::new();
    let week = week_with_daily_pods(&mut fixture);
    let pods = |deleted: TimeRange, range: TimeRange| {
        let selectors = vec![vec![Matcher::equal("pod", "all")]];
        let deletion = Deletion { version: 1, selectors, range: deleted };
        let reader = reader(&week).with_deletions([&deletion]).during(range);
        let series: Vec<Labels> = run(reader.series(Vec::new(), 0).try_concat()).unwrap();
        series
    };
    assert_eq!(pods(day(2), day(2)), [pod("2")]);
    assert_eq!(pods(TimeRange::new(2 * DAY_MS + 1, 3 * DAY_MS), day(2)), [pod("2")]);
    assert_eq!(pods(TimeRange::window(3 * DAY_MS), day(2)), [pod("2"), pod("all")]);
    assert_eq!(pods(day(2), day(3)), [pod("3"), pod("all")]);
}

#[test]
fn estimate_of_a_short_select_counts_the_bytes_of_whole_rows() {
    let mut fixture = Fixture::new();
    let reader = reader(&week_with_daily_pods(&mut fixture));
    let estimate = |range| run(reader.estimate(Vec::new(), range)).expect("estimate");
    let (short, whole) = (estimate(TimeRange::window(3 * DAY_MS)), estimate(day(2)));
    assert_eq!((short.bytes, short.samples, whole.samples), (whole.bytes, 8, 96));
    let trimmed = estimate(TimeRange::new(3 * DAY_MS - 3_600_000, 3 * DAY_MS));
    assert!(trimmed.bytes < whole.bytes / 16, "{trimmed:?} {whole:?}");
}

/// Moves the samples and exemplars of `inputs` to the given day, and removes duplicate series.
fn moved(mut inputs: Vec<Input>, number: i64) -> Vec<Input> {
    inputs.sort_by(|a, b| a.labels.cmp(&b.labels));
    inputs.dedup_by(|a, b| a.labels == b.labels);
    for Input { floats, histograms, exemplars, .. } in &mut inputs {
        let times = floats.times.iter_mut().chain(&mut histograms.times);
        let times = times.chain(exemplars.iter_mut().map(|Exemplar { timestamp, .. }| timestamp));
        times.for_each(|time| *time += number * DAY_MS);
    }
    inputs
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, failure_persistence: None, ..Default::default() })]

    #[test]
    fn merging_late_samples_and_splitting_preserve_the_content(
        [first, last, late] in prop::array::uniform3(prop::collection::vec(any_series(), 1..6)),
    ) {
        let mut fixture = Fixture::new();
        let blocks = [(first, 0), (last, 6), (late, 6)]
            .map(|(inputs, n)| fixture.write_range(day(n), moved(inputs, n), SMALL));
        let expected = read(&blocks);
        let mut week = compact(&mut fixture, &blocks[..2], &[]);
        week.push(blocks[2].clone());
        let week = compact(&mut fixture, &week, &[]);
        let days = compact(&mut fixture, &week, &Vec::from_iter((0..7).map(day)));
        for actual in [read(&week), read(&days)] {
            prop_assert_eq!(&actual.samples, &expected.samples);
            prop_assert_eq!(&actual.exemplars, &expected.exemplars);
        }
        for FinishedBlock { entry, .. } in &days {
            prop_assert!(entry.range.contains(entry.min_time) && entry.range.contains(entry.max_time));
        }
    }
}
