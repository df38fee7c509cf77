//! Writes chunk segment files.

use std::path::{Path, PathBuf};

use varve_model::varint::put_varint;

use super::super::error::{BlockError, Result};
use super::super::{segment, segments};
use super::output::Output;
use crate::Chunk;

/// Maximum size of a segment, as in Prometheus.
const SEGMENT_BYTES: u64 = 512 << 20;

/// Appends chunks, starting a new segment when the current one is full.
pub(super) struct SegmentsWriter {
    dir: PathBuf,
    number: u64,
    file: Output,
}

impl SegmentsWriter {
    pub(super) fn create(dir: &Path) -> Result<Self> {
        std::fs::create_dir(dir.join("chunks")).map_err(BlockError::io("chunks"))?;
        Ok(Self { dir: dir.to_owned(), number: 0, file: open(dir, 0)? })
    }

    /// Writes a chunk and returns its reference.
    pub(super) fn put(&mut self, chunk: &Chunk) -> Result<u64> {
        let mut head = Vec::with_capacity(6);
        put_varint(&mut head, chunk.data.len() as u64);
        let size = head.len() + chunk.data.len() + 5;
        if self.file.at() + size as u64 > SEGMENT_BYTES {
            self.number += 1;
            let next = open(&self.dir, self.number)?;
            std::mem::replace(&mut self.file, next).finish()?;
        }
        let at = self.file.at();
        self.file.put(&head)?;
        self.file.clear_sum();
        self.file.put(&[chunk.encoding as u8])?;
        self.file.put(&chunk.data)?;
        self.file.put_sum()?;
        Ok(self.number << 32 | at)
    }

    pub(super) fn finish(self) -> Result<()> {
        self.file.finish()
    }
}

fn open(dir: &Path, number: u64) -> Result<Output> {
    let mut file = Output::create(dir, &segment(number))?;
    file.put(&segments::HEADER)?;
    Ok(file)
}
