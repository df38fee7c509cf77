//! The inner loops of the integer and float decoders, called *kernels*.
//!
//! Each kernel has a portable version in `plain`, and a version in `avx2` for x86-64 CPUs with AVX2
//! and FMA. The version is selected at run time. Tests verify that both produce identical bits.
//!
//! A kernel works on a *block*: an array of `BLOCK` (128) integers, of which only the first `len`
//! are in use. It may also overwrite entries up to the next multiple of eight, so entries from
//! `len` on are unspecified. Kernels whose names end in `_narrow` work on 32-bit integers.

#[cfg(target_arch = "x86_64")]
mod avx2;
mod plain;
mod scale;
#[cfg(test)]
mod tests;

pub(super) use scale::{MAX_EXPONENT, POWERS, Scale};

use super::pack::{self, BLOCK};

/// A handle that dispatches to the portable or the AVX2 kernels.
#[derive(Clone, Copy, Debug)]
pub(super) struct Kernels {
    /// A token proving that the CPU supports AVX2 and FMA.
    #[cfg(target_arch = "x86_64")]
    avx2: Option<fearless_simd::Avx2>,
}

/// The maximum bit width supported by [`Kernels::unpack_narrow`].
pub(super) const NARROW: u32 = 25;

/// The fixed-point slope of the line added by [`Kernels::line_narrow`].
#[derive(Clone, Copy, Debug)]
pub(super) struct NarrowSlope {
    /// The integer part of the slope, rounded down.
    pub(super) whole: i32,
    /// The fractional part of the slope, in units of 2^-20.
    pub(super) fraction: u32,
    /// The fractional part of the predicted value for the first integer, in units of 2^-20.
    pub(super) initial_fraction: u32,
}

/// Calls the AVX2 kernel if it is available, and the portable one otherwise.
macro_rules! dispatch {
    ($self:ident, $name:ident($($argument:expr),*)) => {{
        #[cfg(target_arch = "x86_64")]
        if let Some(avx2) = $self.avx2 {
            return avx2::$name(avx2, $($argument),*);
        }
        plain::$name($($argument),*)
    }};
}

impl Kernels {
    /// Returns the fastest kernels that this CPU supports.
    #[inline]
    pub(super) fn best() -> Self {
        Self {
            #[cfg(target_arch = "x86_64")]
            avx2: fearless_simd::Level::new().as_avx2(),
        }
    }

    /// Returns the portable kernels.
    #[cfg(test)]
    pub(super) fn plain() -> Self {
        Self {
            #[cfg(target_arch = "x86_64")]
            avx2: None,
        }
    }

    /// Unpacks `len` values of `width` bits and adds `reference` to each. The values occupy the
    /// first [`pack::packed_len`] bytes of `bytes`, which may be longer.
    #[inline]
    pub(super) fn unpack(
        self,
        bytes: &[u8],
        len: usize,
        width: u32,
        reference: i64,
        block: &mut [i64; BLOCK],
    ) {
        #[cfg(target_arch = "x86_64")]
        if let (Some(avx2), 1..=avx2::MAX_WIDTH) = (self.avx2, width) {
            return avx2::unpack(avx2, bytes, len, width, reference, block);
        }
        pack::unpack(&bytes[..pack::packed_len(len, width)], len, width, reference, block);
    }

    /// Unpacks like [`unpack`](Self::unpack), for values of at most [`NARROW`] bits.
    #[inline]
    pub(super) fn unpack_narrow(
        self,
        bytes: &[u8],
        len: usize,
        width: u32,
        reference: i32,
        block: &mut [i32; BLOCK],
    ) {
        if width == 0 {
            block[..len].fill(reference);
            return;
        }
        #[cfg(target_arch = "x86_64")]
        if let Some(avx2) = self.avx2 {
            return avx2::unpack_narrow(avx2, bytes, len, width, reference, block);
        }
        let mut wide = [0; BLOCK];
        pack::unpack(&bytes[..pack::packed_len(len, width)], len, width, 0, &mut wide);
        for (narrow, wide) in block.iter_mut().zip(wide) {
            *narrow = (wide as i32).wrapping_add(reference);
        }
    }

    /// Computes prefix sums in place.
    #[inline]
    pub(super) fn sums_narrow(self, block: &mut [i32; BLOCK], len: usize) {
        dispatch!(self, sums_narrow(block, len));
    }

    /// Adds a point on a straight line, rounded down, to each integer. The line starts at
    /// `slope.initial_fraction` and rises by the slope from one integer to the next.
    #[inline]
    pub(super) fn line_narrow(self, block: &mut [i32; BLOCK], len: usize, slope: NarrowSlope) {
        dispatch!(self, line_narrow(block, len, slope));
    }

    /// Appends `base + factor × i` to `out` for each integer `i` in the block. All products and
    /// results must be within ±2^53, so that `f64` represents them exactly.
    #[inline]
    pub(super) fn floats_narrow(
        self,
        block: &[i32; BLOCK],
        len: usize,
        base: f64,
        factor: f64,
        out: &mut Vec<f64>,
    ) {
        dispatch!(self, floats_narrow(block, len, base, factor, out));
    }

    /// Appends `base + factor × i`, divided by a power of ten, for each integer `i`.
    #[inline]
    pub(super) fn decimals_narrow(
        self,
        block: &[i32; BLOCK],
        len: usize,
        base: f64,
        factor: f64,
        scale: Scale,
        out: &mut Vec<f64>,
    ) {
        dispatch!(self, decimals_narrow(block, len, base, factor, scale, out));
    }

    /// Computes prefix sums in place, starting from `before`. Returns the last sum, or `before` if
    /// `len` is 0.
    #[inline]
    pub(super) fn sums(self, block: &mut [i64; BLOCK], len: usize, before: i64) -> i64 {
        dispatch!(self, sums(block, len, before))
    }

    /// Multiplies each integer by `factor` and adds `offset`.
    #[inline]
    pub(super) fn scale(self, block: &mut [i64; BLOCK], len: usize, factor: i64, offset: i64) {
        dispatch!(self, scale(block, len, factor, offset));
    }

    /// Adds `slope × i / 2^20`, rounded down, to each integer. `i` starts at `index`.
    #[inline]
    pub(super) fn line(self, block: &mut [i64; BLOCK], len: usize, slope: i64, index: i64) {
        dispatch!(self, line(block, len, slope, index));
    }

    /// Converts the integers to the nearest floats.
    #[inline]
    pub(super) fn floats(self, block: &[i64; BLOCK], out: &mut [f64]) {
        dispatch!(self, floats(block, out));
    }

    /// Converts the integers to floats and divides them by a power of ten.
    #[inline]
    pub(super) fn decimals(self, block: &[i64; BLOCK], scale: Scale, out: &mut [f64]) {
        dispatch!(self, decimals(block, scale, out));
    }

    /// Converts order-preserving integers back to the floats that they encode.
    #[inline]
    pub(super) fn ordered(self, block: &[i64; BLOCK], out: &mut [f64]) {
        dispatch!(self, ordered(block, out));
    }

    /// Moves each float up or down by a number of units in the last place (ULPs). The number is the
    /// integer at the same index in `block`.
    #[inline]
    pub(super) fn adjust_ulps(self, block: &[i64; BLOCK], floats: &mut [f64]) {
        dispatch!(self, adjust_ulps(block, floats));
    }
}
