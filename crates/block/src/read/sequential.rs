//! Sequential reading of a block for compaction. Each series is returned once, with all its data.

use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use varve_model::{DAY_MS, Exemplar, Labels, TimeRange, WINDOW_MS};
use varve_runtime::TimeSlice;

use super::deletions::Deletions;
use super::extras::exemplar_rows;
use super::retained::RetainedFiles;
use super::rollups::RollupReader;
use super::rows::{LabelProjection, MatchedSeries};
use super::samples::ChunkReader;
use super::scan::{scan, scan_memory};
use super::source::Source;
use super::{BlockReader, Inner};
use crate::rollup::{EncodedRollup, EncodedWindows};
use crate::schema::{EXEMPLARS, MAX_ROW_SAMPLES, ROLLUP, SAMPLES, SERIES, SUMS};
use crate::{BlockEntry, BlockError, EncodedChunk, EncodedSeries, Result, block_order};

/// The number of exemplars per read.
const EXEMPLAR_ROWS: u64 = 1 << 12;

/// One series of a block with all its data.
pub(crate) struct FullSeries {
    pub(crate) labels: Labels,
    /// The raw chunks, ordered by window, kind and time. Empty if the series has only exemplars.
    pub(crate) chunks: Vec<EncodedChunk>,
    /// The rollup data, if this is a rollup block.
    pub(crate) rollup: Option<EncodedRollup>,
    pub(crate) exemplars: Vec<Exemplar>,
}

impl FullSeries {
    fn is_empty(&self) -> bool {
        self.chunks.is_empty() && self.rollup.is_none() && self.exemplars.is_empty()
    }
}

/// The state of a sequential read of one block.
pub(crate) struct SequentialReader {
    /// The result of [`BlockReader::scan_memory`].
    pub(crate) scan_memory: u64,
    files: Arc<RetainedFiles>,
    matched: BoxStream<'static, Result<Vec<MatchedSeries>>>,
    /// Scanned series whose samples have not been read yet.
    waiting: VecDeque<MatchedSeries>,
    chunks: ChunkReader,
    /// The rollup reader, if this is a rollup block.
    rollups: Option<RollupReader>,
    sizes: Sizes,
    exemplars: Option<ExemplarReader>,
    /// The block's catalog entry.
    entry: BlockEntry,
    last: Option<Labels>,
    hashes: RangeInclusive<u64>,
    batch_bytes: u64,
    deletions: Arc<Deletions>,
}

impl SequentialReader {
    /// Reads the footers of a block, in order to read all series whose hash is in `hashes`.
    ///
    /// The reader holds one batch of about `batch_bytes` bytes of encoded samples, the labels of one
    /// row group, and files of shared vectors of up to `vector_bytes` in memory.
    pub(crate) async fn open(
        reader: &BlockReader,
        hashes: RangeInclusive<u64>,
        batch_bytes: u64,
        vector_bytes: u64,
    ) -> Result<Self> {
        let Inner { entry, files, pool, .. } = &*reader.inner;
        let files = Arc::new(RetainedFiles::new(Arc::clone(files), entry, vector_bytes));
        let inner = &Arc::new(Inner::new(Arc::clone(pool), entry.clone(), files.clone()));
        let (series, chunks) = futures::try_join!(inner.require(SERIES), inner.chunks())?;
        let exemplars = inner.open(EXEMPLARS).await?;
        let rollups = match inner.entry.resolution {
            0 => None,
            _ => Some(RollupReader::open(inner).await?),
        };
        Ok(Self {
            scan_memory: scan_memory(&series),
            files,
            matched: scan(series, &reader.gate, Vec::new(), LabelProjection::All),
            waiting: VecDeque::new(),
            sizes: Sizes::new(&chunks.samples, &inner.entry)?,
            chunks,
            rollups,
            exemplars: exemplars.map(ExemplarReader::new),
            entry: inner.entry.clone(),
            last: None,
            hashes,
            batch_bytes,
            deletions: Arc::clone(&reader.deletions),
        })
    }

    /// Scans the next batch of labels ahead of its samples. Returns the memory of the kept label sets
    /// in bytes, or `None` when the scan is complete and has released its row group.
    pub(crate) async fn preload_labels(&mut self) -> Result<Option<u64>> {
        let before = self.waiting.len();
        let has_scanned = self.scan_batch().await?;
        self.files.end_batch();
        let memory = |one: &MatchedSeries| one.labels.memory() + 2 * size_of::<MatchedSeries>();
        let bytes: usize = self.waiting.range(before..).map(memory).sum();
        Ok(has_scanned.then_some(bytes as u64))
    }

    /// Streams the series in block order, in non-empty batches. The stream ends after the first error.
    pub(crate) fn into_stream(self) -> BoxStream<'static, Result<Vec<FullSeries>>> {
        let batches = stream::try_unfold(self, |mut reader| async move {
            Ok::<_, BlockError>(reader.next().await?.map(|batch| (batch, reader)))
        });
        batches.boxed()
    }

    /// Queues the requested series of the next batch of labels. Returns `false` at the end.
    async fn scan_batch(&mut self) -> Result<bool> {
        let Some(matched) = self.matched.try_next().await? else {
            self.matched = stream::empty().boxed();
            return Ok(false);
        };
        for one in matched {
            if self.check_series(&one.labels)? {
                self.waiting.push_back(one);
            }
        }
        Ok(true)
    }

    /// Returns the next batch of series that still have data after deletions.
    async fn next(&mut self) -> Result<Option<Vec<FullSeries>>> {
        while let Some(mut batch) = self.read().await? {
            self.files.end_batch();
            batch.retain(|series| !series.is_empty() || self.deletions.is_empty());
            if !batch.is_empty() {
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }

    async fn read(&mut self) -> Result<Option<Vec<FullSeries>>> {
        while self.waiting.is_empty() {
            if !self.scan_batch().await? {
                return Ok(None);
            }
        }
        let count = self.sizes.count_fitting(&self.waiting, self.batch_bytes);
        let batch: Vec<MatchedSeries> = self.waiting.drain(..count).collect();
        if let Some(rollups) = &self.rollups {
            let needs = rollups.stored;
            let to_series = |rollup: EncodedRollup| {
                let (labels, chunks, exemplars) = (rollup.labels.clone(), Vec::new(), Vec::new());
                FullSeries { labels, chunks, rollup: Some(rollup), exemplars }
            };
            let mut read = rollups.read(batch, None, TimeRange::ALL, needs).await?;
            self.deletions.apply_to_rollups(&mut read).await;
            return Ok(Some(read.into_iter().map(to_series).collect()));
        }
        let numbers: Vec<i64> = batch.iter().map(|matched| matched.series).collect();
        let read = self.chunks.read_all(batch).await?;
        let (mut out, mut slice) = (Vec::with_capacity(read.len()), TimeSlice::default());
        for (mut series, number) in read.into_iter().zip(numbers) {
            series.chunks.iter().try_for_each(|chunk| self.check_row(chunk))?;
            let deleted = self.deletions.times(&series.labels, &mut slice).await;
            Deletions::remove(&mut series, &deleted)?;
            let EncodedSeries { labels, chunks } = series;
            let mut exemplars = match &mut self.exemplars {
                Some(all) => all.for_series(number).await?,
                None => Vec::new(),
            };
            exemplars.retain(|exemplar| !deleted.contains(exemplar.timestamp));
            out.push(FullSeries { labels, chunks, rollup: None, exemplars });
        }
        Ok(Some(out))
    }

    /// Returns whether a series is in the requested hash range. Fails if the series is out of order
    /// or outside the block's hash range.
    fn check_series(&mut self, labels: &Labels) -> Result<bool> {
        let hash = labels.hash64();
        let detail = if !self.entry.matches_hashes(hash, hash) {
            format!("hash of series {labels} is outside the block's hash range")
        } else if self.last.as_ref().is_some_and(|last| block_order(last, labels).is_ge()) {
            format!("series {labels} is out of order")
        } else {
            self.last = Some(labels.clone());
            return Ok(self.hashes.contains(&hash));
        };
        Err(BlockError::corrupt(SERIES, detail))
    }

    /// Checks that a row is within its two-hour window or day, the block's time range and the sample
    /// limit. Compaction copies rows without decoding them, so the writer relies on these checks.
    fn check_row(&self, row: &EncodedChunk) -> Result<()> {
        let (min, max, range) = (row.min_time, row.max_time, self.entry.range);
        let (length, span) =
            if self.entry.is_raw_week() { (DAY_MS, "day") } else { (WINDOW_MS, "two-hour window") };
        let detail = if TimeRange::aligned(min, length).end < max || min > max {
            format!("row with timestamps {min} to {max} is not within one {span}")
        } else if !range.contains(min) || !range.contains(max) {
            format!(
                "row with timestamps {min} to {max} is outside the block's range ({}, {}]",
                range.start, range.end
            )
        } else if row.count as usize > MAX_ROW_SAMPLES {
            format!("row has {} samples, the limit is {MAX_ROW_SAMPLES}", row.count)
        } else {
            return Ok(());
        };
        Err(BlockError::corrupt(SAMPLES, detail))
    }
}

/// An estimator for the memory needed to read a range of rows.
struct Sizes {
    /// One entry per page of encoded samples: the page's first row number, and the total size in
    /// bytes of all earlier pages.
    pages: Vec<(u64, u64)>,
    /// The other memory per row in bytes, including the average size of a rollup's aggregates. For
    /// series with a constant value, it exceeds the size of the encoded samples.
    row: u64,
}

impl Sizes {
    fn new(samples: &Source, entry: &BlockEntry) -> Result<Self> {
        let (mut out, mut bytes) = (Vec::new(), 0);
        let all = 0..samples.rows();
        for page in super::pages::locate_pages(samples, "chunk", std::slice::from_ref(&all))? {
            out.push((page.rows.start, bytes));
            bytes += page.bytes.end - page.bytes.start;
        }
        let mut row = size_of::<EncodedChunk>() as u64;
        if entry.resolution != 0 {
            let files = [ROLLUP, SUMS].into_iter().filter_map(|name| entry.files.get(name));
            let aggregates: u64 = files.map(|file| file.size).sum();
            row += size_of::<EncodedWindows>() as u64 + aggregates / samples.rows().max(1);
        }
        Ok(Self { pages: out, row })
    }

    /// Returns how many series from the front of the queue fit in about `bytes` bytes. The result
    /// is at least 1.
    fn count_fitting(&self, series: &VecDeque<MatchedSeries>, bytes: u64) -> usize {
        let before = |row: u64| {
            let page = self.pages.partition_point(|(first, _)| *first <= row).checked_sub(1);
            page.map_or(0, |page| self.pages[page].1).saturating_add(row.saturating_mul(self.row))
        };
        let start = series.front().map_or(0, |first| before(first.row as u64));
        let fits = |s: &&MatchedSeries| {
            before(s.row as u64 + s.rows as u64).saturating_sub(start) <= bytes
        };
        series.iter().take_while(fits).count().max(1)
    }
}

/// A sequential reader for the exemplars of a block, in series order.
struct ExemplarReader {
    source: Source,
    rows: Range<u64>,
    /// Buffered exemplars with their series numbers.
    read: VecDeque<(i64, Exemplar)>,
}

impl ExemplarReader {
    fn new(source: Source) -> Self {
        Self { rows: 0..source.rows(), source, read: VecDeque::new() }
    }

    /// Returns the exemplars of the series with the given number. Unread exemplars of earlier
    /// series are discarded.
    async fn for_series(&mut self, series: i64) -> Result<Vec<Exemplar>> {
        let mut out = Vec::new();
        loop {
            while let Some((series_id, exemplar)) =
                self.read.pop_front_if(|(series_id, _)| *series_id <= series)
            {
                if series_id == series {
                    out.push(exemplar);
                }
            }
            if !self.read.is_empty() || self.rows.is_empty() {
                return Ok(out);
            }
            let end = self.rows.end.min(self.rows.start + EXEMPLAR_ROWS);
            self.read = exemplar_rows(&self.source, self.rows.start..end).await?.into();
            self.rows.start = end;
        }
    }
}
