//! Writes a block to a local directory.
//!
//! Chunks are written to their segments immediately. The index starts with the symbol table, so
//! series entries go to a temporary file until all symbols are known.

mod index;
mod output;
mod segments;
mod symbols;

use std::path::{Path, PathBuf};

use varve_model::Labels;

use self::index::IndexWriter;
use self::segments::SegmentsWriter;
use super::error::{BlockError, Result};
use super::{BlockMeta, BlockStats, Compaction, META_JSON, TOMBSTONES, tombstones};
use crate::Chunk;

/// Writes one block. It keeps all label strings in memory, plus four bytes for each label of each
/// series.
///
/// If the writer is dropped or returns an error, the caller must remove the directory.
pub struct BlockWriter {
    dir: PathBuf,
    segments: SegmentsWriter,
    index: IndexWriter,
    last: Option<Labels>,
    stats: BlockStats,
}

impl BlockWriter {
    /// Starts a block in `dir`, which must exist and be empty.
    ///
    /// # Errors
    /// Fails if the files cannot be created.
    pub fn create(dir: &Path) -> Result<Self> {
        Ok(Self {
            dir: dir.to_owned(),
            segments: SegmentsWriter::create(dir)?,
            index: IndexWriter::create(dir)?,
            last: None,
            stats: BlockStats::default(),
        })
    }

    /// Adds a series. A series without chunks is skipped.
    ///
    /// Series must be added in ascending [`Labels`] order, and their chunks must be in time order
    /// without overlaps.
    ///
    /// # Errors
    /// Fails if the order is violated or a file cannot be written.
    pub fn push(&mut self, labels: &Labels, chunks: &[Chunk]) -> Result<()> {
        let is_out_of_order = self.last.as_ref().is_some_and(|last| last >= labels);
        let overlap = chunks.windows(2).any(|pair| pair[1].min_time <= pair[0].max_time);
        if is_out_of_order || overlap {
            let problem = if is_out_of_order {
                "is out of order"
            } else {
                "has overlapping or unordered chunks"
            };
            let detail = format!("series {labels} {problem}");
            return Err(BlockError::corrupt(super::INDEX, 0, detail));
        }
        if chunks.is_empty() {
            return Ok(());
        }
        let mut references = Vec::with_capacity(chunks.len());
        for chunk in chunks {
            references.push(self.segments.put(chunk)?);
            let samples = u64::from(chunk.samples());
            self.stats.num_samples += samples;
            match chunk.encoding.is_histogram() {
                true => self.stats.num_histogram_samples += samples,
                false => self.stats.num_float_samples += samples,
            }
        }
        self.index.put(labels, chunks, &references)?;
        self.stats.num_series += 1;
        self.stats.num_chunks += chunks.len() as u64;
        self.last = Some(labels.clone());
        Ok(())
    }

    /// Writes the remaining files and returns the final metadata. `meta.json` is written last. The
    /// files are not synced to disk.
    ///
    /// Fills in the version and statistics of `meta`, and its compaction history if that is empty.
    ///
    /// # Errors
    /// Fails if a file cannot be written or the index exceeds the limits of its format.
    pub fn finish(self, mut meta: BlockMeta) -> Result<BlockMeta> {
        self.segments.finish()?;
        self.index.finish()?;
        let write = |name: &str, bytes: &[u8]| {
            std::fs::write(self.dir.join(name), bytes).map_err(BlockError::io(name))
        };
        write(TOMBSTONES, &tombstones::empty_file())?;
        meta.version = 1;
        meta.stats = self.stats;
        if meta.compaction == Compaction::default() {
            let sources = Some(vec![meta.ulid.clone()]);
            meta.compaction = Compaction { level: 1, sources, parents: None };
        }
        let json = serde_json::to_vec_pretty(&meta)
            .map_err(|error| BlockError::corrupt(META_JSON, 0, error))?;
        write(META_JSON, &json)?;
        Ok(meta)
    }
}
