//! The XOR chunk encoding: delta-of-delta timestamps and XOR-compressed float values.

use varve_model::FloatSamples;

use crate::ChunkError;
use crate::bits::{BitReader, BitWriter};
use crate::varbit::{extend, fits};
use crate::xor::Xor;

/// Bit widths of a delta-of-delta with the prefix `10`, `110` and `1110`, respectively.
const WIDTHS: [u32; 3] = [14, 17, 20];

/// Encodes float samples. `times` and `values` must have the same length, below 65,536.
pub(crate) fn encode(times: &[i64], values: &[f64]) -> Vec<u8> {
    let mut out = BitWriter::after(&(times.len() as u16).to_be_bytes());
    let mut samples = times.iter().zip(values);
    let Some((&first, &value)) = samples.next() else { return out.finish() };
    out.varint(first);
    out.bits(value.to_bits(), 64);
    let (mut time, mut step, mut column) = (first, None::<i64>, Xor::first(value));
    for (&t, &value) in samples {
        let delta = t.wrapping_sub(time);
        match step {
            None => out.uvarint(delta as u64),
            Some(step) => put_dod(&mut out, delta.wrapping_sub(step)),
        }
        (time, step) = (t, Some(delta));
        column.put(&mut out, value);
    }
    out.finish()
}

fn put_dod(out: &mut BitWriter, dod: i64) {
    if dod == 0 {
        return out.bits(0, 1);
    }
    match (1..).zip(WIDTHS).find(|(_, width)| fits(dod, *width)) {
        Some((ones, width)) => {
            out.bits(u64::MAX, ones);
            out.bits(0, 1);
            out.bits(dod as u64, width);
        }
        None => {
            out.bits(u64::MAX, 4);
            out.bits(dod as u64, 64);
        }
    }
}

/// Reads a delta-of-delta. Each branch consumes a constant number of bits, so the processor can start
/// the next read before this one ends.
#[inline]
fn dod(bits: &mut BitReader<'_>) -> Result<i64, ChunkError> {
    let next = bits.peek();
    let mut take = |prefix: u32, width: u32| {
        bits.consume(prefix + width).map(|()| extend(next << prefix >> (64 - width), width))
    };
    match next >> 60 {
        ..0b1000 => bits.consume(1).map(|()| 0),
        0b1000..0b1100 => take(2, WIDTHS[0]),
        0b1100..0b1110 => take(3, WIDTHS[1]),
        0b1110 => take(4, WIDTHS[2]),
        _ => bits.consume(4).and_then(|()| Ok(bits.bits(64)? as i64)),
    }
}

/// Decodes a chunk without checking the order of its timestamps.
pub(crate) fn decode_unordered(data: &[u8]) -> Result<FloatSamples, ChunkError> {
    let (count, data) = data.split_first_chunk::<2>().ok_or(ChunkError::Truncated)?;
    let count = usize::from(u16::from_be_bytes(*count));
    if count == 0 {
        return Ok(FloatSamples::default());
    }
    // A sample takes at least two bits, which bounds the memory for a corrupt count.
    if count > 4 * data.len() {
        return Err(ChunkError::Truncated);
    }
    let mut header = BitReader::new(data);
    let (mut time, mut column) = (header.varint()?, Xor::first(f64::from_bits(header.bits(64)?)));
    let mut step = if count > 1 { header.uvarint()? as i64 } else { 0 };
    let (mut times, mut values) = (vec![time; count], vec![column.value(); count]);
    // Only inlined functions use this reader, so it stays in registers.
    let mut bits = header;
    for i in 1..count {
        if i > 1 {
            step = step.wrapping_add(dod(&mut bits)?);
        }
        time = time.wrapping_add(step);
        column.read(&mut bits)?;
        (times[i], values[i]) = (time, column.value());
    }
    Ok(FloatSamples { times, values, starts: Vec::new() })
}

/// Decodes a chunk, checking that its timestamps increase.
pub(crate) fn decode(data: &[u8]) -> Result<FloatSamples, ChunkError> {
    let samples = decode_unordered(data)?;
    if samples.times.is_sorted_by(|a, b| a < b) { Ok(samples) } else { Err(ChunkError::Times) }
}
