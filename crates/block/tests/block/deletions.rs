//! Deletion tests. Deleted data must be absent from reads and from compacted blocks, and all other
//! data must remain.

use std::collections::{BTreeMap, BTreeSet};

use futures::TryStreamExt;
use proptest::prelude::*;
use varve_block::{BlockReader, FinishedBlock, Layout};
use varve_model::rollup::{Resolution, Rollup, RollupNeeds};
use varve_model::{
    Column, Deletion, Labels, MatchOp, Matcher, PageBuilder, TimeRange, TimeRanges, WINDOW_MS,
};

use crate::common::{self, Input, SMALL, WINDOW, run};
use crate::compact::{Fixture, any_series, read, read_with_deletions, reader};
use crate::rollups::{normalize, select};

const WITHOUT_MOMENTS: RollupNeeds =
    RollupNeeds { squares: false, products: false, ..RollupNeeds::ALL };

prop_compose! {
    /// Generates a deletion request. Version 0 means that the request predates the test blocks and
    /// does not apply to them.
    fn any_deletion()(
        name in proptest::option::of(0usize..3),
        instances in 0u8..8,
        (from, length) in (0i64..64, 0i64..64),
        version in 0u64..3,
    ) -> Deletion {
        let below = Matcher::new(MatchOp::Regex, "instance", &format!("[0-{instances}]")).expect("valid pattern");
        let name = name.map(|i| Matcher::equal("__name__", ["up", "a", "b"][i]));
        let range = TimeRange::new(from * WINDOW_MS / 16, (from + length) * WINDOW_MS / 16);
        Deletion { version, selectors: vec![name.into_iter().chain([below]).collect()], range }
    }
}

/// Returns the time ranges in which a series is not deleted.
fn undeleted(deletions: &[Deletion], labels: &Labels) -> TimeRanges {
    let applies = |d: &&Deletion| d.version > 0 && d.matches(labels);
    let deleted: TimeRanges = deletions.iter().filter(applies).map(|d| d.range).collect();
    TimeRanges::from(TimeRange::ALL).without(&deleted)
}

fn write(fixture: &mut Fixture, series: Vec<Input>, layout: Layout) -> FinishedBlock {
    let unique: BTreeMap<Labels, Input> =
        series.into_iter().map(|i| (i.labels.clone(), i)).collect();
    fixture.write_range(TimeRange::new(0, 4 * WINDOW_MS), unique.into_values().collect(), layout)
}

/// Returns the label sets, label names and `instance` values that a reader lists.
fn lists(reader: &BlockReader) -> (BTreeSet<Labels>, Vec<String>, Vec<String>) {
    let series = run(reader.series(Vec::new(), 0).try_collect::<Vec<_>>()).expect("series");
    let page = || PageBuilder::new("", usize::MAX, usize::MAX);
    let (mut names, mut values) = (page(), page());
    run(reader.label_names(Vec::new(), &mut names)).expect("names");
    run(reader.label_values("instance", Vec::new(), &mut values)).expect("values");
    let series = series.into_iter().flatten().collect();
    (series, names.into_page().values, values.into_page().values)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..Default::default() })]

    #[test]
    fn deleted_samples_are_absent_from_reads_and_compactions(
        series in proptest::collection::vec(any_series(), 1..12),
        deletions in proptest::collection::vec(any_deletion(), 1..4),
        small in any::<bool>(),
    ) {
        let layout = if small { SMALL } else { Layout::default() };
        let mut fixture = Fixture::new();
        let block = write(&mut fixture, series, layout);
        let blocks = [block];
        let mut expected = read(&blocks);
        expected.samples.retain(|labels, (floats, histograms)| {
            let undeleted = undeleted(&deletions, labels);
            *floats = std::mem::take(floats).within(&undeleted);
            *histograms = std::mem::take(histograms).within(&undeleted);
            !floats.is_empty() || !histograms.is_empty()
        });
        expected.exemplars.retain(|labels, exemplars| {
            let undeleted = undeleted(&deletions, labels);
            exemplars.retain(|exemplar| undeleted.contains(exemplar.timestamp));
            !exemplars.is_empty()
        });
        prop_assert_eq!(&read_with_deletions(&blocks, &deletions), &expected);

        let reader = reader(&blocks[0]).with_deletions(&deletions);
        let (all, names, values) = lists(&reader);
        let touched = |labels: &&Labels| undeleted(&deletions, labels) != TimeRange::ALL.into();
        let listed: BTreeSet<&Labels> = all.iter().filter(touched).collect();
        prop_assert_eq!(listed, expected.samples.keys().filter(touched).collect());
        let instances_listed: BTreeSet<&str> = all.iter().map(|labels| labels.get("instance")).collect();
        prop_assert_eq!(values.iter().map(String::as_str).collect::<BTreeSet<_>>(), instances_listed);
        prop_assert_eq!(names.is_empty(), all.is_empty());

        let outputs = fixture.compact_read(Resolution::Raw, &[reader], (u64::MAX, &[]), layout).expect("compact");
        let mut actual = read(&outputs);
        if outputs.is_empty() {
            expected.metadata.clear();
        }
        actual.samples.retain(|_, (floats, histograms)| !floats.is_empty() || !histograms.is_empty());
        prop_assert_eq!(&actual, &expected);
    }

    #[test]
    fn rollup_windows_with_deleted_samples_are_dropped(
        series in proptest::collection::vec(any_series(), 1..8),
        deletions in proptest::collection::vec(any_deletion(), 1..3),
        hour in any::<bool>(),
    ) {
        let resolution = if hour { Resolution::Hour } else { Resolution::FiveMinutes };
        let mut fixture = Fixture::new();
        let raw = [write(&mut fixture, series, SMALL)];
        let rolled = fixture.roll_up(resolution, &raw, u64::MAX, SMALL).expect("roll up").pop();
        let Some(rolled) = rolled else { return Ok(()) };
        // Ignore deletions outside the time span of the block's samples, because they do not apply
        // to the block.
        let deletions: Vec<Deletion> =
            deletions.into_iter().filter(|d| rolled.entry.overlaps(&d.range)).collect();
        let mut expected = BTreeMap::new();
        for (labels, (floats, histograms)) in read(&raw).samples {
            let undeleted = undeleted(&deletions, &labels);
            let all = Rollup { floats: floats.clone(), histograms: histograms.clone(), ..Rollup::default() };
            let extent = |t: i64| TimeRanges::from_iter(all.extent(resolution.window(t)));
            let is_whole = |t: i64| extent(t).without(&undeleted).is_empty();
            let mut rollup = Rollup::default();
            rollup.extend(resolution, &floats.filter_times(is_whole), &histograms.filter_times(is_whole));
            expected.insert(labels, normalize(rollup));
        }
        expected.retain(|_, rollup| *rollup != Rollup::default());
        let strip = |mut all: BTreeMap<Labels, Rollup>| {
            for w in all.values_mut().map(|rollup| &mut rollup.windows) {
                for column in [&mut w.squares, &mut w.ages, &mut w.age_squares, &mut w.products] {
                    column.clear();
                }
            }
            all
        };
        let expected = strip(expected);
        let reader = reader(&rolled).with_deletions(&deletions);
        prop_assert_eq!(&select(&reader, TimeRange::ALL, WITHOUT_MOMENTS), &expected);
        prop_assert_eq!(lists(&reader).0, expected.keys().cloned().collect());
        let outputs = fixture.compact_read(resolution, &[reader], (u64::MAX, &[]), SMALL).expect("compact");
        let actual = outputs.first().map(|block| select(&crate::compact::reader(block), TimeRange::ALL, WITHOUT_MOMENTS));
        prop_assert_eq!(&actual.unwrap_or_default(), &expected);
    }
}

#[test]
fn batches_with_deletions_store_shared_labels_once() {
    let long = "x".repeat(4000);
    let series = |i: usize| {
        let labels = common::labels(&[("__name__", "m"), ("i", &i.to_string()), ("long", &long)]);
        common::floats(labels, &[1000], |_| 1.0)
    };
    let mut fixture = Fixture::new();
    let block = write(&mut fixture, (0..2000).map(series).collect(), Layout::default());
    let selectors = vec![vec![Matcher::equal("i", "7")]];
    let reader =
        reader(&block).with_deletions(&[Deletion { version: 1, selectors, range: WINDOW }]);
    let batches = reader.select_batches(Vec::new(), WINDOW.into(), [].into(), [].into());
    let batches: Vec<_> = run(batches.try_collect()).expect("select");
    assert_eq!(batches.iter().map(|batch| batch.len()).sum::<usize>(), 1999);
    let bytes: usize = batches.iter().map(|batch| batch.memory()).sum();
    assert!(bytes < 1 << 20, "{bytes} bytes");
}
