//! Reads a block series by series.

use varve_model::{Column, FloatSamples, HistogramSamples, Labels, TimeRange};

use super::error::{BlockError, Result};
use super::files::BlockFiles;
use super::index::{Index, SeriesEntries};
use super::segments::Segments;
use super::tombstones::{self, Tombstones};
use crate::{Chunk, ChunkError, DecodedChunk};

/// An open block. It holds the symbol table and the tombstones in memory, and reads series on
/// demand.
pub struct BlockReader<'a> {
    files: &'a dyn BlockFiles,
    index: Index,
    tombstones: Tombstones,
}

/// An iterator over the series of a block.
pub struct SeriesReader<'a> {
    entries: SeriesEntries<'a>,
    segments: Segments<'a>,
    tombstones: &'a Tombstones,
}

/// One series with its encoded chunks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BlockSeries {
    /// The series' labels, without the external labels in `meta.json`.
    pub labels: Labels,
    /// The chunks, in time order.
    pub chunks: Vec<Chunk>,
    /// The deleted intervals, as inclusive ranges in milliseconds since the epoch.
    pub deleted: Vec<(i64, i64)>,
}

impl<'a> BlockReader<'a> {
    /// Opens a block by reading its symbol table and tombstones. Blocks the calling thread.
    ///
    /// # Errors
    /// Fails if a file is missing, corrupt, or has an unsupported version.
    pub fn open(files: &'a dyn BlockFiles) -> Result<Self> {
        Ok(Self { files, index: Index::open(files)?, tombstones: tombstones::read(files)? })
    }

    /// Returns an iterator over all series, in Prometheus' label order.
    ///
    /// # Errors
    /// Fails if the index cannot be opened.
    pub fn series(&self) -> Result<SeriesReader<'_>> {
        Ok(SeriesReader {
            entries: self.index.series(self.files)?,
            segments: Segments::new(self.files),
            tombstones: &self.tombstones,
        })
    }

    /// Returns an iterator over the label sets of all series. It reads only the index.
    ///
    /// # Errors
    /// Fails if the index cannot be opened.
    pub fn label_sets(&self) -> Result<impl Iterator<Item = Result<Labels>>> {
        let mut entries = self.index.series(self.files)?;
        let entries = std::iter::from_fn(move || entries.next().transpose());
        Ok(entries.map(|entry| entry.map(|entry| entry.labels)))
    }
}

impl Iterator for SeriesReader<'_> {
    type Item = Result<BlockSeries>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read().transpose()
    }
}

impl SeriesReader<'_> {
    fn read(&mut self) -> Result<Option<BlockSeries>> {
        let Some(entry) = self.entries.next()? else { return Ok(None) };
        let chunks = entry.chunks.iter().map(|chunk| self.segments.chunk(chunk));
        let chunks = chunks.collect::<Result<_>>()?;
        let deleted = self.tombstones.get(&entry.reference).cloned().unwrap_or_default();
        Ok(Some(BlockSeries { labels: entry.labels, chunks, deleted }))
    }
}

impl BlockSeries {
    /// Decodes the samples in `range`, omitting deleted ones.
    ///
    /// # Errors
    /// Fails if a chunk is invalid or overlaps the previous chunk.
    pub fn decode(&self, range: TimeRange) -> Result<(FloatSamples, HistogramSamples)> {
        let (mut floats, mut histograms) = (FloatSamples::default(), HistogramSamples::default());
        let failed = |source| BlockError::Chunk { labels: self.labels.clone(), source };
        let is_kept = |time: i64| {
            range.contains(time) && !self.deleted.iter().any(|(a, b)| (*a..=*b).contains(&time))
        };
        let mut last = None;
        for chunk in &self.chunks {
            let decoded = chunk.decode().map_err(failed)?;
            let times = match &decoded {
                DecodedChunk::Floats(samples) => &samples.times,
                DecodedChunk::Histograms(samples) => &samples.times,
            };
            if last.is_some_and(|last| times.first().is_some_and(|first| *first <= last)) {
                return Err(failed(ChunkError::Times));
            }
            last = times.last().copied().or(last);
            match decoded {
                DecodedChunk::Floats(next) => floats = floats.merge(next),
                DecodedChunk::Histograms(next) => histograms = histograms.merge(next),
            }
        }
        Ok((floats.filter_times(is_kept), histograms.filter_times(is_kept)))
    }
}
