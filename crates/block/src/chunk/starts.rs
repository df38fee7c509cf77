//! The start timestamp column codec. Values are stored as absolute times, or relative to the
//! sample's own timestamp or to the previous sample's timestamp.
//!
//! A start timestamp of 0 means none. Runs of zeros are stored separately so that they do not hurt
//! compression. A column without any start timestamp takes no bytes.

use super::bits::{Cursor, header_byte};
use super::kernels::Kernels;
use super::{ChunkError, MAX_CHUNK_SAMPLES, check_len, ints, kind_error, runs};
use varve_model::varint::put_varint;

/// The column kind that stores absolute times. It suits cumulative counters, whose start timestamp
/// rarely changes.
const ABSOLUTE: u8 = 0;
/// The column kind that stores each start timestamp relative to the sample's own timestamp. It
/// suits samples that each cover an interval of the same length.
const FROM_OWN: u8 = 1;
/// The column kind that stores each start timestamp relative to the previous sample's timestamp. It
/// suits samples whose interval starts where the previous one ended.
const FROM_PREVIOUS: u8 = 2;
/// The flag that is set if some samples have no start timestamp.
const HAS_MISSING: u8 = 8;

/// Encodes the start timestamps of the samples at `times` and appends them to `out`. Writes nothing
/// if `starts` is empty.
///
/// # Panics
///
/// Panics if `starts` is neither empty nor as long as `times`, or if it is longer than
/// [`MAX_CHUNK_SAMPLES`].
pub fn encode_starts(starts: &[i64], times: &[i64], out: &mut Vec<u8>) {
    if starts.is_empty() {
        return;
    }
    assert_eq!(starts.len(), times.len(), "starts and times must have the same length");
    check_len(starts.len());
    let mut missing = Vec::new();
    for (i, _) in starts.iter().enumerate().filter(|(_, s)| **s == 0) {
        runs::push(&mut missing, i, 0);
    }
    let mut best: Option<(u8, Vec<u8>)> = None;
    for kind in [ABSOLUTE, FROM_PREVIOUS, FROM_OWN] {
        let mut bytes = Vec::new();
        ints::encode(&differences(kind, starts, times), &mut bytes);
        if best.as_ref().is_none_or(|(_, b)| bytes.len() < b.len()) {
            best = Some((kind, bytes));
        }
    }
    let (kind, bytes) = best.expect("three kinds were tried");
    out.push(header_byte(if missing.is_empty() { kind } else { kind | HAS_MISSING }));
    put_varint(out, starts.len() as u64);
    out.extend(bytes);
    if !missing.is_empty() {
        runs::encode(&missing, out, |_, _| {});
    }
}

/// Returns the time that is subtracted from the start timestamp of sample `i` in a column of the
/// given `kind`.
fn origin(kind: u8, times: &[i64], i: usize) -> i64 {
    match kind {
        FROM_OWN => times[i],
        FROM_PREVIOUS => times[i.saturating_sub(1)],
        _ => 0,
    }
}

/// Returns the integers to store for a column of the given `kind`: each start timestamp minus its
/// `origin`. For a sample without a start timestamp, the previous integer is repeated.
fn differences(kind: u8, starts: &[i64], times: &[i64]) -> Vec<i64> {
    let difference = |i: usize| starts[i].wrapping_sub(origin(kind, times, i));
    let first = starts.iter().position(|s| *s != 0).map_or(0, difference);
    let mut last = first;
    let each = |(i, start): (usize, &i64)| {
        if *start != 0 {
            last = difference(i);
        }
        last
    };
    starts.iter().enumerate().map(each).collect()
}

/// Decodes the start timestamps of the samples at `times` and appends them to `out`. Appends
/// nothing if `bytes` is empty. On error, `out` may contain partial output.
pub fn decode_starts(bytes: &[u8], times: &[i64], out: &mut Vec<i64>) -> Result<(), ChunkError> {
    if bytes.is_empty() {
        return Ok(());
    }
    let mut from = Cursor::new(bytes);
    let header = from.read_header()?;
    let kind = header & !HAS_MISSING;
    if kind > FROM_PREVIOUS {
        return Err(kind_error("start timestamp column kind", header));
    }
    let found = from.count("sample count", MAX_CHUNK_SAMPLES)?;
    if found != times.len() {
        return Err(ChunkError::Count { found, expected: times.len() });
    }
    let base = out.len();
    out.reserve(found);
    ints::decode(Kernels::best(), &mut from, found, out)?;
    let starts = &mut out[base..];
    if kind != ABSOLUTE {
        for (i, start) in starts.iter_mut().enumerate() {
            *start = start.wrapping_add(origin(kind, times, i));
        }
    }
    if header & HAS_MISSING != 0 {
        runs::decode(
            &mut from,
            found,
            |_| Ok(0),
            |run| {
                starts[run.start..run.start + run.len].fill(0);
            },
        )?;
    }
    from.finish()
}
