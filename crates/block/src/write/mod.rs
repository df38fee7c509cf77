//! The block writer, which builds a block in a local directory.
//!
//! Each series is pushed once, sorted by `block_order`. Some decisions depend on all series, such
//! as which labels get their own column and which timestamp sequences are shared. The affected data
//! is buffered in temporary files, called *spools*. `BlockWriter::finish` converts the spools into
//! the files described in `docs/formats/block.md`.

mod columns;
mod exemplars;
mod filters;
mod interner;
mod metadata;
mod parquet;
mod rollup;
mod rows;
mod samples;
mod segment;
mod slices;
mod spec;
mod spool;
mod times;
mod vocabulary;

use std::path::{Path, PathBuf};

use varve_model::format::Data;
use varve_model::rollup::{Resolution, Rollup};
use varve_model::{Exemplar, FloatSamples, HashRange, HistogramSamples, Labels, Metadata};

use self::columns::SeriesSpool;
use self::exemplars::ExemplarWriter;
use self::filters::Filters;
pub use self::metadata::MetadataBatch;
use self::metadata::MetadataWriter;
use self::rollup::RollupSpool;
use self::samples::SamplesSpool;
pub(crate) use self::segment::Segment;
pub use self::spec::{BlockSpec, Layout};
use self::times::TimesSpool;
use self::vocabulary::Vocabulary;
use crate::meta::BLOCK_JSON;
use crate::rollup::WindowColumns;
use crate::schema::TIMESTAMPS;
use crate::{BlockCounts, BlockEntry, BlockError, BlockMeta, Result, block_order};

/// A complete block in a local directory. Its files have not been fsynced.
#[derive(Clone, Debug)]
pub struct FinishedBlock {
    /// The content of `block.json`.
    pub meta: BlockMeta,
    /// The entry to commit to the catalog.
    pub entry: BlockEntry,
    /// The name and local path of each file. `block.json` is listed last and must be uploaded last.
    pub files: Vec<(String, PathBuf)>,
}

/// A writer for one block.
///
/// The writer keeps the label names, label values and metric metadata in memory, plus about 90
/// bytes per distinct sequence of timestamps. All other data is buffered in temporary files in the
/// block's directory.
///
/// If the writer is dropped or returns an error, the caller must remove the directory.
pub struct BlockWriter {
    dir: PathBuf,
    spec: BlockSpec,
    layout: Layout,
    counts: BlockCounts,
    last: Option<Labels>,
    names: Option<(String, String)>,
    times: (i64, i64),
    /// The lowest and the highest hash of the written series.
    hashes: (u64, u64),
    vocabulary: Vocabulary,
    numbers: Vec<(u32, u32)>,
    vectors: TimesSpool,
    series: SeriesSpool,
    samples: SamplesSpool,
    /// The temporary file that buffers rollup aggregates, or `None` for a raw block.
    rollup: Option<RollupSpool>,
    /// The rollup aggregates to store with the next row.
    windows: WindowColumns,
    /// In a rollup block, the timestamps of all raw samples in the day or week that the current row
    /// covers.
    rolled_up: Vec<i64>,
    exemplars: ExemplarWriter,
    /// The metadata that [`BlockWriter::finish`] writes.
    metadata: MetadataBatch,
    metadata_file: MetadataWriter,
    encoded: Vec<u8>,
    encoded_starts: Vec<u8>,
}

impl BlockWriter {
    /// Starts writing a block in `dir`, which must exist and be empty.
    pub fn create(dir: &Path, spec: BlockSpec) -> Result<Self> {
        Self::with_layout(dir, spec, Layout::default())
    }

    /// Starts writing a block like [`BlockWriter::create`], with custom page and row group sizes.
    pub fn with_layout(dir: &Path, spec: BlockSpec, layout: Layout) -> Result<Self> {
        let is_rollup = spec.resolution != Resolution::Raw;
        Ok(Self {
            dir: dir.to_owned(),
            spec,
            layout,
            counts: BlockCounts::default(),
            last: None,
            names: None,
            times: (i64::MAX, i64::MIN),
            hashes: (u64::MAX, 0),
            vocabulary: Vocabulary::default(),
            numbers: Vec::new(),
            vectors: TimesSpool::create(dir, "times.spool")?,
            series: SeriesSpool::create(dir)?,
            samples: SamplesSpool::create(dir)?,
            rollup: is_rollup.then(|| RollupSpool::create(dir)).transpose()?,
            windows: WindowColumns::default(),
            rolled_up: Vec::new(),
            exemplars: ExemplarWriter::new(dir, layout),
            metadata: MetadataBatch::default(),
            metadata_file: MetadataWriter::new(dir, layout),
            encoded: Vec::new(),
            encoded_starts: Vec::new(),
        })
    }

    /// Adds a series, which must follow the previous one in [`crate::block_order`].
    ///
    /// Either column may be empty. A series without samples and exemplars is skipped. After an
    /// error, the writer must be discarded.
    pub fn push(
        &mut self,
        labels: &Labels,
        floats: FloatSamples,
        histograms: HistogramSamples,
        exemplars: &[Exemplar],
    ) -> Result<()> {
        self.push_segments(labels, &[Segment::Columns(floats, histograms)], exemplars)
    }

    /// Adds a series to a rollup block, like [`BlockWriter::push`]. Its windows must have the
    /// block's resolution.
    ///
    /// `times` holds the timestamps of the raw samples that were rolled up, if they are known. They
    /// are used only to improve compression.
    pub fn push_rollup(&mut self, labels: &Labels, rollup: Rollup, times: Vec<i64>) -> Result<()> {
        self.push_segments(labels, &[Segment::Rollup(rollup, times)], &[])
    }

    /// Adds a series whose samples are given as several segments in time order.
    ///
    /// Each segment must start after the previous one ends. The exception is encoded rows copied
    /// from another block, which may overlap within one window.
    pub(crate) fn push_segments(
        &mut self,
        labels: &Labels,
        segments: &[Segment],
        exemplars: &[Exemplar],
    ) -> Result<()> {
        if let Some(previous) = self.last.as_ref().filter(|p| block_order(p, labels).is_ge()) {
            let (previous, next) = (previous.clone(), labels.clone());
            return Err(BlockError::Order { previous, next });
        }
        for segment in segments {
            let invalid = |detail| BlockError::Invalid { labels: labels.clone(), detail };
            segment.check(&self.spec).map_err(invalid)?;
        }
        let hash = labels.hash64();
        if hash < self.spec.min_hash || hash > self.spec.max_hash {
            let (min, max) = (self.spec.min_hash, self.spec.max_hash);
            let detail = format!("series hash {hash} is outside the block's range {min}..={max}");
            return Err(BlockError::Invalid { labels: labels.clone(), detail });
        }
        self.last = Some(labels.clone());
        if segments.iter().all(Segment::is_empty) && exemplars.is_empty() {
            return Ok(());
        }

        let series = self.counts.series as i64;
        let before = self.counts.chunks;
        for segment in segments {
            self.add_segment(series, segment)?;
        }
        self.numbers.clear();
        self.vocabulary.add(labels, hash, &mut self.numbers);
        self.series.add(&self.numbers, (self.counts.chunks - before) as u32)?;
        self.exemplars.add(series, exemplars)?;
        // Include exemplars in the time bounds so that pruning by time does not skip them.
        for e in exemplars {
            self.times = (self.times.0.min(e.timestamp), self.times.1.max(e.timestamp));
        }
        self.counts.series += 1;
        self.hashes = (self.hashes.0.min(hash), self.hashes.1.max(hash));
        let name = labels.metric_name();
        match &mut self.names {
            // Series are sorted by metric name, so the latest name is the largest.
            Some((_, last)) if last == name => {}
            Some((_, last)) => name.clone_into(last),
            None => self.names = Some((name.to_owned(), name.to_owned())),
        }
        Ok(())
    }

    /// Adds metadata for a metric family, ignoring duplicates.
    ///
    /// At most [`varve_model::MAX_METADATA`] entries are kept per family. The smallest in sort order
    /// are kept, so the result does not depend on insertion order.
    pub fn metadata(&mut self, metric: &str, metadata: &Metadata) {
        self.metadata.insert(metric, metadata);
    }

    /// Writes a batch of metadata immediately, so that it does not stay in memory. Batches must be in
    /// order of their family names, and must not be combined with [`BlockWriter::metadata`].
    pub(crate) fn append_metadata(&mut self, batch: &MetadataBatch) -> Result<()> {
        self.metadata_file.append(batch)
    }

    /// Estimates the peak memory in bytes for the labels and timestamp sequences added so far. The
    /// writer reaches the peak in [`BlockWriter::finish`].
    pub(crate) fn memory(&self) -> u64 {
        let vectors = self.vectors.memory() + self.rollup.as_ref().map_or(0, RollupSpool::memory);
        (self.vocabulary.memory + vectors) as u64
    }

    /// Narrows the block's hash range to the smallest aligned range that contains the series
    /// written so far. The result is defined by at most `max_bits` leading bits.
    pub fn narrow_hash_range(&mut self, max_bits: u32) {
        let (min, max) = self.hashes;
        let range = HashRange::of(min, HashRange::covering(min, max).bits().min(max_bits));
        self.spec.min_hash = self.spec.min_hash.max(range.first());
        self.spec.max_hash = self.spec.max_hash.min(range.last());
    }

    /// Returns whether no series has been written.
    pub(crate) fn is_empty(&self) -> bool {
        self.counts.series == 0
    }

    /// Writes the remaining files, ending with `block.json`. No file is fsynced.
    pub fn finish(mut self) -> Result<FinishedBlock> {
        let layout = self.layout;
        self.counts.exemplars = self.exemplars.count;
        let mut written = Vec::new();
        let mut times = self.vectors.finish()?;
        written.extend(times.write(&self.dir, TIMESTAMPS, layout)?);
        written.push(self.samples.write(&self.dir, layout, &mut times, self.spec.is_raw_week())?);
        drop(times);
        if let Some(rollup) = self.rollup {
            written.extend(rollup.write(layout)?);
        }
        written.push(self.series.write(&self.dir, layout, &self.vocabulary)?);
        if self.counts.series >= layout.min_series_for_labels_file {
            written.push(self.vocabulary.write(&self.dir, layout)?);
        }
        written.extend(self.exemplars.finish()?);
        self.metadata_file.append(&self.metadata)?;
        written.extend(self.metadata_file.finish()?);
        let filters = Filters::write(&self.dir, &self.vocabulary, &self.spec)?;
        written.extend(filters.file);

        let spec = self.spec;
        let meta = BlockMeta {
            version: Data::Block.write_version().into(),
            id: spec.id,
            tenant: spec.tenant.to_string(),
            range: spec.range,
            min_hash: spec.min_hash,
            max_hash: spec.max_hash,
            level: spec.level,
            resolution: spec.resolution.ms(),
            lacks_moments: spec.lacks_moments,
            data_version: 0,
            source_version: spec.source_version,
            clean_version: spec.clean_version,
            sources: spec.sources,
            provenance: spec.provenance,
            term: spec.term,
            index: spec.index,
            partition: spec.partition,
            cut: spec.cut,
            created_ms: spec.created_ms,
            counts: self.counts,
            min_time: self.times.0,
            max_time: self.times.1,
            min_name: self.names.as_ref().map(|n| n.0.clone()).unwrap_or_default(),
            max_name: self.names.map(|n| n.1).unwrap_or_default(),
            digests: Some(self.vocabulary.digests()),
            filter: filters.entry,
            files: written.into_iter().collect(),
        };
        let path = self.dir.join(BLOCK_JSON);
        std::fs::write(&path, meta.to_json()?).map_err(BlockError::io("write", &path))?;
        let mut files: Vec<(String, PathBuf)> =
            meta.files.keys().map(|name| (name.clone(), self.dir.join(name))).collect();
        files.push((BLOCK_JSON.to_owned(), path));
        Ok(FinishedBlock { entry: BlockEntry::new(&meta), meta, files })
    }
}
