//! Round-trip tests with random series, matchers and time ranges.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::TryStreamExt;
use proptest::prelude::*;
use varve_block::{Layout, SeriesExemplars};
use varve_model::{
    Exemplar, FloatSamples, HistogramSamples, Labels, MatchOp, Matcher, PageBuilder, TimeRange,
    WINDOW_MS, stale_nan,
};

use crate::common::{
    Input, SMALL, WINDOW, floats, histogram, labels, matches, naive, query, reader, run, select,
    without_hints, write, write_as,
};

const NAMES: [&str; 8] =
    ["__name__", "cluster", "job", "Job", "JOB", "http.code", "ünïcode", "instance"];
const VALUES: [&str; 7] = ["", "a", "b", "ab", "node-1", "x y\n\"", "ü"];

fn any_labels() -> impl Strategy<Value = Labels> {
    let pair = (0..NAMES.len(), 0..VALUES.len());
    proptest::collection::vec(pair, 0..6).prop_map(|pairs| {
        let pairs: BTreeMap<&str, &str> =
            pairs.into_iter().map(|(n, v)| (NAMES[n], VALUES[v])).collect();
        Labels::from_pairs(pairs).expect("unique names")
    })
}

/// Returns the first `count` scrape timestamps of a target. Series of the same target therefore
/// share all or some of their timestamps.
fn times(target: u8, count: usize) -> Vec<i64> {
    let step = 3 * WINDOW_MS / 200;
    (0..count as i64).map(|i| 1 + i64::from(target) * 7 + i * step).collect()
}

prop_compose! {
    fn any_input()(
        labels in any_labels(),
        target in 0u8..3,
        count in 0usize..200,
        late in prop_oneof![Just(0usize), 0usize..60],
        values in proptest::collection::vec(prop_oneof![
            Just(0.0), Just(stale_nan()), Just(f64::NAN), Just(-0.0), any::<f64>(), Just(1e9),
        ], 200),
        starts in proptest::collection::vec(prop_oneof![4 => Just(0i64), 1 => 0i64..99], 200),
        kinds in proptest::collection::vec(prop_oneof![Just(0u8), Just(1u8)], 3),
        exemplars in proptest::collection::vec((1i64..3 * WINDOW_MS, any_labels()), 0..3),
    ) -> Input {
        let (mut floats, mut histograms) = (FloatSamples::default(), HistogramSamples::default());
        for (i, t) in times(target, count).into_iter().enumerate().skip(late) {
            match kinds[i % 3] {
                0 => floats.push(t, values[i], starts[i]),
                _ => histograms.push(t, histogram(i as u64), starts[i]),
            }
        }
        let exemplars = exemplars
            .into_iter()
            .map(|(timestamp, labels)| Exemplar { labels, value: 0.5, timestamp })
            .collect();
        Input { labels, floats, histograms, exemplars }
    }
}

fn any_matcher() -> impl Strategy<Value = Matcher> {
    let op = prop_oneof![
        Just(MatchOp::Equal),
        Just(MatchOp::NotEqual),
        Just(MatchOp::Regex),
        Just(MatchOp::NotRegex),
    ];
    let name = prop_oneof![8 => 0..NAMES.len(), 1 => Just(usize::MAX)];
    const PATTERNS: [&str; 10] =
        ["|a", "a.*", ".*", ".+", "(a|b)?", "a|b", "node-[0-9]", "", "a", "ü"];
    let value = proptest::sample::select(PATTERNS.as_slice());
    (op, name, value).prop_map(|(op, name, value)| {
        let name = NAMES.get(name).copied().unwrap_or("absent");
        Matcher::new(op, name, value).expect("valid pattern")
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..Default::default() })]

    #[test]
    fn block_reads_match_naive_filtering_of_the_input(
        small in any::<bool>(),
        inputs in proptest::collection::vec(any_input(), 0..24),
        queries in proptest::collection::vec(
            (proptest::collection::vec(any_matcher(), 0..4), 0i64..100, 0i64..100), 1..8),
    ) {
        let mut unique: BTreeMap<Labels, Input> = BTreeMap::new();
        unique.extend(inputs.into_iter().map(|i| (i.labels.clone(), i)));
        let mut inputs: Vec<Input> = unique.into_values().collect();
        let dir = tempfile::tempdir().expect("dir");
        let layout = if small { SMALL } else { Layout::default() };
        let range = TimeRange::new(0, 3 * WINDOW_MS);
        let block = write_as(dir.path(), range, &mut inputs, layout);
        let written: Vec<&Input> = inputs.iter().filter(|i| {
            !i.floats.is_empty() || !i.histograms.is_empty() || !i.exemplars.is_empty()
        }).collect();
        prop_assert_eq!(block.meta.counts.series as usize, written.len());
        let reader = reader(&block, dir.path());
        for (matchers, from, len) in queries {
            let range = TimeRange::new(from * WINDOW_MS / 33, (from + len) * WINDOW_MS / 33);
            let actual = query(&reader, &matchers, range).expect("query");
            let expected = naive(&inputs, &matchers, range);
            prop_assert_eq!(
                without_hints(actual), without_hints(expected), "{:?}", matchers);
            for s in select(&reader, &matchers, range).expect("select") {
                prop_assert!(s.chunks.iter().all(|c| c.view().overlaps(&range)));
            }
            let expected: Vec<Labels> = written.iter()
                .filter(|i| matches(&i.labels, &matchers)).map(|i| i.labels.clone()).collect();
            check_labels(&reader, &matchers, &expected);
            let estimate = run(reader.estimate(matchers.clone(), TimeRange::ALL)).expect("estimate");
            if block.meta.counts.samples > 0 {
                prop_assert_eq!(estimate.series as usize, expected.len(), "{:?}", matchers);
                let all = expected.len() == written.len();
                prop_assert!(!all || estimate.samples == block.meta.counts.samples);
            }
            let usage = run(reader.usage(matchers.clone(), TimeRange::ALL.into()).try_concat());
            let usage = usage.expect("usage");
            let with_samples: Vec<(&Labels, u64)> = written.iter()
                .filter(|i| matches(&i.labels, &matchers))
                .map(|i| (&i.labels, (i.floats.len() + i.histograms.len()) as u64))
                .filter(|(_, samples)| *samples > 0)
                .collect();
            let reported: Vec<_> = usage.iter().map(|(labels, e)| (labels, e.samples)).collect();
            prop_assert_eq!(reported, with_samples, "{:?}", matchers);
            let actual = run(reader.exemplars(vec![matchers.clone()], range)).expect("exemplars");
            prop_assert_eq!(actual, naive_exemplars(&written, &matchers, range));
        }
    }
}

fn naive_exemplars(
    inputs: &[&Input],
    matchers: &[Matcher],
    range: TimeRange,
) -> Vec<SeriesExemplars> {
    let in_range = |i: &&Input| {
        let mut exemplars = i.exemplars.clone();
        exemplars.sort_by_key(|e| e.timestamp);
        exemplars.retain(|e| range.contains(e.timestamp));
        SeriesExemplars { labels: i.labels.clone(), exemplars }
    };
    let matching = inputs.iter().filter(|i| matches(&i.labels, matchers)).map(in_range);
    matching.filter(|s| !s.exemplars.is_empty()).collect()
}

/// Checks the series, label name and label value listings against `expected`, with and without
/// pagination.
fn check_labels(reader: &varve_block::BlockReader, matchers: &[Matcher], expected: &[Labels]) {
    for limit in [0, 1, 3] {
        let series: Vec<Vec<Labels>> =
            run(reader.series(matchers.to_vec(), limit).try_collect()).expect("series");
        let series: Vec<Labels> = series.into_iter().flatten().collect();
        let count = if limit == 0 { expected.len() } else { limit.min(expected.len()) };
        assert_eq!(series, expected[..count], "{matchers:?}");
    }
    let sorted = |all: Vec<&str>| -> Vec<String> {
        let all: BTreeSet<&str> = all.into_iter().filter(|s| !s.is_empty()).collect();
        all.into_iter().map(str::to_owned).collect()
    };
    for count in [1, 3, usize::MAX] {
        let names = expected.iter().flatten().map(|(n, _)| n).collect();
        let actual = pages(count, |page| run(reader.label_names(matchers.to_vec(), page)));
        assert_eq!(actual, sorted(names), "{matchers:?}");
        for name in ["__name__", "Job", "ünïcode", "absent"] {
            let values = expected.iter().map(|l| l.get(name)).collect();
            let read_page =
                |page: &mut PageBuilder| run(reader.label_values(name, matchers.to_vec(), page));
            assert_eq!(pages(count, read_page), sorted(values), "{name} {matchers:?}");
        }
    }
}

/// Collects all results of a paginated listing by calling `read_page` repeatedly, with `count`
/// strings per page.
fn pages(
    count: usize,
    read_page: impl Fn(&mut PageBuilder) -> varve_block::Result<()>,
) -> Vec<String> {
    let mut all: Vec<String> = Vec::new();
    loop {
        let after = all.last().cloned().unwrap_or_default();
        let mut page = PageBuilder::new(&after, count, usize::MAX);
        read_page(&mut page).expect("read a page");
        let page = page.into_page();
        assert!(page.values.len() <= count && !(page.more && page.values.is_empty()));
        all.extend(page.values);
        if !page.more {
            return all;
        }
    }
}

#[test]
fn high_cardinality_block_stays_small_and_queryable() {
    let mut inputs = Vec::new();
    for i in 0..5_000 {
        let (name, value) = (format!("name_{i}"), format!("value {i}"));
        inputs.push(floats(labels(&[("__name__", "wide"), (&name, &value)]), &[1], |_| 1.0));
    }
    for i in 0..100_000 {
        let pod = format!("pod-{i:06}");
        let labels = labels(&[("__name__", "deep"), ("job", "kubelet"), ("pod", &pod)]);
        inputs.push(floats(labels, &[5, 9], |t| (t * i) as f64));
    }
    let dir = tempfile::tempdir().expect("dir");
    let block = write(dir.path(), WINDOW, &mut inputs);
    let size = block.meta.files["series.parquet"].size;
    assert!(size < 1 << 20, "series.parquet has {size} bytes");
    let footer = block.meta.files["series.parquet"].footer_len;
    assert!(footer < 100 << 10, "series.parquet footer has {footer} bytes");
    let reader = reader(&block, dir.path());
    let check = |matchers: &[Matcher], count: usize| {
        let actual = query(&reader, matchers, WINDOW).expect("query");
        assert_eq!(actual.len(), count, "{matchers:?}");
        assert_eq!(actual, naive(&inputs, matchers, WINDOW), "{matchers:?}");
    };
    let not = |name, value| Matcher::new(MatchOp::NotEqual, name, value).expect("literal");
    let regex = |name, value| Matcher::new(MatchOp::Regex, name, value).expect("regex");
    check(&[Matcher::equal("name_4321", "value 4321")], 1);
    check(&[Matcher::equal("__name__", "wide"), not("name_77", "")], 1);
    check(&[Matcher::equal("__name__", "wide"), Matcher::equal("pod", "")], 5_000);
    check(&[Matcher::equal("pod", "pod-099999")], 1);
    check(&[regex("pod", "pod-.*99"), Matcher::equal("__name__", "deep")], 1_000);
    check(&[regex("pod", "pod-.*99"), Matcher::equal("__name__", "none")], 0);
    check(&[not("job", "kubelet"), not("name_12", "value 12")], 4_999);
    let names = pages(999, |page| run(reader.label_names(Vec::new(), page)));
    assert_eq!(names.len(), 5_003);
    let pods = pages(9999, |page| run(reader.label_values("pod", Vec::new(), page)));
    assert_eq!((pods.len(), pods[99_999].as_str()), (100_000, "pod-099999"));
}

#[test]
fn timestamps_shared_by_many_series_are_stored_once() {
    let times: Vec<i64> = (1..400).map(|i| i * 15_000 + i * i % 7).collect();
    let mut inputs: Vec<Input> =
        (0..500).map(|i| floats(labels(&[("i", &i.to_string())]), &times, |_| 1.0)).collect();
    let dir = tempfile::tempdir().expect("dir");
    let block = write(dir.path(), WINDOW, &mut inputs);
    let size = block.entry.size();
    assert!(size < 16 << 10, "500 constant series of one target have {size} bytes");
    let actual = query(&reader(&block, dir.path()), &[], WINDOW).expect("query");
    assert_eq!(actual, naive(&inputs, &[], WINDOW));
    let shared = select(&reader(&block, dir.path()), &[], WINDOW).expect("select");
    let first = shared[0].chunks[0].times.as_ptr();
    assert!(shared.iter().all(|s| s.chunks[0].times.as_ptr() == first));
}

#[test]
fn timestamp_prefixes_and_suffixes_reuse_the_shared_vector() {
    let times: Vec<i64> = (1..400).map(|i| i * 15_000 + i * i * 37 % 7_000).collect();
    let mut inputs: Vec<Input> = (0..300)
        .map(|i| {
            let part = match i % 3 {
                0 => &times[..],
                1 => &times[i..],
                _ => &times[..times.len() - i],
            };
            let mut input = floats(labels(&[("i", &i.to_string())]), part, |_| 1.0);
            if i % 5 == 0 {
                input.floats.starts = part.iter().map(|t| t / 60_000 * 60_000).collect();
            }
            if i % 30 == 7 {
                part.iter().for_each(|t| input.histograms.push(*t, histogram(*t as u64), 0));
                input.floats = FloatSamples::default();
            }
            input
        })
        .collect();
    let dir = tempfile::tempdir().expect("dir");
    let block = write(dir.path(), WINDOW, &mut inputs);
    let size = block.entry.size();
    assert!(size < 40 << 10, "300 series of one target have {size} bytes");
    let reader = reader(&block, dir.path());
    for range in [WINDOW, TimeRange::new(times[120], times[121]), TimeRange::new(0, times[20])] {
        let actual = query(&reader, &[], range).expect("query");
        assert_eq!(without_hints(actual), without_hints(naive(&inputs, &[], range)), "{range:?}");
    }
    let shared = select(&reader, &[], WINDOW).expect("select");
    let first = shared[0].chunks[0].times.as_ptr();
    assert!(shared.iter().all(|s| s.chunks[0].times.as_ptr() == first));
}

#[test]
fn block_digests_are_equal_only_for_equal_series_and_labels() {
    let digests = |series: &[&[(&str, &str)]]| {
        let dir = tempfile::tempdir().expect("dir");
        let time = series.len() as i64;
        let mut inputs: Vec<Input> =
            series.iter().map(|pairs| floats(labels(pairs), &[time], |_| 1.0)).collect();
        write(dir.path(), WINDOW, &mut inputs).entry.digests.expect("digests")
    };
    let (a, b) = ([("__name__", "up"), ("job", "a")], [("__name__", "up"), ("job", "b")]);
    let (other_value, other_name) =
        ([("__name__", "up"), ("job", "c")], [("__name__", "up"), ("zone", "a")]);
    let first = digests(&[&a, &b]);
    // `same` specifies which digests must equal those of `first`, in this order: series, label
    // names, `__name__` values and `job` values.
    let check = |series: &[&[(&str, &str)]], same: [bool; 4]| {
        let next = digests(series);
        let same_digest = |label: &str| first.values[label] == next.values[label];
        let actual = [first.series == next.series, first.names == next.names];
        assert_eq!(
            [actual, [same_digest("__name__"), same_digest("job")]].as_flattened(),
            same,
            "{series:?}"
        );
    };
    check(&[&b, &a], [true; 4]);
    let both = [("__name__", "up"), ("job", "b"), ("zone", "a")];
    check(&[&a, &b, &both], [false, false, true, true]);
    check(&[&a, &b, &other_value], [false, true, true, false]);
    check(&[&a, &other_name], [false, false, true, false]);
    check(&[&a, &b, &[("__name__", "down"), ("job", "a")]], [false, true, false, true]);
    check(&[&a, &b, &[("__name__", "up"), ("job", "")]], [false, true, true, true]);
}

#[test]
fn metadata_round_trips() {
    let dir = tempfile::tempdir().expect("dir");
    let mut inputs = [floats(labels(&[("__name__", "up")]), &[1], |_| 1.0)];
    let block = write(dir.path(), WINDOW, &mut inputs);
    let metadata = run(reader(&block, dir.path()).metadata()).expect("metadata");
    let entries: Vec<(&str, &str)> = metadata.iter().map(|(n, m)| (n.as_str(), &*m.help)).collect();
    assert_eq!(entries, [("up", "Is it up"), ("up", "It is up")]);
    let files = Arc::new(varve_block::LocalFiles::new(dir.path()));
    let bytes = run(varve_block::verify(&block.meta, &*files)).expect("verify");
    assert_eq!(bytes, block.entry.size());
}
