//! Tests that every block format version stays readable.
//!
//! The blocks in `testdata` were each written when their version was current. There is no
//! `block-v3`, because version 3 changed only rollups. `block-v4` is a week block.
//! Setting `VARVE_BLESS=1` regenerates the block of the newest version. Do this only if that
//! version has not been released.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use varve_block::{
    BLOCK_JSON, BlockEntry, BlockMeta, BlockReader, BlockSpec, BlockWriter, LocalFiles, verify,
};
use varve_model::format::Data;
use varve_model::rollup::{Resolution, Rollup};
use varve_model::{Exemplar, FloatSamples, Matcher, PageBuilder, TimeRange, WINDOW_MS, stale_nan};

use crate::common::{
    Input, floats, histogram, labels, naive, query, run, select, spec, without_hints, write,
};
use crate::rollups::{ALL, normalize};
use crate::weeks::WEEK;

/// Returns the contents of the golden block for a format version.
fn inputs(version: u32) -> Vec<Input> {
    let mut out = Vec::new();
    for i in 0..60i64 {
        let (name, i_text) = (format!("metric_{}", i % 3), i.to_string());
        let case = ["instance", "Instance"][i as usize % 2];
        let mut pairs = vec![("__name__", name.as_str()), ("job", "node"), (case, &i_text)];
        if i % 4 == 0 {
            pairs.push(("ünïcode", "✓"));
        }
        let labels = labels(&pairs);
        // Since format version 2, a row can refer to a slice of a shared timestamp vector.
        let first = if version > 1 && i % 9 == 4 { 12 } else { 1 };
        let times: Vec<i64> = (first..60).map(|t| t * 240_000 + i % 2 * 17).collect();
        // Since format version 4, a block can cover a week.
        let later = times.iter().filter(|_| version > 3).map(|t| t + 6 * DAY.end);
        let times: Vec<i64> = times.iter().copied().chain(later).collect();
        let mut input = floats(labels.clone(), &times, |t| match (i, t) {
            (0, _) => 1.0,
            (1, 240_017) => stale_nan(),
            (2, _) => (t as f64).sqrt(),
            _ => (i * t) as f64 / 100.0,
        });
        if i % 6 == 0 {
            input.floats.starts = vec![1; input.floats.len()];
        }
        if i % 10 == 3 {
            for k in 0..5 {
                input.histograms.push(2 * WINDOW_MS - 5 + k, histogram((k * i) as u64), 9);
            }
            let timestamp = WINDOW_MS;
            input.exemplars.push(Exemplar { labels, value: 0.25, timestamp });
        }
        out.push(input);
    }
    out
}

const RANGE: TimeRange = TimeRange { start: 0, end: 2 * WINDOW_MS };
const DAY: TimeRange = TimeRange { start: 0, end: 12 * WINDOW_MS };

fn check(dir: &Path, version: u32) {
    let json = std::fs::read(dir.join(BLOCK_JSON)).expect("block.json");
    let meta = BlockMeta::from_json(&json).expect("meta");
    let files = LocalFiles::new(dir);
    run(verify(&meta, &files)).expect("checksums");
    assert_eq!(meta.version, version);
    let mut inputs = inputs(version);
    inputs.sort_by(|a, b| varve_block::block_order(&a.labels, &b.labels));
    assert_eq!(meta.counts.series, 60);
    let range = if version > 3 { WEEK } else { RANGE };
    assert_eq!((meta.range, meta.term, meta.index), (range, 3, 41));
    let reader = BlockReader::new(BlockEntry::new(&meta), Arc::new(files));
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
    assert_eq!(series[0].chunks[0].spans_windows(), version > 3);
    assert_eq!(meta.files.contains_key("labels.parquet"), version == 1);
    let mut jobs = PageBuilder::default();
    run(reader.label_values("job", Vec::new(), &mut jobs)).expect("values");
    assert_eq!(jobs.into_page().values, ["node"]);
    let mut names = PageBuilder::default();
    run(reader.label_names(Vec::new(), &mut names)).expect("names");
    assert_eq!(names.into_page().values, ["Instance", "__name__", "instance", "job", "ünïcode"]);
    let exemplars = run(reader.exemplars(vec![Vec::new()], RANGE)).expect("exemplars");
    assert_eq!(exemplars.len(), 6);
    let metadata = run(reader.metadata()).expect("metadata");
    assert_eq!(metadata[0].0, "up");
}

fn golden(version: u32) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(format!("testdata/block-v{version}"))
}

#[test]
fn version_1_block_is_readable() {
    check(&golden(1), 1);
}

#[test]
fn version_2_block_is_readable() {
    check(&golden(2), 2);
}

#[test]
fn version_4_block_is_readable() {
    let (version, dir) = (4, golden(4));
    if version == u32::from(Data::Block.write_version())
        && std::env::var_os("VARVE_BLESS").is_some()
    {
        let _ = std::fs::remove_dir_all(&dir);
        std::fs::create_dir_all(&dir).expect("create");
        write(&dir, WEEK, &mut inputs(version));
    }
    check(&dir, version);
}

#[test]
fn current_block_format_round_trips() {
    let dir = tempfile::tempdir().expect("dir");
    write(dir.path(), WEEK, &mut inputs(u32::from(Data::Block.write_version())));
    check(dir.path(), u32::from(Data::Block.write_version()));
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

/// Returns the float samples that a one-hour rollup stored unchanged in format version 2. These are
/// the first sample and the last two samples of each hour, and the samples before and after every
/// decrease.
fn kept_by_version_2(all: &FloatSamples) -> FloatSamples {
    let hour = |i: usize| all.times.get(i).map(|t| Resolution::Hour.window(*t));
    let decreases = |i: usize| hour(i) == hour(i + 1) && all.values[i + 1] < all.values[i];
    let mut kept = FloatSamples::default();
    for i in 0..all.len() {
        let first = i == 0 || hour(i - 1) != hour(i);
        if first || hour(i + 2) != hour(i) || decreases(i) || decreases(i - 1) {
            kept.push(all.times[i], all.values[i], 0);
        }
    }
    kept
}

fn check_rollups(version: u32) {
    let dir = golden(version).with_file_name(format!("rollup-v{version}"));
    let mut expected = BTreeMap::new();
    for Input { labels, floats, histograms, .. } in rolled_up() {
        let mut rollup = Rollup::default();
        rollup.extend(Resolution::Hour, &floats, &histograms);
        expected.insert(labels, (rollup, floats));
    }
    if version == u32::from(Data::Block.write_version())
        && std::env::var_os("VARVE_BLESS").is_some()
    {
        let _ = std::fs::remove_dir_all(&dir);
        std::fs::create_dir_all(&dir).expect("create");
        let spec = BlockSpec { resolution: Resolution::Hour, ..spec(DAY) };
        let mut writer = BlockWriter::create(&dir, spec).expect("create");
        for (labels, (rollup, floats)) in &expected {
            writer.push_rollup(labels, rollup.clone(), floats.times.clone()).expect("push");
        }
        writer.finish().expect("finish");
    }
    let json = std::fs::read(dir.join(BLOCK_JSON)).expect("block.json");
    let meta = BlockMeta::from_json(&json).expect("meta");
    let files = LocalFiles::new(&dir);
    run(verify(&meta, &files)).expect("checksums");
    assert_eq!(meta.version, version);
    let reader = BlockReader::new(BlockEntry::new(&meta), Arc::new(files));
    let mut actual = crate::rollups::select(&reader, DAY, ALL);
    for (labels, (mut rollup, floats)) in expected {
        if version == 2 {
            rollup.floats = kept_by_version_2(&floats);
            rollup.windows.decreases.fill(0);
            rollup.windows.reset_corrections.fill(0.0);
        }
        let mut actual = actual.remove(&labels).expect("series is in the block");
        // Sums of squares converted from format version 2 have different rounding errors.
        for (squares, expected) in actual.windows.squares.iter_mut().zip(&rollup.windows.squares) {
            assert!(
                (*squares - expected).abs() <= 1e-14 * expected,
                "got {squares}, expected {expected}"
            );
            *squares = *expected;
        }
        assert_eq!(actual, normalize(rollup), "{labels}");
    }
    assert!(actual.is_empty());
}

#[test]
fn version_2_rollup_is_readable() {
    check_rollups(2);
}

#[test]
fn version_3_rollup_is_readable() {
    check_rollups(3);
}

#[test]
fn version_4_rollup_is_readable() {
    check_rollups(4);
}
