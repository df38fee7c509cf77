//! Gorilla XOR compression of floats.
//!
//! An unchanged value takes one bit. For a changed value, only the *bit window* is stored: a range
//! that contains all bits that differ from the previous value.

use crate::ChunkError;
use crate::bits::{BitReader, BitWriter};

/// The XOR state of one float column.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Xor {
    bits: u64,
    /// The numbers of zero bits before and after the current bit window.
    window: Option<(u32, u32)>,
}

impl Xor {
    /// Starts a column with a value that is stored uncompressed.
    pub(crate) fn first(value: f64) -> Self {
        Self { bits: value.to_bits(), window: None }
    }

    pub(crate) fn value(&self) -> f64 {
        f64::from_bits(self.bits)
    }

    /// Appends the next value.
    pub(crate) fn put(&mut self, out: &mut BitWriter, value: f64) {
        let delta = value.to_bits() ^ self.bits;
        self.bits = value.to_bits();
        if delta == 0 {
            out.bits(0, 1);
            return;
        }
        // The number of leading zeros must fit in five bits.
        let leading = delta.leading_zeros().min(31);
        let trailing = delta.trailing_zeros();
        if let Some((l, t)) = self.window
            && leading >= l
            && trailing >= t
        {
            out.bits(0b10, 2);
            out.bits(delta >> t, 64 - l - t);
            return;
        }
        self.window = Some((leading, trailing));
        let significant = 64 - leading - trailing;
        out.bits(0b11, 2);
        out.bits(leading.into(), 5);
        // A length of 64 does not fit in six bits and is written as 0.
        out.bits(significant.into(), 6);
        out.bits(delta >> trailing, significant);
    }

    /// Reads the next value into the column.
    #[inline(always)]
    pub(crate) fn read(&mut self, bits: &mut BitReader<'_>) -> Result<(), ChunkError> {
        match bits.peek() >> 62 {
            0b00 | 0b01 => return bits.consume(1),
            0b10 => bits.consume(2)?,
            _ => {
                bits.consume(2)?;
                let leading = bits.bits(5)? as u32;
                let significant = match bits.bits(6)? as u32 {
                    0 => 64,
                    n => n,
                };
                let trailing = 64_u32.checked_sub(leading + significant);
                self.window = Some((leading, trailing.ok_or(ChunkError::Window)?));
            }
        }
        let (leading, trailing) = self.window.ok_or(ChunkError::Window)?;
        self.bits ^= bits.bits(64 - leading - trailing)? << trailing;
        Ok(())
    }
}
