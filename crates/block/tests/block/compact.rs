//! Compaction tests. Compacting blocks in any grouping and order must preserve their combined
//! contents.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::TryStreamExt;
use proptest::prelude::*;
use ulid::Ulid;
use varve_block::{
    BlockError, BlockFiles, BlockReader, BlockSpec, BlockWriter, CompactError, CompactSpec,
    CompactTarget, EncodedChunk, FinishedBlock, Layout, LocalFiles, block_order, compact,
    merge::merge_chunks, verify,
};
use varve_model::rollup::Resolution;
use varve_model::{
    Counts, Deletion, ErrorKind, Exemplar, FloatSamples, HashRange, Histogram, HistogramSamples,
    Labels, Metadata, ResetHint, TenantId, TimeRange, WINDOW_MS, stale_nan,
};

use crate::common::{Input, SMALL, floats, histogram, labels, run};

const RANGE: TimeRange = TimeRange { start: 0, end: 4 * WINDOW_MS };
/// The number of scrape times in `RANGE`: eight in each two-hour window.
const SLOTS: i64 = 32;

/// A temporary directory in which a test writes and compacts blocks.
pub(crate) struct Fixture {
    dir: tempfile::TempDir,
    last_id: u128,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        Self { dir: tempfile::tempdir().expect("dir"), last_id: 0 }
    }

    fn write(&mut self, inputs: Vec<Input>, layout: Layout) -> FinishedBlock {
        self.write_range(RANGE, inputs, layout)
    }

    pub(crate) fn write_range(
        &mut self,
        range: TimeRange,
        mut inputs: Vec<Input>,
        layout: Layout,
    ) -> FinishedBlock {
        self.last_id += 1;
        let id = Ulid::from_parts(1, self.last_id);
        let dir = self.dir.path().join(id.to_string());
        std::fs::create_dir(&dir).expect("create");
        let spec = BlockSpec::new(id, TenantId::anonymous(), range);
        let mut writer = BlockWriter::with_layout(&dir, spec, layout).expect("create");
        inputs.sort_by(|a, b| block_order(&a.labels, &b.labels));
        for i in inputs {
            writer.push(&i.labels, i.floats, i.histograms, &i.exemplars).expect("push");
        }
        let help = |n: u128| Metadata { help: format!("text {n}").into(), ..Metadata::default() };
        writer.metadata("up", &help(self.last_id));
        writer.metadata("up", &help(0));
        writer.finish().expect("finish")
    }

    fn compact(
        &mut self,
        blocks: &[FinishedBlock],
        max_bytes: u64,
        layout: Layout,
    ) -> Result<Vec<FinishedBlock>, CompactError> {
        self.roll_up(Resolution::Raw, blocks, max_bytes, layout)
    }

    pub(crate) fn roll_up(
        &mut self,
        resolution: Resolution,
        blocks: &[FinishedBlock],
        max_bytes: u64,
        layout: Layout,
    ) -> Result<Vec<FinishedBlock>, CompactError> {
        self.divide(resolution, blocks, (max_bytes, &[]), layout)
    }

    /// Compacts `blocks` and writes separate output blocks for each time range in `periods`.
    pub(crate) fn divide(
        &mut self,
        resolution: Resolution,
        blocks: &[FinishedBlock],
        (max_bytes, periods): (u64, &[TimeRange]),
        layout: Layout,
    ) -> Result<Vec<FinishedBlock>, CompactError> {
        let readers: Vec<BlockReader> = blocks.iter().map(reader).collect();
        self.compact_read(resolution, &readers, (max_bytes, periods), layout)
    }

    pub(crate) fn compact_read(
        &mut self,
        resolution: Resolution,
        readers: &[BlockReader],
        (max_bytes, periods): (u64, &[TimeRange]),
        layout: Layout,
    ) -> Result<Vec<FinishedBlock>, CompactError> {
        let target = CompactTarget { resolution, periods: periods.to_vec(), ..Default::default() };
        self.make(vec![target], readers, max_bytes, layout)
    }

    pub(crate) fn make(
        &mut self,
        targets: Vec<CompactTarget>,
        readers: &[BlockReader],
        max_bytes: u64,
        layout: Layout,
    ) -> Result<Vec<FinishedBlock>, CompactError> {
        let bytes: u64 = readers.iter().map(|reader| reader.entry().size()).sum();
        let parts = HashRange::ALL.split(bytes.div_ceil(max_bytes).next_power_of_two().ilog2());
        let spec = CompactSpec {
            tenant: TenantId::anonymous(),
            targets,
            clean_version: 0,
            range: time_range(readers),
            hashes: parts.map(|part| part.first()..=part.last()).collect(),
            created_ms: 7,
            layout,
            filter: Default::default(),
            buffer_bytes: 1 << 30,
            label_limits: varve_block::LabelLimits::default(),
            compared: 0,
        };
        let new_id = || {
            self.last_id += 1;
            Ulid::from_parts(2, self.last_id)
        };
        run(compact(readers, &spec, self.dir.path(), new_id))
    }
}

/// Returns the smallest time range that contains all blocks.
pub(crate) fn time_range(blocks: &[BlockReader]) -> TimeRange {
    let ranges = blocks.iter().map(|block| block.entry().range);
    ranges.reduce(|a, b| TimeRange::new(a.start.min(b.start), a.end.max(b.end))).unwrap_or(RANGE)
}

fn block_dir(block: &FinishedBlock) -> &Path {
    block.files[0].1.parent().expect("block files have a parent directory")
}

pub(crate) fn reader(block: &FinishedBlock) -> BlockReader {
    BlockReader::new(block.entry.clone(), Arc::new(LocalFiles::new(block_dir(block))))
}

/// The combined contents of a set of blocks.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Content {
    pub(crate) samples: BTreeMap<Labels, (FloatSamples, HistogramSamples)>,
    pub(crate) exemplars: BTreeMap<Labels, Vec<Exemplar>>,
    pub(crate) metadata: BTreeSet<(String, Metadata)>,
}

pub(crate) fn read(blocks: &[FinishedBlock]) -> Content {
    read_with_deletions(blocks, &[])
}

/// Reads the combined contents with `deletions` applied.
pub(crate) fn read_with_deletions(blocks: &[FinishedBlock], deletions: &[Deletion]) -> Content {
    let mut content = Content::default();
    let mut chunks: BTreeMap<Labels, Vec<EncodedChunk>> = BTreeMap::new();
    for block in blocks {
        run(verify(&block.meta, &LocalFiles::new(block_dir(block)))).expect("whole");
        let reader = reader(block).with_deletions(deletions);
        let batches = run(reader.select(Vec::new(), TimeRange::ALL).try_collect::<Vec<_>>());
        for series in batches.expect("select").into_iter().flatten() {
            chunks.entry(series.labels).or_default().extend(series.chunks);
        }
        let actual = run(reader.exemplars(vec![Vec::new()], TimeRange::ALL)).expect("exemplars");
        for series in actual {
            content.exemplars.entry(series.labels).or_default().extend(series.exemplars);
        }
        content.metadata.extend(run(reader.metadata()).expect("metadata"));
    }
    for (labels, chunks) in chunks {
        let (floats, mut histograms) = merge_chunks(&chunks, TimeRange::ALL).expect("merge");
        // Counter reset hints are derived, so compare only gauge hints.
        for h in histograms.values.iter_mut().filter(|h| h.reset_hint != ResetHint::Gauge) {
            Arc::make_mut(h).reset_hint = ResetHint::Unknown;
        }
        content.samples.insert(labels, (floats, histograms));
    }
    for exemplars in content.exemplars.values_mut() {
        exemplars.sort_by(Exemplar::total_cmp);
        exemplars.dedup();
    }
    content
}

/// Appends a test sample to `series`. `value` selects the sample: a regular float, a special float
/// such as NaN, or one of several histogram variants.
pub(crate) fn push(series: &mut Input, time: i64, value: u8, start: i64) {
    const FLOATS: [f64; 6] = [1.0, 2.5, -0.0, 0.0, f64::NAN, f64::INFINITY];
    let float = |v| Err::<Arc<Histogram>, f64>(v);
    let changed = |change: fn(&mut Histogram)| {
        let mut h = histogram(u64::from(value / 4));
        change(Arc::make_mut(&mut h));
        Ok(h)
    };
    let value = match value % 16 {
        v @ 0..6 => float(FLOATS[usize::from(v)]),
        6 => float(stale_nan()),
        7 => float(f64::from_bits(f64::NAN.to_bits() ^ 1)),
        8..11 => Ok(histogram(u64::from(value) * 7 % 5)),
        11 => changed(|h| h.schema = 1),
        12 => changed(|h| h.reset_hint = ResetHint::Gauge),
        13 => changed(|h| h.sum = stale_nan()),
        14 => changed(|h| *h = h.to_float()),
        _ => changed(|h| {
            h.positive_spans.truncate(1);
            let (positive, negative) = (vec![4, 5], Vec::new());
            h.counts = Counts::Int { count: 12, zero: 3, positive, negative };
        }),
    };
    match value {
        Ok(h) => series.histograms.push(time, h, start),
        Err(v) => series.floats.push(time, v, start),
    }
}

prop_compose! {
    /// Generates a series from one of a few targets, scraped regularly or intermittently.
    pub(crate) fn any_series()(
        name in 0u8..8,
        steady in any::<bool>(),
        from in 0..SLOTS, len in 0..SLOTS,
        samples in proptest::collection::vec((0u8..16, any::<bool>(), any::<bool>()), SLOTS as usize),
        exemplars in proptest::collection::vec((1i64..9, 0u8..3), 0..3),
    ) -> Input {
        let labels = labels(&[
            ("__name__", ["up", "a", "b"][usize::from(name % 3)]),
            ("instance", &name.to_string()),
        ]);
        let mut series = Input { labels, ..Input::default() };
        for slot in from..SLOTS.min(from + len) {
            let (value, present, start) = samples[slot as usize];
            let time = (slot + 1) * WINDOW_MS / 8 - i64::from(name % 2);
            if steady {
                push(&mut series, time, name % 4, 0);
            } else if present {
                push(&mut series, time, value, if start { time - 5 } else { 0 });
            }
        }
        for (time, id) in exemplars {
            let labels = labels_of_exemplar(id);
            series.exemplars.push(Exemplar { labels, value: 0.5, timestamp: time * 1000 });
        }
        series
    }
}

fn labels_of_exemplar(id: u8) -> Labels {
    labels(&[("trace_id", &id.to_string())])
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, failure_persistence: None, ..Default::default() })]

    #[test]
    fn compaction_order_does_not_change_contents(
        blocks in proptest::collection::vec(proptest::collection::vec(any_series(), 0..16), 1..7),
        steps in proptest::collection::vec((0usize..8, 1usize..5, any::<bool>()), 1..5),
        small in any::<bool>(),
    ) {
        let layout = if small { SMALL } else { Layout::default() };
        let mut fixture = Fixture::new();
        let mut blocks: Vec<FinishedBlock> = blocks.into_iter().map(|series| {
            let mut unique: BTreeMap<Labels, Input> =
                series.into_iter().map(|i| (i.labels.clone(), i)).collect();
            let always = labels(&[("__name__", "always")]);
            unique.insert(always.clone(), floats(always, &[1], |_| 1.0));
            fixture.write(unique.into_values().collect(), layout)
        }).collect();
        let first: BTreeSet<Ulid> = blocks.iter().map(|b| b.entry.id).collect();
        let expected = read(&blocks);
        for (turn, count, split) in steps.into_iter().chain([(0, usize::MAX, false)]) {
            let turn = turn % blocks.len();
            blocks.rotate_left(turn);
            let sources: Vec<FinishedBlock> = blocks.drain(..count.min(blocks.len())).collect();
            let bytes: u64 = sources.iter().map(|b| b.entry.size()).sum();
            let max_bytes = if split { bytes / 3 } else { u64::MAX };
            let outputs = fixture.compact(&sources, max_bytes, layout).expect("compact");
            let max_outputs = if split { 4 } else { 1 };
            prop_assert!(outputs.len() <= max_outputs);
            for block in &outputs {
                let highest = sources.iter().map(|s| s.entry.level).max();
                prop_assert_eq!(Some(block.entry.level), highest.map(|level| level + 1));
                let source_ids: BTreeSet<Ulid> = block.entry.sources.iter().copied().collect();
                for source in &sources {
                    prop_assert!(source_ids.contains(&source.entry.id));
                    prop_assert!(source.entry.sources.iter().all(|s| source_ids.contains(s)));
                }
            }
            blocks.extend(outputs);
            let actual = read(&blocks);
            prop_assert_eq!(&actual, &expected);
        }
        if let [all] = blocks.as_slice() {
            let lens = expected.samples.values().map(|(f, h)| (f.len() + h.len()) as u64);
            prop_assert_eq!(all.meta.counts.samples, lens.sum::<u64>());
            let source_ids: BTreeSet<Ulid> = all.entry.sources.iter().copied().collect();
            prop_assert!(source_ids.is_superset(&first));
        }
    }
}

/// Builds `series` series from two scrape targets, with samples throughout the given two-hour
/// windows. The values are pseudo-random and less than `noise`.
fn scraped(series: usize, windows: std::ops::Range<i64>, noise: u64) -> Vec<Input> {
    let one = |n: usize| {
        let labels = labels(&[("__name__", "m"), ("instance", &n.to_string())]);
        let mut series = Input { labels, ..Input::default() };
        let mut state = n as u64 + 1;
        for i in windows.start * 240..windows.end * 240 {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let time = 1 + (n as i64 % 2) * 100 + i * (WINDOW_MS / 240) + (i * i) % 13;
            series.floats.push(time, (state % noise) as f64, 0);
        }
        series
    };
    (0..series).map(one).collect()
}

#[test]
fn compacted_block_is_smaller_than_its_sources() {
    let mut fixture = Fixture::new();
    let blocks: Vec<FinishedBlock> =
        (0..4).map(|w| fixture.write(scraped(50, w..w + 1, 100), Layout::default())).collect();
    let outputs = fixture.compact(&blocks, u64::MAX, Layout::default()).expect("compact");
    let [outputs] = outputs.as_slice() else { panic!("{} blocks", outputs.len()) };
    let size = |b: &FinishedBlock, file: &str| b.entry.files[file].size;
    let before = |file: &str| blocks.iter().map(|b| size(b, file)).sum::<u64>();
    assert!(outputs.entry.size() < before("samples.parquet") + before("timestamps.parquet"));
    // Timestamps that several series share are still stored only once after compaction.
    assert!(size(outputs, "timestamps.parquet") < before("timestamps.parquet"));
    assert_eq!(outputs.meta.counts.chunks, 200);
    assert_eq!(read(std::slice::from_ref(outputs)), read(&blocks));
}

/// Local files, and the number of bytes that were read from them.
struct CountedFiles(LocalFiles, Arc<AtomicU64>);

#[async_trait::async_trait]
impl BlockFiles for CountedFiles {
    async fn read(&self, file: &str, range: Range<u64>) -> Result<bytes::Bytes, BlockError> {
        self.1.fetch_add(range.end - range.start, Ordering::Relaxed);
        self.0.read(file, range).await
    }
}

#[test]
fn split_into_sixteen_ranges_fetches_each_source_byte_about_once() {
    // Small row groups force many batches, each of which needs a part of a checksum segment.
    let layout = Layout { row_group_rows: 32, ..Layout::default() };
    let (mut fixture, fetched) = (Fixture::new(), Arc::new(AtomicU64::new(0)));
    let blocks = [0, 1].map(|w| fixture.write(scraped(600, w..w + 1, 1 << 52), layout));
    let readers = blocks.each_ref().map(|block| {
        let files = CountedFiles(LocalFiles::new(block_dir(block)), Arc::clone(&fetched));
        BlockReader::new(block.entry.clone(), Arc::new(files))
    });
    let bytes: u64 = blocks.iter().map(|block| block.entry.size()).sum();
    let outputs = fixture.compact_read(Resolution::Raw, &readers, (bytes / 15, &[]), layout);
    let (outputs, fetched) = (outputs.expect("compact"), fetched.load(Ordering::Relaxed));
    assert!(fetched <= bytes * 11 / 10, "fetched {fetched} of {bytes} bytes");
    assert_eq!((outputs.len(), read(&outputs)), (16, read(&blocks)));
}

#[test]
fn compaction_error_identifies_the_unreadable_source_block() {
    let mut fixture = Fixture::new();
    let blocks: Vec<FinishedBlock> =
        (0..3).map(|w| fixture.write(scraped(9, w..w + 1, 100), SMALL)).collect();
    let bad = block_dir(&blocks[1]).join("samples.parquet");
    let intact = std::fs::read(&bad).expect("read");
    let mut check = |kind: ErrorKind| {
        let error = fixture
            .compact(&blocks, u64::MAX, SMALL)
            .expect_err("compaction must fail on an unreadable source");
        assert_eq!(error.kind(), kind, "{error}");
        assert!(matches!(error, CompactError::Source { block, .. } if block == blocks[1].entry.id));
    };
    let mut damaged = intact.clone();
    damaged[intact.len() / 3] ^= 1;
    std::fs::write(&bad, damaged).expect("write");
    check(ErrorKind::Corrupt);
    std::fs::remove_file(&bad).expect("remove");
    check(ErrorKind::NotFound);
    let others = [blocks[0].clone(), blocks[2].clone()];
    assert_eq!(fixture.compact(&others, u64::MAX, SMALL).expect("compact").len(), 1);

    std::fs::write(&bad, intact).expect("write");
    std::fs::remove_dir_all(block_dir(&blocks[1])).expect("remove");
    let gone = Fixture::new();
    let path = gone.dir.path().to_owned();
    drop(gone);
    let spec = CompactSpec {
        tenant: TenantId::anonymous(),
        targets: vec![CompactTarget::default()],
        clean_version: 0,
        range: RANGE,
        hashes: vec![0..=u64::MAX],
        created_ms: 0,
        layout: SMALL,
        filter: Default::default(),
        buffer_bytes: 0,
        label_limits: varve_block::LabelLimits::default(),
        compared: 0,
    };
    let error = run(compact(&[reader(&blocks[0])], &spec, &path, Ulid::nil))
        .expect_err("compaction must fail without an output directory");
    assert!(matches!(error, CompactError::Output(_)), "{error}");
}

#[test]
fn compaction_memory_does_not_grow_with_source_size() {
    let layout = Layout { row_group_rows: 256, ..Layout::default() };
    let peak = |series: usize| {
        let mut fixture = Fixture::new();
        let blocks: Vec<FinishedBlock> =
            (0..4).map(|w| fixture.write(scraped(series, w..w + 1, 1 << 52), layout)).collect();
        let bytes: u64 = blocks.iter().map(|b| b.entry.size()).sum();
        let measured = allocation_counter::measure(|| {
            fixture.compact(&blocks, u64::MAX, layout).expect("compact");
        });
        (bytes, measured.bytes_max)
    };
    let (small, large) = (peak(1500), peak(6000));
    assert!(large.0 > 3 * small.0 && large.1 < small.1 * 5 / 4, "{small:?}, {large:?}");
}
