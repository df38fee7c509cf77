//! Valid blocks of every kind, held in memory.
//!
//! The golden blocks are a two-hour block, a week block and a one-hour rollup. They are too small
//! for some optional files, so a further block and its rollups are written with a tiny layout.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use async_trait::async_trait;
use bytes::Bytes;
use futures::executor::block_on;
use ulid::Ulid;
use varve_block::{
    BLOCK_JSON, BlockEntry, BlockError, BlockFiles, BlockMeta, BlockReader, BlockSpec, BlockWriter,
    CompactError, CompactSpec, CompactTarget, FILTER_FILE, FinishedBlock, Layout, Result,
    block_order, compact,
};
use varve_model::rollup::Resolution;
use varve_model::{
    ErrorKind, FloatSamples, HistogramSamples, Labels, TenantId, TimeRange, WINDOW_MS,
};

const GOLDEN: [&str; 3] = ["block-v4-two-hours", "block-v4", "rollup-v4"];

/// A layout that gives a small block a labels file with several pages and row groups.
const LAYOUT: Layout = Layout {
    row_group_rows: 256,
    page_rows: 64,
    page_bytes: 1 << 10,
    dictionary_bytes: 1 << 10,
    min_series_for_labels_file: 1,
};

pub(super) static BLOCKS: LazyLock<Vec<Block>> = LazyLock::new(|| {
    let testdata = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates/block/testdata");
    let mut blocks = Vec::from(GOLDEN.map(|name| Block::load(&testdata.join(name))));
    let raw = write_block();
    for resolution in [Resolution::FiveMinutes, Resolution::Hour] {
        blocks.extend(raw.compact(resolution).expect("failed to build the rollup"));
    }
    blocks.push(raw);
    for name in [FILTER_FILE, "labels.parquet", "vectors.parquet", "sums.parquet"] {
        assert!(blocks.iter().any(|block| block.files.contains_key(name)), "no block has {name}");
    }
    blocks
});

/// The catalog entry and the files of a block.
#[derive(Clone)]
pub(super) struct Block {
    pub(super) entry: BlockEntry,
    pub(super) files: BTreeMap<String, Bytes>,
}

impl Block {
    fn load(dir: &Path) -> Self {
        let read = |name: &str| std::fs::read(dir.join(name)).expect("failed to read the block");
        let meta = BlockMeta::from_json(&read(BLOCK_JSON)).expect("block.json is valid");
        let names = meta.files.keys().map(String::as_str).chain([BLOCK_JSON]);
        let files = names.map(|name| (name.to_owned(), read(name).into())).collect();
        Self { entry: BlockEntry::new(&meta), files }
    }

    fn load_finished(block: &FinishedBlock) -> Self {
        Self::load(block.files[0].1.parent().expect("the file is in a directory"))
    }

    pub(super) fn reader(&self) -> BlockReader {
        BlockReader::new(self.entry.clone(), Arc::new(self.clone()))
    }

    /// Rewrites the block at the given resolution.
    pub(super) fn compact(&self, resolution: Resolution) -> Result<Vec<Self>, CompactError> {
        let spec = CompactSpec {
            tenant: TenantId::anonymous(),
            targets: vec![CompactTarget { resolution, ..CompactTarget::default() }],
            clean_version: 0,
            range: self.entry.range,
            hashes: vec![0..=u64::MAX],
            created_ms: 0,
            layout: Layout::default(),
            filter: Default::default(),
            buffer_bytes: 1 << 20,
            label_limits: varve_block::LabelLimits::default(),
            compared: 0,
        };
        let dir = tempfile::tempdir().expect("failed to create a directory");
        let blocks = block_on(compact(&[self.reader()], &spec, dir.path(), Ulid::nil))?;
        Ok(blocks.iter().map(Self::load_finished).collect())
    }
}

#[async_trait]
impl BlockFiles for Block {
    async fn read(&self, file: &str, range: Range<u64>) -> Result<Bytes> {
        let range = range.start as usize..range.end as usize;
        let part = self.files.get(file).and_then(|bytes| Some(bytes.slice_ref(bytes.get(range)?)));
        part.ok_or_else(|| BlockError::read(file, ErrorKind::NotFound, "byte range not found"))
    }
}

/// Writes a block with a filter file. A narrow hash range needs the fewest label values for that.
fn write_block() -> Block {
    let max_hash = u64::MAX / 64;
    let labels = |n: u32| {
        let pairs = (0..60).map(|label| (format!("l{label}"), n.to_string()));
        Labels::from_pairs(pairs.chain([("job".to_owned(), "node".to_owned())]))
    };
    let all = (0..).map(|n| labels(n).expect("valid labels"));
    let mut series: Vec<_> = all.filter(|labels| labels.hash64() <= max_hash).take(10).collect();
    series.sort_by(block_order);

    let spec = BlockSpec::new(Ulid::nil(), TenantId::anonymous(), TimeRange::new(0, WINDOW_MS));
    let dir = tempfile::tempdir().expect("failed to create a directory");
    let mut writer = BlockWriter::with_layout(dir.path(), BlockSpec { max_hash, ..spec }, LAYOUT)
        .expect("failed to create the block");
    for (number, labels) in (0..).zip(&series) {
        let mut floats = FloatSamples::default();
        for step in 1..120 {
            floats.push(step * 60_000 + step % 3, (step * number % 50) as f64, 0);
        }
        let pushed = writer.push(labels, floats, HistogramSamples::default(), &[]);
        pushed.expect("failed to write the series");
    }
    Block::load_finished(&writer.finish().expect("failed to finish the block"))
}
