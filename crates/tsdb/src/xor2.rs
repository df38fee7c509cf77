//! The XOR2 chunk encoding: floats with start timestamps.
//!
//! From the third sample on, one prefix encodes both the timestamp's delta-of-delta (dod) and
//! whether the value changed:
//!
//! ```text
//! 0     dod 0, same value              1110  20-bit dod, then the value
//! 10    dod 0, changed value           11110 64-bit dod, then the value
//! 110   13-bit dod, then the value     11111 dod 0, staleness marker
//! ```
//!
//! A staleness marker has no value bits. The value after it is XORed with the last value that was
//! not a staleness marker.

use varve_model::{FloatSamples, is_stale, stale_nan};

use crate::ChunkError;
use crate::bits::{BitReader, BitWriter};
use crate::starts::Starts;

/// Offset of the start timestamp header byte.
const STARTS_AT: usize = 2;
/// Length in bits of the prefix that announces a new bit window (the range of bits that the XOR
/// stores). `OWN_PREFIX` applies to a value that is encoded separately from its timestamp.
/// `JOINT_PREFIX` applies to a value whose change is already signaled by the timestamp's prefix.
const OWN_PREFIX: u32 = 2;
const JOINT_PREFIX: u32 = 1;

/// The XOR state of the values. Staleness markers do not change it.
#[derive(Default)]
struct Values {
    bits: u64,
    /// The numbers of zero bits before and after the current bit window.
    window: Option<(u32, u32)>,
}

impl Values {
    fn set_base(&mut self, value: f64) {
        if !is_stale(value) {
            self.bits = value.to_bits();
        }
    }

    /// Writes a value with a prefix that specifies whether the value is unchanged, changed or a
    /// staleness marker. This form is used for the second sample and after a nonzero
    /// delta-of-delta.
    fn put(&mut self, out: &mut BitWriter, value: f64) {
        let delta = value.to_bits() ^ self.bits;
        if is_stale(value) {
            out.bits(0b111, 3);
        } else if delta == 0 {
            out.bits(0, 1);
        } else {
            out.bits(1, 1);
            self.put_delta(out, delta, OWN_PREFIX);
        }
        self.set_base(value);
    }

    /// Writes the nonzero XOR of two values, using either the current bit window or a new one.
    ///
    /// Starting a new window costs extra bits, so the current window is reused if it is only
    /// slightly too wide. If the changed bits do not fit in the current window, the new window also
    /// covers the current one, unless that wastes too many bits.
    fn put_delta(&mut self, out: &mut BitWriter, delta: u64, prefix: u32) {
        let cost = prefix + 10;
        let (mut leading, mut trailing) = (delta.leading_zeros().min(31), delta.trailing_zeros());
        if let Some((l, t)) = self.window {
            if leading >= l && trailing >= t && leading + trailing <= l + t + cost {
                out.bits(0, 1);
                return out.bits(delta >> t, 64 - l - t);
            }
            let wider = (leading.min(l), trailing.min(t));
            let moves = leading < l || trailing < t;
            if moves && leading + trailing - wider.0 - wider.1 <= cost / 2 {
                (leading, trailing) = wider;
            }
        }
        self.window = Some((leading, trailing));
        let significant = 64 - leading - trailing;
        out.bits(1 << (prefix - 1), prefix);
        out.bits(leading.into(), 5);
        // A length of 64 does not fit in six bits and is written as 0.
        out.bits(significant.into(), 6);
        out.bits(delta >> trailing, significant);
    }

    /// Reads a value that was written by `put`.
    fn read(&mut self, bits: &mut BitReader<'_>) -> Result<f64, ChunkError> {
        if bits.bits(1)? == 0 {
            return Ok(f64::from_bits(self.bits));
        }
        if bits.bits(1)? == 0 {
            return self.read_in_window(bits);
        }
        if bits.bits(1)? == 0 { self.read_with_window(bits) } else { Ok(stale_nan()) }
    }

    /// Reads a value that is known to have changed.
    fn read_delta(&mut self, bits: &mut BitReader<'_>) -> Result<f64, ChunkError> {
        if bits.bits(1)? == 0 { self.read_in_window(bits) } else { self.read_with_window(bits) }
    }

    fn read_with_window(&mut self, bits: &mut BitReader<'_>) -> Result<f64, ChunkError> {
        let leading = bits.bits(5)? as u32;
        let significant = match bits.bits(6)? as u32 {
            0 => 64,
            n => n,
        };
        let trailing = 64_u32.checked_sub(leading + significant).ok_or(ChunkError::Window)?;
        self.window = Some((leading, trailing));
        self.read_in_window(bits)
    }

    fn read_in_window(&mut self, bits: &mut BitReader<'_>) -> Result<f64, ChunkError> {
        let (leading, trailing) = self.window.ok_or(ChunkError::Window)?;
        self.bits ^= bits.bits(64 - leading - trailing)? << trailing;
        Ok(f64::from_bits(self.bits))
    }
}

/// Returns whether a delta-of-delta fits in `width` bits of two's complement.
fn fits(dod: i64, width: u32) -> bool {
    let half = 1_i64 << (width - 1);
    (-half..half).contains(&dod)
}

/// Encodes float samples. `starts` is either empty or as long as `times` and `values`.
pub(crate) fn encode(times: &[i64], values: &[f64], starts: &[i64]) -> Vec<u8> {
    let count = (times.len() as u16).to_be_bytes();
    let mut out = BitWriter::after(&[count[0], count[1], 0]);
    let (mut column, mut start_column) = (Values::default(), Starts::default());
    let (mut previous, mut step) = (0_i64, 0_i64);
    for (i, (&time, &value)) in times.iter().zip(values).enumerate() {
        let next = time.wrapping_sub(previous);
        match i {
            0 => {
                out.varint(time);
                out.bits(value.to_bits(), 64);
                column.set_base(value);
            }
            1 => {
                out.uvarint(next as u64);
                column.put(&mut out, value);
            }
            _ => put_joint(&mut out, next.wrapping_sub(step), &mut column, value),
        }
        start_column.put(&mut out, previous, time, starts.get(i).copied().unwrap_or(0));
        (previous, step) = (time, next);
    }
    let mut data = out.finish();
    data[STARTS_AT] = start_column.header();
    data
}

fn put_joint(out: &mut BitWriter, dod: i64, column: &mut Values, value: f64) {
    match dod {
        0 if is_stale(value) => return out.bits(0b11111, 5),
        0 => {
            let delta = value.to_bits() ^ column.bits;
            if delta == 0 {
                return out.bits(0, 1);
            }
            out.bits(0b10, 2);
            column.put_delta(out, delta, JOINT_PREFIX);
            return column.set_base(value);
        }
        _ if fits(dod, 13) => {
            out.bits(0b110, 3);
            out.bits(dod as u64, 13);
        }
        _ if fits(dod, 20) => {
            out.bits(0b1110, 4);
            out.bits(dod as u64, 20);
        }
        _ => {
            out.bits(0b11110, 5);
            out.bits(dod as u64, 64);
        }
    }
    column.put(out, value);
}

/// Decodes a chunk, checking that its timestamps increase.
pub(crate) fn decode(data: &[u8]) -> Result<FloatSamples, ChunkError> {
    let (header, data) = data.split_first_chunk::<3>().ok_or(ChunkError::Truncated)?;
    let mut bits = BitReader::new(data);
    let mut starts = Starts::with_header(header[STARTS_AT]);
    let mut column = Values::default();
    let mut out = FloatSamples::default();
    let (mut time, mut step) = (0_i64, 0_i64);
    for i in 0..u16::from_be_bytes([header[0], header[1]]) {
        let previous = time;
        let value = match i {
            0 => {
                time = bits.varint()?;
                let value = f64::from_bits(bits.bits(64)?);
                column.set_base(value);
                value
            }
            1 => {
                step = bits.uvarint()? as i64;
                column.read(&mut bits)?
            }
            _ => read_joint(&mut bits, &mut step, &mut column)?,
        };
        if i > 0 {
            time = previous.wrapping_add(step);
            if time <= previous {
                return Err(ChunkError::Times);
            }
        }
        out.push(time, value, starts.read(&mut bits, previous, time)?);
    }
    Ok(out)
}

fn read_joint(
    bits: &mut BitReader<'_>,
    step: &mut i64,
    column: &mut Values,
) -> Result<f64, ChunkError> {
    let width = match bits.ones(5)? {
        0 => return Ok(f64::from_bits(column.bits)),
        1 => return column.read_delta(bits),
        2 => 13,
        3 => 20,
        4 => 64,
        _ => return Ok(stale_nan()),
    };
    // Sign-extend the two's complement value.
    let dod = (bits.bits(width)? << (64 - width)) as i64 >> (64 - width);
    *step = step.wrapping_add(dod);
    column.read(bits)
}
