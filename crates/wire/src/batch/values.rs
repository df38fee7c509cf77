//! The encoding of float values in a batch.
//!
//! Adjacent values belong to different series, so delta encoding does not help. However, most
//! values are integers or short decimals. Each value has a kind byte that selects its encoding:
//!
//! * 0: an integer.
//! * 1 to 6: a number with that many decimal places, scaled to an integer.
//! * 254: the stale marker.
//! * 255: eight raw bytes.
//!
//! Kinds 0 to 6 store the integer (the *mantissa*) as a zigzag varint in the `mantissas` column.
//! These kinds are used only if decoding reproduces the exact bits.

use varve_model::{STALE_NAN_BITS, stale_nan};

use crate::reader::{Reader, put_f64};
use varve_model::varint::{VarintError, put_zigzag};

const STALE: u8 = 254;
const RAW: u8 = 255;
/// The powers of ten to try, indexed by kind.
const POWERS: [f64; 7] = [1.0, 10.0, 100.0, 1_000.0, 10_000.0, 100_000.0, 1_000_000.0];
/// The exclusive upper bound on the magnitude of a mantissa. A larger mantissa would take at least
/// as many bytes as the raw value.
const MAX_MANTISSA: f64 = (1i64 << 48) as f64;

/// The three columns that store float values.
#[derive(Default)]
pub(super) struct Columns {
    pub(super) kinds: Vec<u8>,
    pub(super) mantissas: Vec<u8>,
    pub(super) raw: Vec<u8>,
}

impl Columns {
    pub(super) fn push(&mut self, v: f64) {
        if v.to_bits() == STALE_NAN_BITS {
            self.kinds.push(STALE);
        } else if let Some((kind, mantissa)) = decimal(v) {
            self.kinds.push(kind);
            put_zigzag(&mut self.mantissas, mantissa);
        } else {
            self.kinds.push(RAW);
            put_f64(&mut self.raw, v);
        }
    }
}

/// Returns `v` as a (decimal exponent, mantissa) pair, using the smallest exponent that is exact.
/// Returns `None` if there is no such exponent.
fn decimal(v: f64) -> Option<(u8, i64)> {
    let integer = v as i64;
    if (integer as f64).to_bits() == v.to_bits() && v.abs() < MAX_MANTISSA {
        return Some((0, integer));
    }
    // If any exponent is exact, the largest one with a valid mantissa is exact too. The smallest
    // one then follows from the trailing zeros, so a single division suffices.
    let mut kind = POWERS.iter().rposition(|power| v.abs() * power < MAX_MANTISSA - 0.5)?;
    let mut mantissa = (v * POWERS[kind] + 0.5f64.copysign(v)) as i64;
    if (mantissa as f64 / POWERS[kind]).to_bits() != v.to_bits() {
        return None;
    }
    while kind > 0 && mantissa % 10 == 0 {
        (kind, mantissa) = (kind - 1, mantissa / 10);
    }
    Some((kind as u8, mantissa))
}

/// Reads one value of the given kind. Returns `None` if the kind is unknown.
#[inline]
pub(super) fn read(
    kind: u8,
    mantissas: &mut Reader<'_>,
    raw: &mut Reader<'_>,
) -> Result<Option<f64>, VarintError> {
    match kind {
        RAW => raw.f64().map(Some),
        STALE => Ok(Some(stale_nan())),
        _ => match POWERS.get(usize::from(kind)) {
            Some(power) => Ok(Some(mantissas.zigzag()? as f64 / power)),
            None => Ok(None),
        },
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Applies the definition of the format to one exponent after another.
    fn smallest_exact_exponent(v: f64) -> Option<(u8, i64)> {
        POWERS.iter().zip(0u8..).find_map(|(power, kind)| {
            let mantissa = (v * power).round();
            let is_exact = (mantissa as i64 as f64 / power).to_bits() == v.to_bits();
            (mantissa.abs() < MAX_MANTISSA && is_exact).then_some((kind, mantissa as i64))
        })
    }

    proptest! {
        #[test]
        fn values_use_the_smallest_exact_exponent(bits: u64, below_limit in -3i64..20) {
            let shortened = (0..64).map(|shift| bits as i64 >> shift);
            let mantissas = shortened.chain([(1 << 48) - below_limit, below_limit - (1 << 48)]);
            let decimals = mantissas.flat_map(|m| (0..9).map(move |e| m as f64 / 10f64.powi(e)));
            let special = [f64::from_bits(bits), -0.0, f64::NAN, f64::INFINITY, f64::MIN_POSITIVE];
            for v in decimals.chain(special).flat_map(|v| [v, v.next_up(), v.next_down()]) {
                prop_assert_eq!(decimal(v), smallest_exact_exponent(v), "{}", v);
            }
        }
    }
}
