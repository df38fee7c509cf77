//! Varint and string encoding for the head's files and log entries.
//!
//! Writers append to a `Vec<u8>`. [`Reader`] handles untrusted input: it never reads past the end
//! and validates every count.

use varve_model::varint::{VarintError, take_varint, unzigzag};
pub(crate) use varve_model::varint::{put_varint as put_u64, put_zigzag as put_i64};

/// Appends length-prefixed bytes.
pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_u64(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// A decoding error and its offset.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{detail} at byte {at}")]
pub(crate) struct DecodeError {
    /// Offset in the reader's input.
    pub(crate) at: usize,
    /// Description of the problem.
    pub(crate) detail: &'static str,
}

/// A decoder for the output of the `put_*` functions.
#[derive(Clone)]
pub(crate) struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0 }
    }

    /// Creates an error at the current offset.
    pub(crate) fn fail(&self, detail: &'static str) -> DecodeError {
        DecodeError { at: self.at, detail }
    }

    pub(crate) fn remaining(&self) -> usize {
        self.bytes.len() - self.at
    }

    #[inline]
    pub(crate) fn u8(&mut self) -> Result<u8, DecodeError> {
        Ok(self.take(1)?[0])
    }

    #[inline]
    pub(crate) fn u32(&mut self) -> Result<u32, DecodeError> {
        let at = self.fail("varint overflows u32");
        u32::try_from(self.u64()?).map_err(|_| at)
    }

    #[inline]
    pub(crate) fn u64(&mut self) -> Result<u64, DecodeError> {
        let mut rest = &self.bytes[self.at..];
        let v = take_varint(&mut rest).map_err(|e| match e {
            VarintError::Truncated => self.fail("truncated varint"),
            VarintError::Overlong => self.fail("varint overflows u64"),
        })?;
        self.at = self.bytes.len() - rest.len();
        Ok(v)
    }

    pub(crate) fn i64(&mut self) -> Result<i64, DecodeError> {
        self.u64().map(unzigzag)
    }

    /// Reads a little-endian `u32`.
    pub(crate) fn fixed_u32(&mut self) -> Result<u32, DecodeError> {
        let bytes = self.take(4)?;
        Ok(u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
    }

    /// Reads a little-endian `u64`.
    pub(crate) fn fixed_u64(&mut self) -> Result<u64, DecodeError> {
        let mut eight = [0; 8];
        eight.copy_from_slice(self.take(8)?);
        Ok(u64::from_le_bytes(eight))
    }

    /// Reads an item count and checks that the remaining input can hold that many items of at least
    /// `min_size` bytes each.
    pub(crate) fn count(&mut self, min_size: usize) -> Result<usize, DecodeError> {
        let at = self.fail("count exceeds the remaining input");
        let n = self.u64()?;
        let max_count = self.remaining() / min_size.max(1);
        usize::try_from(n).ok().filter(|n| *n <= max_count).ok_or(at)
    }

    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], DecodeError> {
        let n = self.count(1)?;
        self.take(n)
    }

    pub(crate) fn str(&mut self) -> Result<&'a str, DecodeError> {
        let at = self.fail("string is not valid UTF-8");
        std::str::from_utf8(self.bytes()?).map_err(|_| at)
    }

    pub(crate) fn take(&mut self, n: usize) -> Result<&'a [u8], DecodeError> {
        if n > self.remaining() {
            return Err(self.fail("unexpected end of input"));
        }
        let taken = &self.bytes[self.at..self.at + n];
        self.at += n;
        Ok(taken)
    }

    /// Fails if any input remains.
    pub(crate) fn end(&self) -> Result<(), DecodeError> {
        if self.remaining() == 0 { Ok(()) } else { Err(self.fail("unexpected trailing bytes")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn numbers_round_trip(u: u64, i: i64, b in proptest::collection::vec(any::<u8>(), 0..20)) {
            let mut out = Vec::new();
            put_u64(&mut out, u);
            put_i64(&mut out, i);
            put_bytes(&mut out, &b);
            let mut r = Reader::new(&out);
            prop_assert_eq!(r.u64(), Ok(u));
            prop_assert_eq!(r.i64(), Ok(i));
            prop_assert_eq!(r.bytes(), Ok(b.as_slice()));
            prop_assert_eq!(r.end(), Ok(()));
        }

        #[test]
        fn reader_never_panics_on_arbitrary_bytes(b in proptest::collection::vec(any::<u8>(), 0..40)) {
            let mut r = Reader::new(&b);
            while r.u64().is_ok() && r.i64().is_ok() && r.str().is_ok() {}
        }
    }
}
