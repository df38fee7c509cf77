//! Exact division by a power of ten without a division instruction.
//!
//! Let d = 10^e, and let y be 1/d rounded to nearest. Compute `q = x·y`, then `r = x - q·d` and
//! `q + r·y` with fused multiply-add. The result is x / d rounded to nearest for any integer x that
//! is representable as an `f64`. See Markstein, "Computation of elementary functions on the IBM
//! RISC System/6000 processor", 1990, and Brisebarre, Muller and Raina, 2004, for divisors known in
//! advance. Nothing overflows or underflows, because |x| is 0 or between 1 and 2^63.
//!
//! To prove correct rounding, scale x and d by powers of two into [1, 2), which changes no digits:
//!
//! 1. y is within 2^-54 of 1/d. So q is within 1.5 u of x / d, where u is the unit in the last
//!    place of x / d: 2^-53 if x < d, and 2^-52 otherwise.
//! 2. d = 5^e × 2^e has p ≤ 52 significant bits. r is a multiple of u × 2^(1-p) and is at most 1.5
//!    u·d, which is less than 2^53 such multiples. So r is exact.
//! 3. Before rounding, the error of q + r·y is at most |r| × 2^-54, and thus at most 1.5 u·d ×
//!    2^-54.
//! 4. It rounds like x / d unless a midpoint m between two floats separates them. x - m·d is not 0,
//!    because m has a set bit below the last bit of x, and multiplying by the odd number 5^e
//!    preserves it. x - m·d is also a multiple of u × 2^-p, so |x / d - m| ≥ u × 2^-p / d. This
//!    exceeds the error if d² < 2^(54-p) / 1.5. The condition holds for any d if p ≤ 51. It also
//!    holds for p = 52, which occurs only for e = 22, because 5^22 = 1.06 × 2^51.

/// The largest e for which 10^e is exactly representable as an `f64`.
pub(in crate::chunk) const MAX_EXPONENT: u8 = 22;

/// The exactly representable powers of ten, indexed by exponent.
pub(in crate::chunk) const POWERS: [f64; MAX_EXPONENT as usize + 1] = [
    1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15, 1e16,
    1e17, 1e18, 1e19, 1e20, 1e21, 1e22,
];

/// A power of ten to divide by.
#[derive(Clone, Copy, Debug)]
pub(in crate::chunk) struct Scale {
    /// 10^e.
    pub(super) power: f64,
    /// 1 / 10^e, rounded to nearest. Only the AVX2 kernels use it.
    #[cfg(target_arch = "x86_64")]
    pub(super) inverse: f64,
}

impl Scale {
    /// Creates the divisor 10^`exponent`. Returns `None` if `exponent` exceeds [`MAX_EXPONENT`].
    pub(in crate::chunk) fn new(exponent: u8) -> Option<Self> {
        let power = *POWERS.get(usize::from(exponent))?;
        Some(Self {
            power,
            #[cfg(target_arch = "x86_64")]
            inverse: 1.0 / power,
        })
    }

    /// Returns `i` divided by this power of ten.
    #[inline]
    pub(in crate::chunk) fn decimal(self, i: i64) -> f64 {
        i as f64 / self.power
    }
}
