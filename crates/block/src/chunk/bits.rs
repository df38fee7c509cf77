//! A bounds-checked cursor over the bytes of a chunk.

use varve_model::format::Data;
use varve_model::varint::{VarintError, take_varint, unzigzag};

use super::ChunkError;

/// A cursor that reads a byte slice from the front. Its methods take a `field` argument, which is
/// the name used in the error if the read fails.
#[derive(Clone, Copy)]
pub(super) struct Cursor<'a> {
    bytes: &'a [u8],
}

impl<'a> Cursor<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Returns the number of unread bytes.
    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    #[inline]
    pub(super) fn byte(&mut self, field: &'static str) -> Result<u8, ChunkError> {
        let (first, rest) = self.bytes.split_first().ok_or(ChunkError::Truncated(field))?;
        self.bytes = rest;
        Ok(*first)
    }

    /// Advances the cursor by `len` bytes and returns the input from the old position to the end.
    ///
    /// The result can be longer than `len` bytes, which allows SIMD code to read ahead.
    #[inline]
    pub(super) fn advance(
        &mut self,
        len: usize,
        field: &'static str,
    ) -> Result<&'a [u8], ChunkError> {
        let all = self.bytes;
        self.bytes = all.get(len..).ok_or(ChunkError::Truncated(field))?;
        Ok(all)
    }

    #[inline]
    pub(super) fn varint(&mut self, field: &'static str) -> Result<u64, ChunkError> {
        take_varint(&mut self.bytes).map_err(|e| match e {
            VarintError::Truncated => ChunkError::Truncated(field),
            VarintError::Overlong => ChunkError::Field { field, value: u64::MAX },
        })
    }

    /// Reads a zigzag varint.
    #[inline]
    pub(super) fn signed(&mut self, field: &'static str) -> Result<i64, ChunkError> {
        self.varint(field).map(unzigzag)
    }

    /// Reads a little-endian `u64`.
    pub(super) fn word(&mut self, field: &'static str) -> Result<u64, ChunkError> {
        let (word, rest) =
            self.bytes.split_first_chunk::<8>().ok_or(ChunkError::Truncated(field))?;
        self.bytes = rest;
        Ok(u64::from_le_bytes(*word))
    }

    /// Reads `count` pairs of a byte and a one-byte varint. Returns `None` and consumes no input if
    /// any varint is longer or the input is too short.
    #[inline]
    pub(super) fn short_pairs(&mut self, count: usize) -> Option<&'a [[u8; 2]]> {
        let (pairs, rest) = self.bytes.split_at_checked(2 * count)?;
        let pairs = pairs.as_chunks::<2>().0;
        if pairs.iter().fold(0, |all, [_, varint]| all | varint) >= 0x80 {
            return None;
        }
        self.bytes = rest;
        Some(pairs)
    }

    /// Reads a count and checks that it is at most `limit`.
    pub(super) fn count(&mut self, field: &'static str, limit: usize) -> Result<usize, ChunkError> {
        let claimed = self.varint(field)?;
        match usize::try_from(claimed) {
            Ok(count) if count <= limit => Ok(count),
            _ => Err(ChunkError::TooMany { claimed, limit: limit as u64 }),
        }
    }

    /// Reads the header byte of a column and checks the format version in its high nibble. Returns
    /// the low nibble, which identifies the column's encoding (its *kind*).
    pub(super) fn read_header(&mut self) -> Result<u8, ChunkError> {
        let byte = self.byte("version")?;
        if !Data::Chunk.can_read(byte >> 4) {
            return Err(ChunkError::Version(byte >> 4));
        }
        Ok(byte & 0x0f)
    }

    /// Checks that all input has been consumed.
    pub(super) fn finish(&self) -> Result<(), ChunkError> {
        if self.is_empty() { Ok(()) } else { Err(ChunkError::Trailing(self.bytes.len())) }
    }
}

/// Returns the header byte for a column of the given kind (0 to 15).
pub(super) fn header_byte(kind: u8) -> u8 {
    Data::Chunk.write_version() << 4 | kind
}

/// Returns the number of significant bits in `value`, from 0 to 64.
pub(super) fn bit_length(value: u64) -> u32 {
    64 - value.leading_zeros()
}
