//! Loads all pages that a batch of series needs into the file cache, with one round trip.
//!
//! Decoding is sequential: the metadata of a row determines its chunks, and both determine its shared
//! timestamps. The location of almost all of these pages follows from the row numbers alone. A batch
//! whose row metadata is already in memory is not prefetched, so repeated queries do no extra work.

use std::collections::BTreeSet;
use std::ops::Range;

use futures::future::{BoxFuture, FutureExt, try_join_all};

use super::pages::locate_pages;
use super::rows::MatchedSeries;
use super::sample_table::{METADATA_COLUMNS, SampleTable};
use super::samples::ChunkReader;
use super::source::{MAX_COALESCE_GAP, Source};
use crate::schema::{EXEMPLARS, LABELS, METADATA};
use crate::{BlockEntry, FileEntry, Result};

/// The maximum size in bytes of a file of shared vectors that is loaded whole. A larger file is read
/// after the rows that refer to it.
const MAX_VECTOR_FILE_BYTES: u64 = 2 << 20;

impl BlockEntry {
    /// Returns the files that a select may read, with their names.
    pub fn select_files(&self) -> impl Iterator<Item = (&str, &FileEntry)> {
        let all = self.files.iter().map(|(name, file)| (name.as_str(), file));
        all.filter(|(name, _)| ![LABELS, EXEMPLARS, METADATA].contains(name))
    }
}

/// The reads of one batch, which run concurrently.
pub(super) struct Prefetch<'a> {
    /// The batch's rows in `samples.parquet` and in the files of window columns.
    rows: Vec<Range<u64>>,
    reads: Vec<BoxFuture<'a, Result<()>>>,
}

impl<'a> Prefetch<'a> {
    pub(super) fn new<L>(matched: &[MatchedSeries<L>]) -> Self {
        Self { rows: matched.iter().map(MatchedSeries::sample_rows).collect(), reads: Vec::new() }
    }

    /// Adds the row metadata for the `missing` pages of `table`. If `with_chunks` is set, also adds
    /// the batch's chunks and timestamps.
    pub(super) fn add_samples(
        &mut self,
        reader: &'a ChunkReader,
        (table, missing): (&SampleTable, &BTreeSet<u64>),
        with_chunks: bool,
    ) -> Result<()> {
        let source = &reader.samples;
        let mut ranges = page_ranges(source, METADATA_COLUMNS, &table.row_ranges(missing))?;
        if with_chunks {
            ranges.extend(page_ranges(source, ["times", "chunk", "starts"], &self.rows)?);
            self.add_vectors(reader.timestamps.as_ref());
        }
        self.reads.push(source.prefetch(ranges).boxed());
        Ok(())
    }

    /// Adds the batch's rows of the given columns, skipping `None` entries.
    pub(super) fn add_columns(
        &mut self,
        source: Option<&'a Source>,
        columns: &[Option<&'static str>],
    ) -> Result<()> {
        let Some(source) = source else { return Ok(()) };
        let ranges = page_ranges(source, columns.iter().flatten().copied(), &self.rows)?;
        self.reads.push(source.prefetch(ranges).boxed());
        Ok(())
    }

    /// Adds a file of shared vectors, unless it is large.
    pub(super) fn add_vectors(&mut self, source: Option<&'a Source>) {
        self.reads.extend(source.map(|source| source.prefetch_all(MAX_VECTOR_FILE_BYTES).boxed()));
    }

    /// Returns whether the chunks of an average series are so small that a read of some of them
    /// fetches nearly the same bytes as a read of all of them.
    pub(super) fn has_short_series(&self, reader: &ChunkReader) -> bool {
        let rows: u64 = self.rows.iter().map(|rows| rows.end - rows.start).sum();
        rows.saturating_mul(reader.row_bytes()) <= self.rows.len() as u64 * MAX_COALESCE_GAP
    }

    /// Runs the reads.
    pub(super) async fn run(self) -> Result<()> {
        try_join_all(self.reads).await.map(drop)
    }
}

/// Returns the byte ranges of the pages that hold `rows` of `columns`, and of their dictionaries.
fn page_ranges(
    source: &Source,
    columns: impl IntoIterator<Item = &'static str>,
    rows: &[Range<u64>],
) -> Result<Vec<Range<u64>>> {
    let mut ranges = Vec::new();
    for column in columns {
        let pages = locate_pages(source, column, rows)?;
        let groups = source.metadata.metadata().row_groups().iter();
        let chunks = groups.flat_map(|group| group.columns());
        for chunk in chunks.filter(|chunk| chunk.column_descr().name() == column) {
            // A dictionary precedes the data pages of its column chunk.
            let (start, len) = chunk.byte_range();
            if pages.iter().any(|page| (start..start + len).contains(&page.bytes.start)) {
                ranges.push(start..u64::try_from(chunk.data_page_offset()).unwrap_or(start));
            }
        }
        ranges.extend(pages.into_iter().map(|page| page.bytes));
    }
    Ok(ranges)
}
