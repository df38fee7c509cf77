//! Tests for reading corrupt blocks.
//!
//! Reading a damaged file must return either an error or the correct result. If the test also
//! recomputes (*forges*) the file's checksums, any result is allowed. No file may cause a panic.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::TryStreamExt;
use proptest::prelude::*;
use ulid::Ulid;
use varve_block::{
    BlockEntry, BlockError, BlockFiles, BlockMeta, BlockReader, CompactError, CompactSpec,
    CompactTarget, Estimate, FinishedBlock, Layout, SeriesExemplars, compact,
};
use varve_model::rollup::{Resolution, RollupNeeds};
use varve_model::{
    ErrorKind, Exemplar, Labels, Matcher, Metadata, PageBuilder, Series, TenantId, TimeRange,
    WINDOW_MS,
};

use crate::common;
use crate::common::{Input, SMALL, floats, histogram, labels, query, run, write_as};

/// The files of a block, held in memory.
struct MemFiles(BTreeMap<String, Vec<u8>>);

#[async_trait]
impl BlockFiles for MemFiles {
    async fn read(&self, file: &str, range: Range<u64>) -> varve_block::Result<Bytes> {
        let bytes = self.0.get(file);
        let part = bytes.and_then(|b| b.get(range.start as usize..range.end as usize));
        let missing = || BlockError::read(file, ErrorKind::NotFound, format!("{range:?}"));
        part.map(Bytes::copy_from_slice).ok_or_else(missing)
    }
}

/// The results of every kind of read on a block.
#[derive(Debug, PartialEq)]
struct ReadValues {
    samples: Vec<Series>,
    filtered: Vec<Series>,
    /// The result of a repeated query, which the reader serves from its cache of decoded labels and
    /// row metadata.
    cached: Vec<Series>,
    series: Vec<Labels>,
    usage: Vec<(Labels, Estimate)>,
    names: Vec<String>,
    values: Vec<String>,
    exemplars: Vec<SeriesExemplars>,
    metadata: Vec<(String, Metadata)>,
}

type ReadResult<T> = varve_block::Result<T>;

/// The outcome of each read, which may fail independently.
struct ReadResults {
    samples: ReadResult<Vec<Series>>,
    filtered: ReadResult<Vec<Series>>,
    cached: ReadResult<Vec<Series>>,
    series: ReadResult<Vec<Labels>>,
    usage: ReadResult<Vec<(Labels, Estimate)>>,
    names: ReadResult<Vec<String>>,
    values: ReadResult<Vec<String>>,
    exemplars: ReadResult<Vec<SeriesExemplars>>,
    metadata: ReadResult<Vec<(String, Metadata)>>,
}

fn read_all(entry: &BlockEntry, files: &BTreeMap<String, Vec<u8>>) -> ReadResults {
    let reader = BlockReader::new(entry.clone(), Arc::new(MemFiles(files.clone())));
    let one = [Matcher::equal("__name__", "m1"), Matcher::equal("Case", "x")];
    let late = TimeRange::new(WINDOW_MS, 2 * WINDOW_MS);
    let series = run(reader.series(Vec::new(), 0).try_collect::<Vec<_>>());
    let (mut names, mut values) = (PageBuilder::default(), PageBuilder::default());
    let named = run(reader.label_names(Vec::new(), &mut names));
    let valued = run(reader.label_values("case", Vec::new(), &mut values));
    ReadResults {
        samples: query(&reader, &[], TimeRange::ALL),
        filtered: query(&reader, &one, late),
        cached: query(&reader, &[], TimeRange::ALL),
        series: series.map(|batches| batches.into_iter().flatten().collect()),
        usage: run(reader.usage(Vec::new(), late.into()).try_concat()),
        names: named.map(|()| names.into_page().values),
        values: valued.map(|()| values.into_page().values),
        exemplars: run(reader.exemplars(vec![Vec::new()], TimeRange::ALL)),
        metadata: run(reader.metadata()),
    }
}

impl ReadResults {
    fn into_values(self) -> varve_block::Result<ReadValues> {
        Ok(ReadValues {
            samples: self.samples?,
            filtered: self.filtered?,
            cached: self.cached?,
            series: self.series?,
            usage: self.usage?,
            names: self.names?,
            values: self.values?,
            exemplars: self.exemplars?,
            metadata: self.metadata?,
        })
    }

    /// Checks that every successful read returned the expected result.
    fn check(self, expected: &ReadValues) {
        fn same<T: PartialEq + std::fmt::Debug>(actual: ReadResult<T>, expected: &T) {
            if let Ok(actual) = actual {
                assert_eq!(&actual, expected);
            }
        }
        same(self.samples, &expected.samples);
        same(self.filtered, &expected.filtered);
        same(self.cached, &expected.cached);
        same(self.series, &expected.series);
        same(self.usage, &expected.usage);
        same(self.names, &expected.names);
        same(self.values, &expected.values);
        same(self.exemplars, &expected.exemplars);
        same(self.metadata, &expected.metadata);
    }
}

fn block(layout: Layout) -> (FinishedBlock, BTreeMap<String, Vec<u8>>) {
    let mut inputs = Vec::new();
    for i in 0..40i64 {
        let times: Vec<i64> = (1..40).map(|t| t * 300_000 + i % 3).collect();
        let (name, i_text) = (format!("m{}", i % 4), i.to_string());
        let case = if i % 2 == 0 { "case" } else { "Case" };
        let labels = labels(&[("__name__", &name), ("i", &i_text), (case, "x")]);
        let mut input = floats(labels.clone(), &times, |t| (t * i) as f64 / 10.0);
        if i % 5 == 0 {
            let late = times[38] + 60_000;
            input.histograms.push(late, histogram(i as u64), 7);
            input.exemplars.push(Exemplar { labels, value: 0.25, timestamp: late });
        }
        inputs.push(input);
    }
    let dir = tempfile::tempdir().expect("dir");
    let range = TimeRange::new(0, 2 * WINDOW_MS);
    let block = write_as(dir.path(), range, &mut inputs, layout);
    let read = |(name, path): &(String, std::path::PathBuf)| {
        (name.clone(), std::fs::read(path).expect("read"))
    };
    let files = block.files.iter().map(read).collect();
    (block, files)
}

/// Returns a shared test block with its files and expected results.
fn sample() -> &'static (FinishedBlock, BTreeMap<String, Vec<u8>>, ReadValues) {
    static SAMPLE: std::sync::LazyLock<(FinishedBlock, BTreeMap<String, Vec<u8>>, ReadValues)> =
        std::sync::LazyLock::new(|| {
            let (block, files) = block(SMALL);
            let expected =
                read_all(&block.entry, &files).into_values().expect("read the intact block");
            (block, files, expected)
        });
    &SAMPLE
}

fn parquet_file(files: &BTreeMap<String, Vec<u8>>, at: usize) -> &str {
    let names: Vec<&String> = files.keys().filter(|n| n.ends_with(".parquet")).collect();
    names[at % names.len()]
}

/// Recomputes the checksums of a damaged file so that they match again.
fn forge(file: &mut [u8], entry: &mut BlockEntry, name: &str) {
    const BLOCK: usize = 64 << 10;
    let meta = entry.files.get_mut(name).expect("file");
    let pages = file.len() - meta.footer_len as usize;
    let digits = 8 * pages.div_ceil(BLOCK);
    let key = b"varve.crc32c";
    let actual = file.windows(key.len()).rposition(|w| w == key);
    // In the footer, the key is followed by a Thrift field header, a varint length and then the
    // checksums as hexadecimal text.
    if let Some(at) = actual.filter(|at| at + key.len() + 3 + digits < file.len()) {
        let is_digit = |b: &u8| b.is_ascii_hexdigit();
        let text = (at + key.len()..at + key.len() + 5)
            .find(|i| file[*i..(*i + digits).min(file.len())].iter().all(is_digit));
        if let Some(text) = text {
            for i in 0..digits / 8 {
                let block = &file[i * BLOCK..((i + 1) * BLOCK).min(pages)];
                let sum = format!("{:08x}", crc32c::crc32c(block));
                file[text + 8 * i..text + 8 * i + 8].copy_from_slice(sum.as_bytes());
            }
        }
    }
    meta.footer_crc32c = crc32c::crc32c(&file[pages..]);
}

/// Compacts the given, possibly damaged block together with the intact block from `sample`.
fn compact_with_intact(
    entry: BlockEntry,
    files: BTreeMap<String, Vec<u8>>,
) -> Result<Vec<FinishedBlock>, CompactError> {
    let (block, intact, _) = sample();
    let sources = [(block.entry.clone(), intact.clone()), (entry, files)];
    let sources = sources.map(|(entry, files)| BlockReader::new(entry, Arc::new(MemFiles(files))));
    let dir = tempfile::tempdir().expect("dir");
    compact_in(dir.path(), Resolution::Raw, &sources)
}

/// Returns a one-hour rollup block and its files. The block is built once and shared by all tests.
fn rollup() -> &'static (FinishedBlock, BTreeMap<String, Vec<u8>>) {
    static ROLLUP: std::sync::LazyLock<(FinishedBlock, BTreeMap<String, Vec<u8>>)> =
        std::sync::LazyLock::new(|| {
            let (block, files, _) = sample();
            let raw = BlockReader::new(block.entry.clone(), Arc::new(MemFiles(files.clone())));
            let dir = tempfile::tempdir().expect("dir");
            let block_rollup =
                compact_in(dir.path(), Resolution::Hour, &[raw]).expect("roll up").remove(0);
            let read = |(name, path): &(String, std::path::PathBuf)| {
                (name.clone(), std::fs::read(path).expect("read"))
            };
            let files = block_rollup.files.iter().map(read).collect();
            (block_rollup, files)
        });
    &ROLLUP
}

fn compact_in(
    dir: &std::path::Path,
    resolution: Resolution,
    sources: &[BlockReader],
) -> Result<Vec<FinishedBlock>, CompactError> {
    let spec = CompactSpec {
        tenant: TenantId::anonymous(),
        targets: vec![CompactTarget { resolution, ..Default::default() }],
        clean_version: 0,
        range: crate::compact::time_range(sources),
        hashes: vec![0..=u64::MAX],
        created_ms: 0,
        layout: SMALL,
        filter: Default::default(),
        buffer_bytes: 1 << 30,
        label_limits: varve_block::LabelLimits::default(),
        compared: 0,
    };
    run(compact(sources, &spec, dir, Ulid::nil))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, failure_persistence: None, ..Default::default() })]

    #[test]
    fn flipped_bits_are_detected(file in 0usize..6, at in any::<u32>(), bit in 0u8..8) {
        let (block, files, expected) = sample();
        let mut files = files.clone();
        let name = parquet_file(&files, file).to_owned();
        let bytes = files.get_mut(&name).expect("file");
        let at = at as usize % bytes.len();
        bytes[at] ^= 1 << bit;
        let verified = run(varve_block::verify(&block.meta, &MemFiles(files.clone())));
        prop_assert_eq!(verified.map_err(|e| e.kind()), Err(ErrorKind::Corrupt));
        read_all(&block.entry, &files).check(expected);
    }

    #[test]
    fn truncated_files_are_detected(file in 0usize..6, keep in any::<u32>()) {
        let (block, files, expected) = sample();
        let mut files = files.clone();
        let name = parquet_file(&files, file).to_owned();
        let bytes = files.get_mut(&name).expect("file");
        bytes.truncate(keep as usize % bytes.len());
        read_all(&block.entry, &files).check(expected);
    }

    #[test]
    fn corrupt_blocks_with_matching_checksums_do_not_cause_panics(
        file in 0usize..6,
        flips in proptest::collection::vec((any::<u32>(), 1u8..=255), 1..4),
        tail in any::<bool>(),
    ) {
        let (block, files, _) = sample();
        let (mut files, mut entry) = (files.clone(), block.entry.clone());
        let name = parquet_file(&files, file).to_owned();
        let bytes = files.get_mut(&name).expect("file");
        let footer = entry.files[&name].footer_len as usize;
        for (at, flip) in flips {
            let len = bytes.len();
            let at = if tail { len - 1 - at as usize % footer } else { at as usize % len };
            bytes[at] ^= flip;
        }
        forge(bytes, &mut entry, &name);
        let _ = read_all(&entry, &files);
        // Compaction must not panic, and its error must identify the corrupt block rather than the
        // intact one.
        entry.id = Ulid::from_parts(9, 9);
        match compact_with_intact(entry, files) {
            Ok(_) => {}
            Err(CompactError::Source { block, .. }) => prop_assert_eq!(block, Ulid::from_parts(9, 9)),
            Err(error) => prop_assert!(false, "{}", error),
        }
    }

    #[test]
    fn corrupt_rollups_with_matching_checksums_do_not_cause_panics(
        file in 0usize..9,
        flips in proptest::collection::vec((any::<u32>(), 1u8..=255), 0..3),
        tail in any::<bool>(),
    ) {
        let (block, intact) = rollup();
        let (mut files, mut entry) = (intact.clone(), block.entry.clone());
        let name = parquet_file(&files, file).to_owned();
        let bytes = files.get_mut(&name).expect("file");
        let (footer, len) = (entry.files[&name].footer_len as usize, bytes.len());
        for (at, flip) in &flips {
            let at = *at as usize;
            bytes[if tail { len - 1 - at % footer } else { at % len }] ^= flip;
        }
        forge(bytes, &mut entry, &name);
        entry.id = Ulid::from_parts(9, 9);
        let damaged = BlockReader::new(entry, Arc::new(MemFiles(files)));
        let actual = damaged.select_rollups(Vec::new(), TimeRange::ALL, RollupNeeds::ALL);
        let actual = run(actual.try_collect::<Vec<_>>());
        prop_assert!(actual.is_ok() || !flips.is_empty());
        for series in actual.into_iter().flatten().flatten() {
            let decoded = series.decode(TimeRange::new(0, WINDOW_MS));
            prop_assert!(decoded.is_ok() || !flips.is_empty());
        }
        let sources =
            [BlockReader::new(block.entry.clone(), Arc::new(MemFiles(intact.clone()))), damaged];
        let dir = tempfile::tempdir().expect("dir");
        match compact_in(dir.path(), Resolution::Hour, &sources) {
            Ok(_) => {}
            Err(CompactError::Source { block, .. }) => prop_assert_eq!(block, Ulid::from_parts(9, 9)),
            Err(error) => prop_assert!(false, "{}", error),
        }
    }

    #[test]
    fn corrupted_block_json_does_not_panic(at in any::<u32>(), byte in any::<u8>(), cut in any::<bool>()) {
        let (block, files, _) = sample();
        let mut json = files["block.json"].clone();
        prop_assert_eq!(BlockMeta::from_json(&json).expect("parse the block's own metadata"), block.meta.clone());
        let at = at as usize % json.len();
        if cut { json.truncate(at) } else { json[at] = byte }
        let _ = BlockMeta::from_json(&json);
    }
}

#[test]
fn corrupt_page_with_recomputed_checksums_fails_to_decode() {
    let (block, files, expected) = sample();
    let (mut files, mut entry) = (files.clone(), block.entry.clone());
    for (name, bytes) in files.iter_mut().filter(|(name, _)| name.ends_with(".parquet")) {
        forge(bytes, &mut entry, name);
    }
    assert_eq!(entry, block.entry, "forging an intact file must change nothing");
    assert_eq!(read_all(&entry, &files).into_values().expect("read"), *expected);
    let name = "samples.parquet";
    let bytes = files.get_mut(name).expect("file");
    bytes[4] ^= 0xff;
    forge(bytes, &mut entry, name);
    let error = read_all(&entry, &files)
        .samples
        .expect_err("a damaged page header must fail the read")
        .to_string();
    assert!(!error.contains("checksum"), "{error}");
}

#[test]
fn errors_in_shared_vector_files_name_the_corrupt_file() {
    let (block, intact) = rollup();
    for name in ["vectors.parquet", "timestamps.parquet"] {
        let (mut files, mut entry) = (intact.clone(), block.entry.clone());
        let bytes = files.get_mut(name).expect("the rollup has shared vectors");
        // Zero all pages after the magic bytes, and forge the checksums to reach the decoder.
        let pages = bytes.len() - entry.files[name].footer_len as usize;
        bytes[4..pages].fill(0);
        forge(bytes, &mut entry, name);
        let reader = BlockReader::new(entry, Arc::new(MemFiles(files)));
        let result =
            run(reader.select_rollups(Vec::new(), TimeRange::ALL, RollupNeeds::ALL).try_concat());
        let Err(BlockError::Corrupt { file, detail }) = result else {
            panic!("expected a corruption error for {name}");
        };
        assert!(!detail.contains("checksum"), "{detail}");
        assert_eq!(file, name, "{detail}");
    }
}

#[test]
fn block_writer_rejects_invalid_input_with_descriptive_errors() {
    let dir = tempfile::tempdir().expect("dir");
    let range = TimeRange::new(0, WINDOW_MS);
    let mut writer =
        varve_block::BlockWriter::create(dir.path(), common::spec(range)).expect("create");
    let mut push = |input: Input| {
        let Input { labels, floats, histograms, exemplars } = input;
        writer.push(&labels, floats, histograms, &exemplars).map_err(|e| e.to_string())
    };
    let at = |name: &str, times: &[i64]| floats(labels(&[("__name__", name)]), times, |_| 1.0);
    assert_eq!(push(at("b", &[1])), Ok(()));
    let before = r#"must come after {__name__="b"} in block order"#;
    assert_eq!(push(at("a", &[1])), Err(format!(r#"series {{__name__="a"}} {before}"#)));
    assert_eq!(push(at("b", &[1])), Err(format!(r#"series {{__name__="b"}} {before}"#)));
    let refused =
        |detail: &str| Err(format!(r#"failed to write series {{__name__="c"}}: {detail}"#));
    assert_eq!(
        push(at("c", &[0])),
        refused("timestamp 0 is outside the block's time range (0, 7200000]")
    );
    assert_eq!(
        push(at("c", &[5, 5])),
        refused("timestamps are not strictly increasing: 5 follows 5")
    );
    let mut short = at("c", &[5, 6]);
    short.floats.values.pop();
    assert_eq!(push(short), refused("found 1 values for 2 timestamps"));
    assert_eq!(push(at("c", &[5, 7_200_000])), Ok(()));
}
