//! Tests that the blocks of every released format version stay readable.
//!
//! In `testdata`, `block-v4-two-hours` is a block as an ingester ships it, `block-v4` is a week
//! block, and `rollup-v4` is a one-hour rollup. `VARVE_BLESS=1` writes the blocks that are missing.
//! Never replace a block of a released version.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use varve_block::{
    BLOCK_JSON, BlockEntry, BlockMeta, BlockReader, BlockSpec, BlockWriter, Layout, LocalFiles,
    verify,
};
use varve_model::rollup::{Resolution, Rollup, RollupNeeds};
use varve_model::{Exemplar, Matcher, PageBuilder, TimeRange, WINDOW_MS, stale_nan};

use crate::common::{
    Input, floats, histogram, labels, naive, query, run, select, spec, without_hints, write_as,
};
use crate::rollups::normalize;
use crate::weeks::WEEK;

const TWO_HOURS: TimeRange = TimeRange { start: 0, end: WINDOW_MS };
const DAY: TimeRange = TimeRange { start: 0, end: 12 * WINDOW_MS };

/// Returns the contents of the golden block that covers `range`. A week block has four hours of
/// samples on its first and last day.
fn inputs(range: TimeRange) -> Vec<Input> {
    let end = range.end.min(2 * WINDOW_MS);
    let interval = end / 60;
    let mut out = Vec::new();
    for i in 0..60i64 {
        let (name, i_text) = (format!("metric_{}", i % 3), i.to_string());
        let case = ["instance", "Instance"][i as usize % 2];
        let mut pairs = vec![("__name__", name.as_str()), ("job", "node"), (case, &i_text)];
        if i % 4 == 0 {
            pairs.push(("ünïcode", "✓"));
        }
        let labels = labels(&pairs);
        // These rows refer to a slice of a shared timestamp vector.
        let first = if i % 9 == 4 { 12 } else { 1 };
        let times: Vec<i64> = (first..60).map(|t| t * interval + i % 2 * 17).collect();
        let later = times.iter().filter(|_| range == WEEK).map(|t| t + 6 * DAY.end);
        let times: Vec<i64> = times.iter().copied().chain(later).collect();
        let mut input = floats(labels.clone(), &times, |t| match i {
            0 => 1.0,
            1 if t == interval + 17 => stale_nan(),
            2 => (t as f64).sqrt(),
            _ => (i * t) as f64 / 100.0,
        });
        if i % 6 == 0 {
            input.floats.starts = vec![1; input.floats.len()];
        }
        if i % 10 == 3 {
            for k in 0..5 {
                input.histograms.push(end - 5 + k, histogram((k * i) as u64), 9);
            }
            input.exemplars.push(Exemplar { labels, value: 0.25, timestamp: end / 2 });
        }
        out.push(input);
    }
    out
}

/// Writes the block that covers `range`. Only the two-hour block has `labels.parquet`.
fn write(dir: &Path, range: TimeRange) {
    let min_series_for_labels_file = if range == WEEK { u64::MAX } else { 0 };
    let layout = Layout { min_series_for_labels_file, ..Layout::default() };
    write_as(dir, range, &mut inputs(range), layout);
}

/// Returns the directory of a golden block, after creating it with `write` if requested.
fn golden(name: &str, write: impl FnOnce(&Path)) -> PathBuf {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(name);
    if std::env::var_os("VARVE_BLESS").is_some() && !dir.exists() {
        std::fs::create_dir_all(&dir).expect("create");
        write(&dir);
    }
    dir
}

/// Verifies the checksums of the block in `dir`, and opens it.
fn open(dir: &Path) -> (BlockMeta, BlockReader) {
    let json = std::fs::read(dir.join(BLOCK_JSON)).expect("block.json");
    let meta = BlockMeta::from_json(&json).expect("meta");
    let files = LocalFiles::new(dir);
    run(verify(&meta, &files)).expect("checksums");
    let reader = BlockReader::new(BlockEntry::new(&meta), Arc::new(files));
    (meta, reader)
}

fn check(dir: &Path, range: TimeRange) {
    let (meta, reader) = open(dir);
    let mut inputs = inputs(range);
    inputs.sort_by(|a, b| varve_block::block_order(&a.labels, &b.labels));
    assert_eq!(meta.counts.series, 60);
    assert_eq!((meta.range, meta.term, meta.index), (range, 3, 41));
    for matchers in [
        Vec::new(),
        vec![Matcher::equal("__name__", "metric_1")],
        vec![Matcher::equal("Instance", "7")],
        vec![Matcher::equal("ünïcode", "")],
    ] {
        let actual = query(&reader, &matchers, range).expect("query");
        assert_eq!(without_hints(actual), without_hints(naive(&inputs, &matchers, range)));
    }
    let series = select(&reader, &[], range).expect("select");
    assert_eq!(series[0].chunks[0].view().spans_windows(), range == WEEK);
    assert_eq!(meta.files.contains_key("labels.parquet"), range == TWO_HOURS);
    let mut jobs = PageBuilder::default();
    run(reader.label_values("job", Vec::new(), &mut jobs)).expect("values");
    assert_eq!(jobs.into_page().values, ["node"]);
    let mut names = PageBuilder::default();
    run(reader.label_names(Vec::new(), &mut names)).expect("names");
    assert_eq!(names.into_page().values, ["Instance", "__name__", "instance", "job", "ünïcode"]);
    let exemplars = run(reader.exemplars(vec![Vec::new()], range)).expect("exemplars");
    assert_eq!(exemplars.len(), 6);
    let metadata = run(reader.metadata()).expect("metadata");
    assert_eq!(metadata[0].0, "up");
}

#[test]
fn version_4_blocks_are_readable() {
    for (name, range) in [("block-v4-two-hours", TWO_HOURS), ("block-v4", WEEK)] {
        check(&golden(name, |dir| write(dir, range)), range);
    }
}

#[test]
fn current_block_format_round_trips() {
    for range in [TWO_HOURS, WEEK] {
        let dir = tempfile::tempdir().expect("dir");
        write(dir.path(), range);
        check(dir.path(), range);
    }
}

/// Returns the input of the golden rollups, with one sample per minute: a resetting counter, a
/// noisy gauge and histograms.
fn rolled_up() -> Vec<Input> {
    let times: Vec<i64> = (1..=360).map(|minute| minute * 60_000 - 17).collect();
    let series = |name| labels(&[("__name__", name), ("job", "node")]);
    let noise =
        |t: i64| if t < WINDOW_MS / 2 { 1.0 } else { (t / 1000 * 7919 % 101) as f64 / 10.0 };
    let mut histograms = Input { labels: series("c"), ..Input::default() };
    for (i, t) in times.iter().enumerate() {
        histograms.histograms.push(*t, histogram(i as u64 % 100), 0);
    }
    vec![
        floats(series("a"), &times, |t| (t % 10_000_000) as f64),
        floats(series("b"), &times, noise),
        histograms,
    ]
}

#[test]
fn version_4_rollup_is_readable() {
    let mut expected = BTreeMap::new();
    for Input { labels, floats, histograms, .. } in rolled_up() {
        let mut rollup = Rollup::default();
        rollup.extend(Resolution::Hour, &floats, &histograms);
        expected.insert(labels, (rollup, floats.times));
    }
    let dir = golden("rollup-v4", |dir| {
        let spec = BlockSpec { resolution: Resolution::Hour, ..spec(DAY) };
        let mut writer = BlockWriter::create(dir, spec).expect("create");
        for (labels, (rollup, times)) in &expected {
            writer.push_rollup(labels, rollup.clone(), times.clone()).expect("push");
        }
        writer.finish().expect("finish");
    });
    let mut actual = crate::rollups::select(&open(&dir).1, DAY, RollupNeeds::ALL);
    for (labels, (rollup, _)) in expected {
        assert_eq!(actual.remove(&labels), Some(normalize(rollup)), "{labels}");
    }
    assert!(actual.is_empty());
}

#[test]
fn unsupported_versions_are_rejected_and_are_not_damage() {
    let dir = tempfile::tempdir().expect("dir");
    write(dir.path(), TWO_HOURS);
    let (meta, _) = open(dir.path());
    let too_old = "predates release 0.1.0; the oldest supported format is 4";
    let too_new = "requires a newer build; the newest supported format is 4";
    for (version, cause) in [(1, too_old), (2, too_old), (3, too_old), (5, too_new)] {
        let meta = BlockMeta { version, ..meta.clone() };
        let reader =
            BlockReader::new(BlockEntry::new(&meta), Arc::new(LocalFiles::new(dir.path())));
        for error in [
            BlockMeta::from_json(&meta.to_json().expect("JSON")).expect_err("parse"),
            select(&reader, &[], TWO_HOURS).expect_err("select"),
            run(reader.verify()).expect_err("verify"),
        ] {
            let expected = format!("failed to read block {}: format {version} {cause}", meta.id);
            assert_eq!(error.to_string(), expected);
            assert!(!error.is_damage(), "{error}");
        }
    }
}
