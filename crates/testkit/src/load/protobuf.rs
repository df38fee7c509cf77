//! A minimal protobuf encoder for remote write 1.0.
//!
//! It covers these messages:
//!
//! - `WriteRequest { repeated TimeSeries timeseries = 1 }`
//! - `TimeSeries { repeated Label labels = 1; repeated Sample samples = 2; repeated Histogram
//!   histograms = 4 }`
//! - `Label { name = 1; value = 2 }`
//! - `Sample { double value = 1; int64 timestamp = 2 }`

/// Length of an encoded timestamp. The varint has 6 bytes for all times from 2004 to 2109.
pub const TIME_BYTES: usize = 6;
/// The bytes before a sample's value: the sample's tag, its length, and the value's tag.
pub const SAMPLE_HEAD: [u8; 3] = [0x12, 1 + 8 + 1 + TIME_BYTES as u8, 0x09];
/// The tag of a sample's timestamp, which follows the value.
pub const TIME_TAG: u8 = 0x10;
/// Length of an encoded sample, including its tag and length prefix.
pub const SAMPLE_BYTES: usize = SAMPLE_HEAD.len() + 8 + 1 + TIME_BYTES;

/// Appends `n` as a varint.
pub fn varint(mut n: u64, out: &mut Vec<u8>) {
    while n >= 0x80 {
        out.push(n as u8 | 0x80);
        n >>= 7;
    }
    out.push(n as u8);
}

/// Returns the zigzag encoding of `n`, which gives small magnitudes a short varint.
pub fn zigzag(n: i64) -> u64 {
    ((n << 1) ^ (n >> 63)) as u64
}

/// Appends a length-delimited field.
pub fn field(tag: u8, bytes: &[u8], out: &mut Vec<u8>) {
    out.push(tag);
    varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

/// Appends the label fields of one series, sorted by name.
pub fn labels(mut pairs: Vec<(&str, &str)>, out: &mut Vec<u8>) {
    pairs.sort_unstable();
    for (name, value) in pairs {
        let lengths = [name, value].map(|s| 1 + varint_len(s.len()) + s.len());
        out.push(0x0A);
        varint(lengths.iter().sum::<usize>() as u64, out);
        field(0x0A, name.as_bytes(), out);
        field(0x12, value.as_bytes(), out);
    }
}

fn varint_len(n: usize) -> usize {
    (usize::BITS - (n | 1).leading_zeros()).div_ceil(7) as usize
}

/// Encodes a timestamp as a 6-byte varint. The result is valid only if [`time_fits`] is true.
#[inline]
pub fn time(ms: i64) -> [u8; TIME_BYTES] {
    let n = ms as u64;
    let mut bytes = [0; TIME_BYTES];
    for (k, byte) in bytes.iter_mut().enumerate() {
        *byte = (n >> (7 * k)) as u8 & 0x7F | 0x80;
    }
    bytes[TIME_BYTES - 1] &= 0x7F;
    bytes
}

/// Returns whether [`time`] can encode this timestamp.
pub fn time_fits(ms: i64) -> bool {
    (1 << 35..1 << 42).contains(&ms)
}

/// Appends a series with one sample. `labels` must already be encoded.
pub fn series(labels: &[u8], value: f64, ms: i64, out: &mut Vec<u8>) {
    series_head(labels.len() + SAMPLE_BYTES, out);
    out.extend_from_slice(labels);
    sample(value, ms, out);
}

/// Appends a series with several samples. `labels` must already be encoded.
pub fn column(labels: &[u8], times: &[i64], values: &[f64], out: &mut Vec<u8>) {
    series_head(labels.len() + times.len() * SAMPLE_BYTES, out);
    out.extend_from_slice(labels);
    for (ms, value) in times.iter().zip(values) {
        sample(*value, *ms, out);
    }
}

fn sample(value: f64, ms: i64, out: &mut Vec<u8>) {
    out.extend_from_slice(&SAMPLE_HEAD);
    out.extend_from_slice(&value.to_le_bytes());
    out.push(TIME_TAG);
    out.extend_from_slice(&time(ms));
}

/// Appends the tag and length prefix of a series whose content has `content` bytes.
pub fn series_head(content: usize, out: &mut Vec<u8>) {
    out.push(0x0A);
    varint(content as u64, out);
}
