//! Tests for TSDB blocks. They check that blocks written by Prometheus decode to the expected
//! series, and cover round trips and corruption.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::Path;

use proptest::prelude::*;
use varve_model::{FloatSamples, HistogramSamples, Labels, Series, TimeRange};
use varve_testkit::blocks::sample_blocks;

use crate::block::{BlockFiles, BlockMeta, BlockReader, BlockWriter, LocalFiles};
use crate::{Chunk, DecodedChunk, StartTimestamps, chunks};

fn read(files: &dyn BlockFiles) -> Result<Vec<Series>, crate::block::BlockError> {
    let reader = BlockReader::open(files)?;
    let mut all = Vec::new();
    for series in reader.series()? {
        let series = series?;
        let (floats, histograms) = series.decode(TimeRange::ALL)?;
        if !(floats.is_empty() && histograms.is_empty()) {
            all.push(Series { labels: series.labels, floats, histograms });
        }
    }
    Ok(all)
}

#[test]
fn sample_blocks_match_their_dumps() {
    for block in sample_blocks() {
        let meta = std::fs::read(block.path.join("meta.json")).expect("read meta.json");
        let meta = BlockMeta::from_json(&meta).expect("valid meta.json");
        if meta.resolution() > 0 {
            continue;
        }
        let (got, want) =
            (read(&LocalFiles::new(&block.path)).expect("valid block"), block.series());
        assert_eq!(got.len(), want.len(), "{}", block.kind);
        for (got, want) in got.iter().zip(&want) {
            assert_eq!(got, want, "{}", block.kind);
        }
    }
}

/// Re-encoding gives the same bytes, except for the reset hint in the header.
#[test]
fn chunks_of_sample_blocks_reencode_to_the_same_bytes() {
    for block in sample_blocks().iter().filter(|block| !block.kind.starts_with("thanos-")) {
        let files = LocalFiles::new(&block.path);
        let reader = BlockReader::open(&files).expect("valid block");
        for series in reader.series().expect("valid index") {
            let series = series.expect("valid block");
            for chunk in &series.chunks {
                check_same_bytes(&series.labels, chunk);
            }
        }
    }
}

fn check_same_bytes(labels: &Labels, chunk: &Chunk) {
    let starts = match chunk.encoding as u8 {
        0..4 => StartTimestamps::Dropped,
        _ => StartTimestamps::Kept,
    };
    let (no_floats, no_histograms) = (FloatSamples::default(), HistogramSamples::default());
    let reencoded: Vec<Chunk> = match chunk.decode().expect("decodes") {
        DecodedChunk::Floats(floats) => {
            chunks(&floats, &no_histograms, starts).collect::<Result<_, _>>()
        }
        DecodedChunk::Histograms(h) => chunks(&no_floats, &h, starts).collect::<Result<_, _>>(),
    }
    .expect("encodes");
    // Prometheus limits histogram chunks by size, and Varve limits them by sample count. Skip the
    // comparison if re-encoding produced several chunks.
    let [reencoded] = &reencoded[..] else { return };
    let without_reset = |chunk: &Chunk| {
        let mut data = chunk.data.clone();
        if chunk.encoding.is_histogram() {
            let at = if starts == StartTimestamps::Kept { 0 } else { 2 };
            data[at] &= 0b0011_1111;
        }
        data
    };
    assert_eq!(without_reset(reencoded), without_reset(chunk), "{labels} {:?}", chunk.encoding);
}

/// The files of a block in memory.
#[derive(Clone, Debug)]
struct MemoryFiles(BTreeMap<String, Vec<u8>>);

impl MemoryFiles {
    fn load(dir: &Path) -> Self {
        let names = ["index", "tombstones", "chunks/000001"];
        let read = |name: &str| (name.to_owned(), std::fs::read(dir.join(name)).expect("read"));
        Self(names.map(read).into())
    }
}

impl BlockFiles for MemoryFiles {
    fn size(&self, file: &str) -> io::Result<u64> {
        self.0.get(file).map(|bytes| bytes.len() as u64).ok_or(io::ErrorKind::NotFound.into())
    }

    fn read(&self, file: &str, range: Range<u64>) -> io::Result<Vec<u8>> {
        let bytes = self.0.get(file).ok_or(io::ErrorKind::NotFound)?;
        let part = bytes.get(range.start as usize..range.end as usize);
        part.map(<[u8]>::to_vec).ok_or(io::ErrorKind::UnexpectedEof.into())
    }
}

/// Writes a block whose series have several chunks and start timestamps.
fn write_block() -> (MemoryFiles, Vec<Series>) {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut writer = BlockWriter::create(dir.path()).expect("create");
    let mut all = Vec::new();
    for n in 0..6 {
        let name = format!("metric_{}", n / 3);
        let labels = [("__name__", name.as_str()), ("instance", &format!("web-{}", n % 3))];
        let mut series =
            Series { labels: Labels::from_pairs(labels).expect("labels"), ..Series::default() };
        for i in 0..150 {
            series.floats.push(i * 15_000, (i * n) as f64, if n % 2 == 0 { 0 } else { 7 });
        }
        let encoded = chunks(&series.floats, &series.histograms, StartTimestamps::Kept);
        let encoded: Vec<Chunk> = encoded.collect::<Result<_, _>>().expect("encodes");
        writer.push(&series.labels, &encoded).expect("in order");
        all.push(series);
    }
    let meta = BlockMeta { ulid: "01".to_owned(), max_time: 2_250_000, ..BlockMeta::default() };
    let meta = writer.finish(meta).expect("finish");
    assert_eq!((meta.stats.num_series, meta.stats.num_samples), (6, 900));
    assert_eq!((meta.stats.num_chunks, meta.stats.num_histogram_samples), (12, 0));
    (MemoryFiles::load(dir.path()), all)
}

#[test]
fn written_block_reads_back_unchanged() {
    let (files, series) = write_block();
    assert_eq!(read(&files).expect("valid block"), series);
}

#[test]
fn corruption_is_detected_or_has_no_effect() {
    let (files, series) = write_block();
    let names: Vec<String> = files.0.keys().cloned().collect();
    let damage = (0..names.len(), any::<prop::sample::Index>(), 1_u8.., any::<bool>());
    proptest!(ProptestConfig::with_cases(500), |((file, at, bits, cut) in damage)| {
        let mut damaged = files.clone();
        let bytes = damaged.0.get_mut(&names[file]).expect("file exists");
        let at = at.index(bytes.len());
        if cut {
            bytes.truncate(at);
        } else {
            bytes[at] ^= bits;
        }
        // Padding and sections that the reader skips are not verified.
        if let Ok(read) = read(&damaged) {
            prop_assert_eq!(&read, &series);
        }
    });
}
