//! A sequential file writer that computes checksums and fills in section lengths afterwards.

use std::fs::File;
use std::io::{BufWriter, Seek, SeekFrom, Write};
use std::path::Path;

use super::super::error::{BlockError, Result};

const BUFFER_BYTES: usize = 1 << 20;

/// A file that is being written.
pub(super) struct Output {
    name: String,
    file: BufWriter<File>,
    at: u64,
    /// The CRC-32C of the bytes written since it was last cleared.
    sum: u32,
    /// The offset and value of each section's length field. `finish` writes these fields.
    lengths: Vec<(u64, u32)>,
}

impl Output {
    pub(super) fn create(dir: &Path, name: &str) -> Result<Self> {
        let file = File::create_new(dir.join(name)).map_err(BlockError::io(name))?;
        let file = BufWriter::with_capacity(BUFFER_BYTES, file);
        Ok(Self { name: name.to_owned(), file, at: 0, sum: 0, lengths: Vec::new() })
    }

    /// Returns the current offset.
    pub(super) fn at(&self) -> u64 {
        self.at
    }

    pub(super) fn put(&mut self, bytes: &[u8]) -> Result<()> {
        self.file.write_all(bytes).map_err(BlockError::io(&self.name))?;
        self.sum = crc32c::crc32c_append(self.sum, bytes);
        self.at += bytes.len() as u64;
        Ok(())
    }

    /// Pads with zeros to a multiple of `unit`.
    pub(super) fn align(&mut self, unit: u64) -> Result<()> {
        let zeros = self.at.next_multiple_of(unit) - self.at;
        self.put(&vec![0; zeros as usize])
    }

    /// Starts a section: reserves its length field and clears the checksum. Returns the section's
    /// offset.
    pub(super) fn begin(&mut self) -> Result<u64> {
        let begin = self.at;
        self.put(&[0; 4])?;
        self.sum = 0;
        Ok(begin)
    }

    /// Ends the section that starts at `begin` by writing its checksum.
    pub(super) fn end(&mut self, begin: u64) -> Result<()> {
        let len = u32::try_from(self.at - begin - 4)
            .map_err(|_| BlockError::corrupt(&self.name, begin, "a section exceeds 4 GiB"))?;
        self.lengths.push((begin, len));
        self.put_sum()
    }

    /// Starts a new checksum.
    pub(super) fn clear_sum(&mut self) {
        self.sum = 0;
    }

    /// Writes the checksum of the bytes since it was last cleared.
    pub(super) fn put_sum(&mut self) -> Result<()> {
        self.put(&self.sum.to_be_bytes())
    }

    /// Fills in the section lengths and flushes the file.
    pub(super) fn finish(mut self) -> Result<()> {
        let mut patch = || {
            for (at, len) in &self.lengths {
                self.file.seek(SeekFrom::Start(*at))?;
                self.file.write_all(&len.to_be_bytes())?;
            }
            self.file.flush()
        };
        patch().map_err(BlockError::io(&self.name))
    }
}
