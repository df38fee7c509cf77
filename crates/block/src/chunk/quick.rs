//! A single-pass encoder for float chunks that are stored only until their block is built.
//!
//! The output is an ordinary chunk. [`encode_floats`](super::encode_floats) and
//! [`encode_times`](super::encode_times) compare several encodings of each column, which takes
//! longer than encoding a few minutes of samples. This encoder always stores differences.

use varve_model::varint::{put_varint, put_zigzag, zigzag};

use super::bits::{bit_length, header_byte};
use super::kernels::POWERS;
use super::pack::{self, BLOCK};
use super::{block, check_len, decimal, floats, ints};

/// The numbers of decimal places that are tried for a column that is not integral.
const EXPONENTS: [u8; 2] = [3, 6];
/// Maximum number of bits per value that a block may waste to avoid a search for outliers.
const MAX_WASTED_BITS: u32 = 4;

/// An encoder that favors speed over size. It reuses its buffers for all columns.
#[derive(Default)]
pub struct QuickEncoder {
    integers: Vec<i64>,
    slots: Vec<u64>,
}

impl QuickEncoder {
    /// Appends a column for [`decode_times`](super::decode_times) to `out`.
    ///
    /// # Panics
    /// Panics if there are more than [`MAX_CHUNK_SAMPLES`](super::MAX_CHUNK_SAMPLES) timestamps.
    pub fn times(&mut self, times: &[i64], out: &mut Vec<u8>) {
        put_header(0, times.len(), out);
        self.integers.clear();
        self.integers.extend_from_slice(times);
        self.put_integers(out);
    }

    /// Appends a column for [`decode_floats`](super::decode_floats) to `out`. Every value
    /// round-trips bit for bit.
    ///
    /// # Panics
    /// Panics if there are more than [`MAX_CHUNK_SAMPLES`](super::MAX_CHUNK_SAMPLES) values.
    pub fn floats(&mut self, values: &[f64], out: &mut Vec<u8>) {
        let scaled = |exponent: u8| move |v| decimal::scaled(v, POWERS[usize::from(exponent)]);
        if self.convert(values, decimal::exact_integer) {
            put_header(floats::INTEGERS, values.len(), out);
        } else if let Some(e) = EXPONENTS.into_iter().find(|e| self.convert(values, scaled(*e))) {
            put_header(floats::DECIMALS, values.len(), out);
            out.push(e);
        } else if self.convert(values, |v| v.is_finite().then(|| decimal::ordered(v))) {
            put_header(floats::BITS, values.len(), out);
        } else {
            // A stale marker must not turn a column of small integers into a column of raw bits.
            return floats::encode_floats(values, out);
        }
        self.put_integers(out);
    }

    /// Replaces the integers with the converted `values`. Returns `false` if a conversion fails.
    #[inline]
    fn convert(&mut self, values: &[f64], convert: impl Fn(f64) -> Option<i64>) -> bool {
        self.integers.clear();
        self.integers.extend(values.iter().map_while(|value| convert(*value)));
        self.integers.len() == values.len()
    }

    /// Appends the integers as a stream with the constant or the delta transform.
    fn put_integers(&mut self, out: &mut Vec<u8>) {
        let Some((&mut first, deltas)) = self.integers.split_first_mut() else { return };
        let (mut previous, mut changed) = (first, 0);
        for integer in &mut *deltas {
            (*integer, previous) = (integer.wrapping_sub(previous), *integer);
            changed |= *integer;
        }
        out.push(if changed == 0 { ints::CONSTANT } else { ints::DELTA });
        put_zigzag(out, first);
        if changed != 0 {
            deltas.chunks(BLOCK).for_each(|deltas| put_block(deltas, &mut self.slots, out));
        }
    }
}

fn put_header(kind: u8, count: usize, out: &mut Vec<u8>) {
    check_len(count);
    out.push(header_byte(kind));
    put_varint(out, count as u64);
}

/// Appends a block of residuals. Only a block with outliers, such as a counter reset, gets patches.
fn put_block(residuals: &[i64], slots: &mut Vec<u64>, out: &mut Vec<u8>) {
    let (mut min, mut max, mut previous, mut needed_bits) = (i64::MAX, i64::MIN, residuals[0], 0);
    for &residual in residuals {
        (min, max) = (min.min(residual), max.max(residual));
        needed_bits += bit_length(zigzag(residual.wrapping_sub(previous))) + MAX_WASTED_BITS;
        previous = residual;
    }
    let width = bit_length(max.wrapping_sub(min) as u64);
    if width * (residuals.len() as u32 - 1) > needed_bits {
        return block::encode(residuals, out);
    }
    slots.clear();
    slots.extend(residuals.iter().map(|residual| residual.wrapping_sub(min) as u64));
    out.push(width as u8);
    put_zigzag(out, min);
    pack::pack(slots, width, out);
}
