//! Varint encoding, used by protobuf, blocks, the WAL and seal files.
//!
//! Varints are LEB128 with at most 64 bits, least significant group first. Signed integers are
//! zigzag-encoded first, so small magnitudes of either sign take few bytes.

/// Appends an unsigned varint.
#[inline]
pub fn put_varint(out: &mut Vec<u8>, mut v: u64) {
    while v >= 0x80 {
        out.push(v as u8 | 0x80);
        v >>= 7;
    }
    out.push(v as u8);
}

/// Appends a zigzag-encoded signed varint.
#[inline]
pub fn put_zigzag(out: &mut Vec<u8>, v: i64) {
    put_varint(out, zigzag(v));
}

/// Zigzag-encodes `v`, mapping small magnitudes of either sign to small unsigned integers.
#[inline]
pub fn zigzag(v: i64) -> u64 {
    ((v << 1) ^ (v >> 63)) as u64
}

/// Decodes a zigzag-encoded integer. This is the inverse of [`zigzag`].
#[inline]
pub fn unzigzag(v: u64) -> i64 {
    (v >> 1) as i64 ^ -((v & 1) as i64)
}

/// A varint decoding error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VarintError {
    /// The input ends in the middle of the varint.
    #[error("truncated varint")]
    Truncated,
    /// The value does not fit in 64 bits.
    #[error("varint overflows 64 bits")]
    Overlong,
}

/// Decodes a varint from the front of `bytes` and advances past it. On error, `bytes` is unchanged.
///
/// # Errors
/// Fails if the varint is truncated or does not fit in 64 bits.
#[inline]
pub fn take_varint(bytes: &mut &[u8]) -> Result<u64, VarintError> {
    match **bytes {
        [low, ref rest @ ..] if low < 0x80 => {
            *bytes = rest;
            Ok(low.into())
        }
        [low, high, ref rest @ ..] if high < 0x80 => {
            *bytes = rest;
            Ok(u64::from(low & 0x7f) | u64::from(high) << 7)
        }
        _ => take_multibyte(bytes),
    }
}

fn take_multibyte(bytes: &mut &[u8]) -> Result<u64, VarintError> {
    let mut v = 0;
    for (i, &byte) in bytes.iter().take(10).enumerate() {
        if i == 9 && byte > 1 {
            return Err(VarintError::Overlong);
        }
        v |= u64::from(byte & 0x7f) << (7 * i);
        if byte < 0x80 {
            *bytes = &bytes[i + 1..];
            return Ok(v);
        }
    }
    Err(VarintError::Truncated)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn varints_round_trip(v: u64, s: i64, short in 0..70_000u64) {
            let mut out = Vec::new();
            put_varint(&mut out, v);
            put_varint(&mut out, short);
            put_zigzag(&mut out, s);
            let mut rest = &out[..];
            prop_assert_eq!(take_varint(&mut rest), Ok(v));
            prop_assert_eq!(take_varint(&mut rest), Ok(short));
            prop_assert_eq!(take_varint(&mut rest).map(unzigzag), Ok(s));
            prop_assert!(rest.is_empty());
        }
    }

    #[test]
    fn truncated_and_overlong_varints_are_rejected() {
        assert_eq!(take_varint(&mut &[][..]), Err(VarintError::Truncated));
        assert_eq!(take_varint(&mut &[0xff; 9][..]), Err(VarintError::Truncated));
        assert_eq!(take_varint(&mut &[0xff; 10][..]), Err(VarintError::Overlong));
    }
}
