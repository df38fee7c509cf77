//! Primitives shared by protobuf and the batch format: varints, fixed-width words and
//! length-prefixed bytes.
//!
//! The reader never reads past its slice and never allocates. Positions are relative to the start
//! of the outermost slice.

use varve_model::varint::{VarintError, put_varint, take_varint, unzigzag};

/// Appends `bytes` with a varint length prefix.
pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Appends a float as eight little-endian bytes.
pub(crate) fn put_f64(out: &mut Vec<u8>, v: f64) {
    out.extend_from_slice(&v.to_bits().to_le_bytes());
}

/// A cursor that reads values from the front of a slice.
#[derive(Clone, Debug)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
    end: usize,
}

impl<'a> Reader<'a> {
    /// Creates a reader for a slice that starts at offset `base` of the outermost slice.
    pub(crate) fn new(bytes: &'a [u8], base: usize) -> Self {
        Self { rest: bytes, end: base + bytes.len() }
    }

    /// Returns the offset of the next byte in the outermost slice.
    pub(crate) fn position(&self) -> usize {
        self.end - self.rest.len()
    }

    pub(crate) fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Returns the unread bytes.
    pub(crate) fn rest(&self) -> &'a [u8] {
        self.rest
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(crate) fn u8(&mut self) -> Result<u8, VarintError> {
        let (&first, rest) = self.rest.split_first().ok_or(VarintError::Truncated)?;
        self.rest = rest;
        Ok(first)
    }

    #[inline]
    pub(crate) fn varint(&mut self) -> Result<u64, VarintError> {
        take_varint(&mut self.rest)
    }

    pub(crate) fn zigzag(&mut self) -> Result<i64, VarintError> {
        self.varint().map(unzigzag)
    }

    pub(crate) fn f64(&mut self) -> Result<f64, VarintError> {
        let (word, rest) = self.rest.split_first_chunk::<8>().ok_or(VarintError::Truncated)?;
        self.rest = rest;
        Ok(f64::from_bits(u64::from_le_bytes(*word)))
    }

    /// Reads the next `n` bytes.
    pub(crate) fn take(&mut self, n: u64) -> Result<&'a [u8], VarintError> {
        let n = usize::try_from(n).map_err(|_| VarintError::Truncated)?;
        let (head, rest) = self.rest.split_at_checked(n).ok_or(VarintError::Truncated)?;
        self.rest = rest;
        Ok(head)
    }

    /// Reads bytes with a varint length prefix.
    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], VarintError> {
        let n = self.varint()?;
        self.take(n)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_bytes_are_rejected() {
        assert_eq!(Reader::new(&[5, 1], 0).bytes(), Err(VarintError::Truncated));
    }
}
