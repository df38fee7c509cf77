//! Bloom filters with a checksum. A *segment* is one such filter: a bit array, followed by its
//! CRC-32C. `docs/formats/block.md` specifies the encoding.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The size of the bit array per key. About 1 in 2,000 lookups is then a false positive.
pub(crate) const BYTES_PER_KEY: usize = 2;
/// The size of the checksum at the end of a segment.
pub(crate) const CHECKSUM_BYTES: usize = 4;
/// The number of bits that each key sets.
const PROBES: usize = 11;
/// The constants of the linear congruential generator that derives the probes from a key.
const MULTIPLIER: u64 = 6_364_136_223_846_793_005;
const INCREMENT: u64 = 1_442_695_040_888_963_407;

/// The keys that describe one label.
#[derive(Clone, Copy)]
pub(crate) struct LabelKeys(u64);

impl LabelKeys {
    pub(crate) fn new(name: &str) -> Self {
        Self(xxh3_64(name.as_bytes()))
    }

    /// Returns the key of one value of the label.
    pub(crate) fn value(self, value: &str) -> u64 {
        xxh3_64_with_seed(value.as_bytes(), self.0)
    }

    /// Returns the key that marks a label whose values are all in the filter. The hashed byte is
    /// invalid UTF-8, so it differs from every value.
    pub(crate) fn included(self) -> u64 {
        xxh3_64_with_seed(&[0xfe], self.0)
    }

    /// Returns the key that marks a label whose values did not fit in the filter.
    pub(crate) fn omitted(self) -> u64 {
        xxh3_64_with_seed(&[0xff], self.0)
    }
}

/// Returns the byte index and the bit mask of each probe of `key`.
fn probes(mut key: u64, segment_bytes: usize) -> impl Iterator<Item = (usize, u8)> {
    let bits = 8 * (segment_bytes - CHECKSUM_BYTES) as u128;
    (0..PROBES).map(move |_| {
        key = key.wrapping_mul(MULTIPLIER).wrapping_add(INCREMENT);
        let bit = ((u128::from(key) * bits) >> 64) as usize;
        (bit / 8, 1 << (bit % 8))
    })
}

/// Adds a key to a segment, which must be longer than its checksum.
pub(crate) fn insert(segment: &mut [u8], key: u64) {
    for (byte, mask) in probes(key, segment.len()) {
        segment[byte] |= mask;
    }
}

/// Returns whether an [intact](is_intact) segment may contain `key`.
pub(crate) fn contains(segment: &[u8], key: u64) -> bool {
    probes(key, segment.len()).all(|(byte, mask)| segment[byte] & mask != 0)
}

/// Writes the checksum of a segment. It depends on `number`, the segment's position in its file.
pub(crate) fn write_checksum(segment: &mut [u8], number: u32) {
    let (bits, checksum) = segment.split_at_mut(segment.len() - CHECKSUM_BYTES);
    checksum.copy_from_slice(&crc32c::crc32c_append(number, bits).to_le_bytes());
}

/// Returns whether a segment has at least one byte of bits and a valid checksum.
pub(crate) fn is_intact(segment: &[u8], number: u32) -> bool {
    segment.split_last_chunk::<CHECKSUM_BYTES>().is_some_and(|(bits, checksum)| {
        !bits.is_empty() && crc32c::crc32c_append(number, bits) == u32::from_le_bytes(*checksum)
    })
}
