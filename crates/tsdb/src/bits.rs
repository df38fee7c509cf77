//! Bit streams in which the most significant bit of each byte comes first.

use varve_model::varint::{unzigzag, zigzag};

use crate::ChunkError;

/// Appends bits to a byte buffer. Unused bits of the last byte are zero.
#[derive(Debug, Default)]
pub(crate) struct BitWriter {
    bytes: Vec<u8>,
    /// Number of unused bits in the last byte.
    free: u32,
}

impl BitWriter {
    /// Creates a writer whose output starts with `header`.
    pub(crate) fn after(header: &[u8]) -> Self {
        Self { bytes: header.to_vec(), free: 0 }
    }

    /// Appends the lowest `n` bits of `value`; `n` is at most 64.
    pub(crate) fn bits(&mut self, value: u64, n: u32) {
        let mut left = n;
        while left > 0 {
            if self.free == 0 {
                self.bytes.push(0);
                self.free = 8;
            }
            let take = left.min(self.free);
            let part = (value >> (left - take)) as u8 & (0xff >> (8 - take));
            if let Some(last) = self.bytes.last_mut() {
                *last |= part << (self.free - take);
            }
            self.free -= take;
            left -= take;
        }
    }

    /// Appends an unsigned LEB128 varint.
    pub(crate) fn uvarint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.bits(value & 0x7f | 0x80, 8);
            value >>= 7;
        }
        self.bits(value, 8);
    }

    /// Appends a zigzag-encoded LEB128 varint.
    pub(crate) fn varint(&mut self, value: i64) {
        self.uvarint(zigzag(value));
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        self.bytes
    }
}

/// A bounds-checked reader of bits.
#[derive(Clone, Debug)]
pub(crate) struct BitReader<'a> {
    bytes: &'a [u8],
    /// Position in bits.
    at: usize,
}

impl<'a> BitReader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0 }
    }

    /// Returns the number of unread bits.
    pub(crate) fn left(&self) -> usize {
        self.bytes.len() * 8 - self.at
    }

    /// Returns the next 64 bits without consuming them. Bits after the end are zero.
    #[inline]
    pub(crate) fn peek(&self) -> u64 {
        let rest = &self.bytes[self.at / 8..];
        let window = rest.first_chunk().copied().unwrap_or_else(|| padded(rest));
        (u128::from_be_bytes(window) << (self.at % 8) >> 64) as u64
    }

    /// Skips `n` bits.
    #[inline]
    pub(crate) fn consume(&mut self, n: u32) -> Result<(), ChunkError> {
        if self.left() < n as usize {
            return Err(ChunkError::Truncated);
        }
        self.at += n as usize;
        Ok(())
    }

    /// Reads `n` bits as an unsigned number. `n` is at most 64.
    #[inline]
    pub(crate) fn bits(&mut self, n: u32) -> Result<u64, ChunkError> {
        let value = self.peek().unbounded_shr(64 - n);
        self.consume(n).map(|()| value)
    }

    /// Reads a unary prefix and returns its number of one bits. The prefix ends after a zero bit or
    /// after `max` one bits. `max` is at most 64.
    #[inline]
    pub(crate) fn ones(&mut self, max: u32) -> Result<u32, ChunkError> {
        let n = self.peek().leading_ones().min(max);
        self.consume(max.min(n + 1)).map(|()| n)
    }

    /// Reads an unsigned LEB128 varint.
    pub(crate) fn uvarint(&mut self) -> Result<u64, ChunkError> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.bits(8)?;
            if shift == 63 && byte > 1 {
                return Err(ChunkError::Overlong);
            }
            value |= (byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(ChunkError::Overlong)
    }

    /// Reads a zigzag-encoded LEB128 varint.
    pub(crate) fn varint(&mut self) -> Result<i64, ChunkError> {
        self.uvarint().map(unzigzag)
    }
}

/// Appends zeros to fewer than 16 bytes.
#[cold]
fn padded(bytes: &[u8]) -> [u8; 16] {
    let mut window = [0; 16];
    window[..bytes.len()].copy_from_slice(bytes);
    window
}
