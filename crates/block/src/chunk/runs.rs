//! Run-length encoded lists of *exceptions*: samples whose value is stored outside the main column,
//! such as stale markers.
//!
//! A list starts with the number of runs. Each run stores the gap since the previous run, its
//! length minus one, and a caller-defined payload.

use super::ChunkError;
use super::bits::Cursor;
use varve_model::varint::put_varint;

/// A run in which samples `start..start + len` have `value`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) start: usize,
    pub(super) len: usize,
    pub(super) value: u64,
}

/// Records that sample `at` has `value`. `at` must increase between calls.
pub(super) fn push(runs: &mut Vec<Run>, at: usize, value: u64) {
    match runs.last_mut() {
        Some(last) if last.value == value && last.start + last.len == at => last.len += 1,
        _ => runs.push(Run { start: at, len: 1, value }),
    }
}

/// Encodes a list of runs. `payload` encodes the value of each run.
pub(super) fn encode(runs: &[Run], out: &mut Vec<u8>, payload: impl Fn(&mut Vec<u8>, u64)) {
    put_varint(out, runs.len() as u64);
    let mut end = 0;
    for run in runs {
        put_varint(out, (run.start - end) as u64);
        put_varint(out, (run.len - 1) as u64);
        payload(out, run.value);
        end = run.start + run.len;
    }
}

/// Decodes the list for a column of `count` samples and passes each run to `sink` in order.
pub(super) fn decode(
    from: &mut Cursor<'_>,
    count: usize,
    payload: impl Fn(&mut Cursor<'_>) -> Result<u64, ChunkError>,
    mut sink: impl FnMut(Run),
) -> Result<(), ChunkError> {
    let runs = from.count("exceptions", count)?;
    let mut end = 0;
    for _ in 0..runs {
        let start = end + from.count("gap between exceptions", count - end)?;
        let len = from.count("exception run length", count - start)? + 1;
        if len > count - start {
            return Err(ChunkError::Field { field: "exception run length", value: len as u64 });
        }
        sink(Run { start, len, value: payload(from)? });
        end = start + len;
    }
    Ok(())
}
