//! Patched frame-of-reference encoding for blocks of up to 128 integers.
//!
//! The integers are *residuals*: the small values that remain after a transform such as delta
//! encoding. A block subtracts a reference value from each residual and packs the results with a
//! fixed bit width. For the few residuals that do not fit, a *patch* stores the remaining high
//! bits. Patches are signed, so outliers both above and below the reference take little space. See
//! Zukowski et al., "Super-Scalar RAM-CPU Cache Compression", 2006.

use super::ChunkError;
use super::bits::{Cursor, bit_length};
use super::kernels::{Kernels, NARROW};
use super::pack::{self, BLOCK};
use varve_model::varint::{put_zigzag, unzigzag, zigzag};

/// The flag in a block's first byte that is set if the block has patches. The other bits of that
/// byte hold the bit width.
const PATCHED: u8 = 0x80;

/// Encoding parameters for a block, with its estimated size.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    /// The value subtracted from each residual.
    pub(super) reference: i64,
    /// The number of bits per packed value.
    pub(super) width: u32,
    /// The estimated size of the block in bits.
    pub(super) bits: u64,
}

/// Chooses the reference value and bit width for a block of `residuals`, aiming for the smallest
/// encoding.
pub(super) fn plan(residuals: &[i64]) -> Plan {
    let (mut min, mut max) = (i64::MAX, i64::MIN);
    for &r in residuals {
        min = min.min(r);
        max = max.max(r);
    }
    if residuals.is_empty() {
        return Plan { reference: 0, width: 0, bits: 0 };
    }
    let full = bit_length(max.wrapping_sub(min) as u64);
    if full <= 1 {
        return unpatched(residuals.len(), min, full);
    }
    let best = plan_from(residuals, min, full);
    // If most residuals are in a much narrower range, the minimum may be an outlier. In that case,
    // also try the start of the narrower range as the reference.
    let (low, high) = core(residuals);
    if low == min || bit_length(high.wrapping_sub(low) as u64) + 2 > full {
        return best;
    }
    let other = plan_from(residuals, low, 64);
    if other.bits < best.bits { other } else { best }
}

/// Estimates the bit width that covers most residuals.
pub(super) fn core_width(residuals: &[i64]) -> u32 {
    let (low, high) = core(residuals);
    bit_length(high.wrapping_sub(low) as u64)
}

/// Estimates a range that covers most residuals. Samples up to 16 evenly spaced residuals and
/// returns the second smallest and the second largest.
fn core(residuals: &[i64]) -> (i64, i64) {
    let (mut min, mut low) = (i64::MAX, i64::MAX);
    let (mut max, mut high) = (i64::MIN, i64::MIN);
    for &r in residuals.iter().step_by(residuals.len().div_ceil(16).max(1)) {
        low = low.min(min.max(r));
        min = min.min(r);
        high = high.max(max.min(r));
        max = max.max(r);
    }
    if low > high { (min, max) } else { (low, high) }
}

/// Returns the plan for a block without patches.
fn unpatched(count: usize, reference: i64, width: u32) -> Plan {
    let bits = header_bits(reference) + count as u64 * u64::from(width);
    Plan { reference, width, bits }
}

/// Returns the size of the width and reference fields in bits.
fn header_bits(reference: i64) -> u64 {
    8 + 8 * u64::from(bit_length(zigzag(reference)).max(1).div_ceil(7))
}

/// Chooses the bit width that gives the smallest encoding for the given `reference`. `full` must be
/// a width at which no residual needs a patch.
fn plan_from(residuals: &[i64], reference: i64, full: u32) -> Plan {
    // Count the residuals by required bit width. Residuals below the reference count as 64 bits.
    // Alternate between two counter tables, because adjacent residuals often increment the same
    // counter.
    let mut needs = [[0u16; 65]; 2];
    let bits_needed = |r: &i64| bit_length(r.wrapping_sub(reference) as u64) as usize;
    let (pairs, odd) = residuals.as_chunks::<2>();
    for [a, b] in pairs {
        needs[0][bits_needed(a)] += 1;
        needs[1][bits_needed(b)] += 1;
    }
    for r in odd {
        needs[0][bits_needed(r)] += 1;
    }
    let count = residuals.len() as u64;
    let mut best = unpatched(residuals.len(), reference, full);
    let base = best.bits - count * u64::from(full);
    let (mut patches, mut needed) = (0u64, 0u64);
    for width in (0..full).rev() {
        let more = u64::from(needs[0][width as usize + 1] + needs[1][width as usize + 1]);
        patches += more;
        // Width 63 adds the residuals that count as 64 bits, which are normally those below the
        // reference. Assume that each of them needs only 16 bits.
        needed += more * u64::from(if width == 63 { 16 } else { width + 1 });
        if patches * 2 > count {
            break;
        }
        let beyond = needed.saturating_sub(patches * u64::from(width)) + 4 * patches;
        let bits = base + 8 + count * u64::from(width) + 8 * patches + beyond * 8 / 7;
        if bits < best.bits {
            best = Plan { reference, width, bits };
        }
    }
    best
}

/// Encodes a block of 1 to 128 residuals.
pub(super) fn encode(residuals: &[i64], out: &mut Vec<u8>) {
    let Plan { reference, width, .. } = plan(residuals);
    let mut slots = [0u64; BLOCK];
    let slots = &mut slots[..residuals.len()];
    let mask = pack::mask(width);
    let mut beyond = 0u64;
    for (slot, r) in slots.iter_mut().zip(residuals) {
        let offset = r.wrapping_sub(reference) as u64;
        beyond |= offset & !mask;
        *slot = offset & mask;
    }
    out.push(if beyond == 0 { width as u8 } else { width as u8 | PATCHED });
    put_zigzag(out, reference);
    pack::pack(slots, width, out);
    if beyond != 0 {
        let above = |r: &i64| r.wrapping_sub(reference) >> width;
        let patches = residuals.iter().filter(|r| above(r) != 0).count();
        out.push(patches as u8);
        for (i, r) in residuals.iter().enumerate().filter(|(_, r)| above(r) != 0) {
            out.push(i as u8);
            put_zigzag(out, above(r));
        }
    }
}

/// Decodes a block of `count` residuals into `residuals` and adds `base` to each. The array entries
/// from index `count` on are left with unspecified values.
pub(super) fn decode(
    kernels: Kernels,
    from: &mut Cursor<'_>,
    count: usize,
    base: i64,
    residuals: &mut [i64; BLOCK],
) -> Result<(), ChunkError> {
    let BlockHeader { width, patched, reference } = BlockHeader::read(from)?;
    let packed = from.advance(pack::packed_len(count, width), "packed residuals")?;
    kernels.unpack(packed, count, width, reference.wrapping_add(base), residuals);
    if patched {
        patches(from, count, width, |at, above| {
            residuals[at] = residuals[at].wrapping_add(above);
        })?;
    }
    Ok(())
}

/// Decodes a block of `count` residuals as 32-bit integers, if they are small enough.
///
/// Returns an upper bound on the absolute value of any sum of consecutive residuals. If this bound
/// would be 2^31 or more, returns `None` and consumes no input.
#[inline(always)]
pub(super) fn decode_narrow(
    kernels: Kernels,
    from: &mut Cursor<'_>,
    count: usize,
    residuals: &mut [i32; BLOCK],
) -> Result<Option<u64>, ChunkError> {
    let mut ahead = *from;
    let BlockHeader { width, patched, reference } = BlockHeader::read(&mut ahead)?;
    if width > NARROW || reference.unsigned_abs() > 1 << NARROW {
        return Ok(None);
    }
    let packed = ahead.advance(pack::packed_len(count, width), "packed residuals")?;
    kernels.unpack_narrow(packed, count, width, reference as i32, residuals);
    let mut bound = count as u64 * (reference.unsigned_abs() + pack::mask(width));
    if patched {
        patches(&mut ahead, count, width, |at, above| {
            residuals[at] = residuals[at].wrapping_add(above as i32);
            bound = bound.saturating_add(above.unsigned_abs());
        })?;
    }
    if bound >= 1 << 31 {
        return Ok(None);
    }
    *from = ahead;
    Ok(Some(bound))
}

/// The fields that precede the packed residuals.
struct BlockHeader {
    width: u32,
    patched: bool,
    reference: i64,
}

impl BlockHeader {
    #[inline(always)]
    fn read(from: &mut Cursor<'_>) -> Result<Self, ChunkError> {
        let head = from.byte("block width")?;
        let width = u32::from(head & !PATCHED);
        if width > 64 {
            return Err(ChunkError::Field { field: "block width", value: width.into() });
        }
        let reference = from.signed("block reference")?;
        Ok(Self { width, patched: head & PATCHED != 0, reference })
    }
}

/// Decodes the patches of a block. For each patch, calls `add` with the position of the residual
/// and the amount to add to it.
#[inline(always)]
fn patches(
    from: &mut Cursor<'_>,
    count: usize,
    width: u32,
    mut add: impl FnMut(usize, i64),
) -> Result<(), ChunkError> {
    let patches = from.byte("patch count")?;
    if usize::from(patches) > count {
        return Err(ChunkError::Field { field: "patch count", value: patches.into() });
    }
    // Fast path: usually every patch fits in one byte.
    if let Some(pairs) = from.short_pairs(patches.into()) {
        let mut last = 0;
        for [at, above] in pairs {
            let above = unzigzag((*above).into()).checked_shl(width).unwrap_or(0);
            add(usize::from(*at) % BLOCK, above);
            last = last.max(*at);
        }
        if patches > 0 && usize::from(last) >= count {
            return Err(ChunkError::Field { field: "patch position", value: last.into() });
        }
        return Ok(());
    }
    for _ in 0..patches {
        let at = from.byte("patch position")?;
        if usize::from(at) >= count {
            return Err(ChunkError::Field { field: "patch position", value: at.into() });
        }
        let above = from.signed("patch")?.checked_shl(width).unwrap_or(0);
        add(usize::from(at), above);
    }
    Ok(())
}
