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

fn dod(bits: &mut BitReader<'_>) -> Result<i64, ChunkError> {
    Ok(match bits.ones(4)? {
        0 => 0,
        n @ 1..4 => {
            let width = WIDTHS[n as usize - 1];
            extend(bits.bits(width)?, width)
        }
        _ => bits.bits(64)? as i64,
    })
}

/// An iterator over the samples of a chunk. The iterator does not check the order of timestamps.
pub(crate) struct Samples<'a> {
    bits: BitReader<'a>,
    left: u16,
    /// The timestamp and value of the previous sample.
    last: Option<(i64, Xor)>,
    step: Option<i64>,
}

impl<'a> Samples<'a> {
    pub(crate) fn open(data: &'a [u8]) -> Result<Self, ChunkError> {
        let (count, data) = data.split_first_chunk::<2>().ok_or(ChunkError::Truncated)?;
        let left = u16::from_be_bytes(*count);
        Ok(Self { bits: BitReader::new(data), left, last: None, step: None })
    }

    fn read(&mut self) -> Result<(i64, f64), ChunkError> {
        let bits = &mut self.bits;
        let (time, column) = match self.last {
            None => (bits.varint()?, Xor::first(f64::from_bits(bits.bits(64)?))),
            Some((time, mut column)) => {
                let step = match self.step {
                    None => bits.uvarint()? as i64,
                    Some(step) => step.wrapping_add(dod(bits)?),
                };
                self.step = Some(step);
                column.read(bits)?;
                (time.wrapping_add(step), column)
            }
        };
        self.last = Some((time, column));
        Ok((time, column.value()))
    }
}

impl Iterator for Samples<'_> {
    type Item = Result<(i64, f64), ChunkError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        Some(self.read())
    }
}

/// Decodes a chunk, checking that its timestamps increase.
pub(crate) fn decode(data: &[u8]) -> Result<FloatSamples, ChunkError> {
    let mut out = FloatSamples::default();
    for sample in Samples::open(data)? {
        let (time, value) = sample?;
        if out.times.last().is_some_and(|last| time <= *last) {
            return Err(ChunkError::Times);
        }
        out.push(time, value, 0);
    }
    Ok(out)
}
