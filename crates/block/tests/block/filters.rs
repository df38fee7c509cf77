//! Tests that label filters exclude blocks without matching series, and no other blocks.

use std::path::Path;

use proptest::prelude::*;
use varve_block::{
    BlockEntry, BlockMeta, BlockSpec, BlockWriter, FILTER_FILE, FilterMatch, FilterQuery,
    FinishedBlock, LocalFiles, block_order,
};
use varve_model::rollup::{Resolution, Rollup};
use varve_model::{Labels, MatchOp, Matcher};

use crate::common::{WINDOW, floats, labels, matches, run, spec};

/// Writes a block. A narrow block covers only a small hash range, so its entry holds 512 keys. The
/// series get a label that moves them into this range.
fn write(
    dir: &Path,
    series: &mut Vec<Labels>,
    resolution: Resolution,
    is_narrow: bool,
) -> FinishedBlock {
    let max_hash = if is_narrow { u64::MAX >> 6 } else { u64::MAX };
    for one in series.iter_mut().filter(|_| is_narrow) {
        let mut salted = (0..u32::MAX).map(|salt: u32| {
            let salt = salt.to_string();
            let mut pairs: Vec<(&str, &str)> = one.iter().collect();
            pairs.push(("salt", &salt));
            labels(&pairs)
        });
        let found = salted.find(|labels| labels.hash64() <= max_hash);
        *one = found.expect("a label set in the range");
    }
    series.sort_by(block_order);
    series.dedup();
    let spec = BlockSpec { resolution, max_hash, ..spec(WINDOW) };
    let mut writer = BlockWriter::create(dir, spec).expect("create");
    for one in series.iter() {
        let samples = floats(one.clone(), &[1], |_| 1.0).floats;
        if resolution == Resolution::Raw {
            writer.push(one, samples, Default::default(), &[]).expect("push");
        } else {
            let mut rollup = Rollup::default();
            rollup.extend(resolution, &samples, &Default::default());
            writer.push_rollup(one, rollup, samples.times).expect("push");
        }
    }
    writer.finish().expect("finish")
}

/// Checks both filters, as a querier and a store-gateway do.
fn may_match(entry: &BlockEntry, dir: &Path, matchers: &[Matcher]) -> bool {
    let query = FilterQuery::new(matchers);
    match (query.check(entry.filter.as_ref()), entry.files.get(FILTER_FILE)) {
        (FilterMatch::No, _) => false,
        (FilterMatch::Undecided, Some(file)) => {
            run(query.may_match_file(&LocalFiles::new(dir), file.size))
        }
        _ => true,
    }
}

fn pods(count: usize) -> Vec<Labels> {
    (0..count).map(|i| labels(&[("__name__", "up"), ("pod", &format!("pod-{i}"))])).collect()
}

fn pod(number: usize) -> [Matcher; 1] {
    [Matcher::equal("pod", &format!("pod-{number}"))]
}

fn label_name() -> impl Strategy<Value = &'static str> {
    prop::sample::select(vec!["__name__", "job", "pod", "Pod", "ü b"])
}

fn matcher() -> impl Strategy<Value = Matcher> {
    let ops = vec![MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex];
    let patterns = [
        "", "a", "b", "A", "ab", "z", "a|b", "z|b", "z|", "z?", "a?b", "[ab]", "(a|z)b", "(?i)a",
        "a.*", ".*", ".+", "[^a]", "a+", "^a$", "pod-7",
    ];
    (prop::sample::select(ops), label_name(), prop::sample::select(patterns.to_vec()))
        .prop_map(|(op, name, value)| Matcher::new(op, name, value).expect("valid pattern"))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn filters_never_exclude_a_block_with_a_matching_series(
        series in prop::collection::vec(
            prop::collection::btree_map(label_name(), "a|b|A|ab|aa", 1..4), 0..6),
        resolution in prop::sample::select(vec![Resolution::Raw, Resolution::Hour]),
        has_file in prop::bool::weighted(0.2),
        selectors in prop::collection::vec(prop::collection::vec(matcher(), 0..3), 100),
    ) {
        let mut all = pods(if has_file { 520 } else { 0 });
        for one in &series {
            let pairs: Vec<_> = one.iter().map(|(name, value)| (*name, value.as_str())).collect();
            all.push(labels(&pairs));
        }
        let dir = tempfile::tempdir().expect("dir");
        let block = write(dir.path(), &mut all, resolution, has_file);
        // A catalog rebuild takes the entry from `block.json`.
        let meta = BlockMeta::from_json(&block.meta.to_json().expect("encode")).expect("decode");
        let entry = BlockEntry::new(&meta);
        prop_assert_eq!(&entry, &block.entry);
        prop_assert!(entry.filter.is_some());
        prop_assert_eq!(entry.files.contains_key(FILTER_FILE), has_file);
        for matchers in selectors.iter().filter(|m| all.iter().any(|one| matches(one, m))) {
            prop_assert!(may_match(&entry, dir.path(), matchers), "{:?}", matchers);
        }
    }
}

#[test]
fn filters_exclude_missing_names_values_and_labels() {
    let dir = tempfile::tempdir().expect("dir");
    let entry = write(dir.path(), &mut pods(3), Resolution::Raw, false).entry;
    for (op, name, value) in [
        (MatchOp::Equal, "__name__", "down"),
        (MatchOp::Equal, "pod", "up"),
        (MatchOp::Regex, "pod", "pod-3|pod-4"),
        (MatchOp::Regex, "pod", "pod-[5-9]"),
        (MatchOp::Regex, "job", "a.*"),
        (MatchOp::NotEqual, "job", ""),
    ] {
        let matcher = Matcher::new(op, name, value).expect("valid pattern");
        let matchers = [Matcher::equal("__name__", "up"), matcher];
        assert!(!may_match(&entry, dir.path(), &matchers), "{matchers:?}");
    }
}

#[test]
fn filters_are_small_and_have_few_false_positives() {
    const PODS: usize = 4000;
    for is_narrow in [false, true] {
        let dir = tempfile::tempdir().expect("dir");
        let entry = write(dir.path(), &mut pods(PODS), Resolution::Raw, is_narrow).entry;
        let size = entry.filter.as_ref().expect("a filter").size();
        assert!(size <= if is_narrow { 1028 } else { 2 * PODS + 16 }, "{size} bytes");
        let found = |number: &usize| may_match(&entry, dir.path(), &pod(*number));
        assert_eq!((0..PODS).filter(found).count(), PODS);
        let false_positives = (PODS..2 * PODS).filter(found).count();
        assert!(false_positives <= PODS / 500, "{false_positives} false positives");
        // Metric names are in the entry even if other labels are not.
        let missing = FilterQuery::new(&[Matcher::equal("__name__", "down")]);
        assert_eq!(missing.check(entry.filter.as_ref()), FilterMatch::No);
    }
}

#[test]
fn damaged_or_missing_filters_exclude_nothing() {
    let dir = tempfile::tempdir().expect("dir");
    let block = write(dir.path(), &mut pods(600), Resolution::Raw, true);
    let missing = [Matcher::equal("__name__", "down")];
    assert!(!may_match(&block.entry, dir.path(), &pod(600)));

    let path = dir.path().join(FILTER_FILE);
    std::fs::write(&path, vec![0; 4096]).expect("overwrite the file");
    assert!(may_match(&block.entry, dir.path(), &pod(600)));
    std::fs::remove_file(&path).expect("remove the file");
    assert!(may_match(&block.entry, dir.path(), &pod(600)));

    assert!(!may_match(&block.entry, dir.path(), &missing));
    let mut json = serde_json::to_value(&block.entry).expect("encode");
    for damaged in ["", "?", "AAAAAA==", "AAAAAAAAAAAAAAAA"] {
        json["filter"] = damaged.into();
        let entry: BlockEntry = serde_json::from_value(json.clone()).expect("decode");
        assert!(entry.filter.is_none() && may_match(&entry, dir.path(), &missing), "{damaged}");
    }
}
