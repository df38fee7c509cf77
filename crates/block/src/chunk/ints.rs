//! The codec for sequences of integers (*streams*), on which all column codecs are built.
//!
//! The encoder subtracts the first value and divides by the greatest common divisor. It then
//! applies a transform, such as delta encoding, which the `choose` module selects. The resulting
//! small integers (*residuals*) are bit-packed in blocks of 128.
//!
//! A stream does not store its length, so the caller must supply it. All arithmetic wraps, so every
//! `i64` round-trips under every transform.

use std::cell::RefCell;

use super::ChunkError;
use super::bits::Cursor;
use super::block;
use super::choose::{self, SLOPE_BITS, Transform};
use super::kernels::{Kernels, NarrowSlope};
use super::pack::BLOCK;
use varve_model::varint::{put_varint, put_zigzag};

pub(super) const CONSTANT: u8 = 0;
const PLAIN: u8 = 1;
pub(super) const DELTA: u8 = 2;
const DELTA2: u8 = 3;
const LINEAR: u8 = 4;
const KIND: u8 = 0b0_0111;
const UNIFORM: u8 = 0b0_1000;
const DIVISOR: u8 = 0b1_0000;

/// 2^52. Every integer up to this magnitude is exactly representable as an `f64`.
const MAX_EXACT: f64 = 4_503_599_627_370_496.0;

/// Encodes a stream of integers and appends it to `out`. An empty stream takes no bytes.
pub(super) fn encode(values: &[i64], out: &mut Vec<u8>) {
    let Some((&first, rest)) = values.split_first() else { return };
    // Compute the offsets from the first value and divide out their common divisor.
    let mut offsets: Vec<i64> = rest.iter().map(|v| v.wrapping_sub(first)).collect();
    let divisor = if offsets.len() > 1 { choose::divisor(first, rest, &offsets) } else { 1 };
    if divisor > 1 {
        for offset in &mut offsets {
            *offset /= divisor;
        }
    }
    let transform = choose::transform(&offsets);
    let skip = transform.residuals(&mut offsets);
    let residuals = &offsets[skip..];
    let uniform = transform != Transform::Constant
        && residuals.first().is_none_or(|a| residuals.iter().all(|b| a == b));

    let mut head = transform.kind();
    if uniform {
        head |= UNIFORM;
    }
    if divisor > 1 {
        head |= DIVISOR;
    }
    out.push(head);
    put_zigzag(out, first);
    if divisor > 1 {
        put_varint(out, divisor as u64);
    }
    match transform {
        Transform::Constant => return,
        Transform::Delta2 { step } => put_zigzag(out, step),
        Transform::Linear { slope } => put_zigzag(out, slope),
        Transform::Plain | Transform::Delta => {}
    }
    if uniform {
        put_zigzag(out, residuals.first().copied().unwrap_or(0));
    } else {
        for residuals in residuals.chunks(BLOCK) {
            block::encode(residuals, out);
        }
    }
}

/// A consumer of the decoded integers of a stream, in order.
pub(super) trait Sink {
    /// Consumes the first `len` entries of `block`. The other entries are unspecified.
    fn block(&mut self, block: &[i64; BLOCK], len: usize);

    /// Consumes the values `base + factor × i`, where `i` is each of the first `len` entries of
    /// `block`. The decoder guarantees that all products and results are within ±2^52.
    fn narrow(&mut self, block: &[i32; BLOCK], len: usize, base: i64, factor: i64) {
        let wide = block.map(|i| base.wrapping_add(factor.wrapping_mul(i.into())));
        self.block(&wide, len);
    }

    /// Consumes `value` repeated `times` times.
    fn repeat(&mut self, value: i64, times: usize);
}

/// Collects the integers unchanged.
impl Sink for Vec<i64> {
    fn block(&mut self, block: &[i64; BLOCK], len: usize) {
        self.extend_from_slice(&block[..len]);
    }

    fn narrow(&mut self, block: &[i32; BLOCK], len: usize, base: i64, factor: i64) {
        if factor == 1 {
            self.extend(block[..len].iter().map(|i| base + i64::from(*i)));
        } else {
            self.extend(block[..len].iter().map(|i| base + factor * i64::from(*i)));
        }
    }

    fn repeat(&mut self, value: i64, times: usize) {
        self.extend(std::iter::repeat_n(value, times));
    }
}

/// Decodes a stream of `count` integers into `sink`.
pub(super) fn decode(
    kernels: Kernels,
    from: &mut Cursor<'_>,
    count: usize,
    sink: &mut impl Sink,
) -> Result<(), ChunkError> {
    if count == 0 {
        return Ok(());
    }
    let mut stream = Stream::open(from)?;
    sink.repeat(stream.first, 1);
    let mut left = count - 1;
    if stream.kind == DELTA2 && left > 0 {
        sink.repeat(stream.last, 1);
        left -= 1;
    }
    if let (CONSTANT | PLAIN, Some(residual)) = (stream.kind, stream.uniform) {
        let value = residual.wrapping_mul(stream.divisor).wrapping_add(stream.first);
        sink.repeat(value, left);
        return Ok(());
    }
    SCRATCH.with_borrow_mut(|Scratch { narrow, wide }| {
        while left > 0 {
            let n = left.min(BLOCK);
            left -= n;
            if stream.narrow(kernels, from, n, narrow, sink)? {
                continue;
            }
            match stream.uniform {
                Some(residual) => wide[..n].fill(residual.wrapping_add(stream.base)),
                None => block::decode(kernels, from, n, stream.base, wide)?,
            }
            stream.invert_transform(kernels, wide, n);
            sink.block(wide, n);
        }
        Ok(())
    })
}

thread_local! {
    /// Decoding buffers that are reused by each thread. Zeroing new buffers would make decoding a
    /// short stream about 10% slower.
    static SCRATCH: RefCell<Scratch> =
        const { RefCell::new(Scratch { narrow: [0; BLOCK], wide: [0; BLOCK] }) };
}

/// Scratch blocks of 32-bit and 64-bit integers, aligned for SIMD.
#[repr(align(64))]
struct Scratch {
    narrow: [i32; BLOCK],
    wide: [i64; BLOCK],
}

/// Decodes a stream of `count` integers into a new vector.
pub(super) fn decode_vec(
    kernels: Kernels,
    from: &mut Cursor<'_>,
    count: usize,
) -> Result<Vec<i64>, ChunkError> {
    let mut values = Vec::with_capacity(count);
    decode(kernels, from, count, &mut values)?;
    Ok(values)
}

/// The header of a stream and the decoder state carried between its blocks.
///
/// Residuals are multiplied by the divisor before they are summed, so `last` and `step` are in the
/// units of the decoded values.
struct Stream {
    kind: u8,
    /// The value shared by all residuals, if they are equal. Such a stream stores no packed blocks.
    uniform: Option<i64>,
    first: i64,
    divisor: i64,
    /// The value added to each residual while unpacking.
    base: i64,
    /// The number of offsets decoded so far.
    index: i64,
    /// The last decoded value.
    last: i64,
    /// The last difference between two values.
    step: i64,
    slope: i64,
}

impl Stream {
    #[inline(always)]
    fn open(from: &mut Cursor<'_>) -> Result<Self, ChunkError> {
        let head = from.byte("integer stream")?;
        if head & !(KIND | UNIFORM | DIVISOR) != 0 {
            return Err(ChunkError::Field { field: "integer stream kind", value: head.into() });
        }
        let (kind, first) = (head & KIND, from.signed("first integer")?);
        let divisor = if head & DIVISOR != 0 { from.varint("divisor")? as i64 } else { 1 };
        let (mut step, mut slope) = (0, 0);
        match kind {
            CONSTANT | PLAIN | DELTA => {}
            DELTA2 => step = from.signed("first step")?.wrapping_mul(divisor),
            LINEAR => slope = from.signed("slope")?,
            _ => {
                return Err(ChunkError::Field { field: "integer transform", value: kind.into() });
            }
        }
        let uniform = match kind {
            CONSTANT => Some(0),
            _ if head & UNIFORM != 0 => Some(from.signed("uniform residual")?),
            _ => None,
        };
        let base = if matches!(kind, PLAIN | LINEAR) && divisor == 1 { first } else { 0 };
        let last = first.wrapping_add(step);
        Ok(Self { kind, uniform, first, divisor, base, index: 0, last, step, slope })
    }

    /// Tries to decode the next `len` values into `sink` with 32-bit arithmetic, which is faster.
    /// If the stream's transform or values do not allow this, returns `false` and consumes no
    /// input.
    #[inline]
    fn narrow(
        &mut self,
        kernels: Kernels,
        from: &mut Cursor<'_>,
        len: usize,
        block: &mut [i32; BLOCK],
        sink: &mut impl Sink,
    ) -> Result<bool, ChunkError> {
        let (from_base, line) = match self.kind {
            PLAIN => (self.first, None),
            DELTA => (self.last, None),
            LINEAR => match Line::narrow(self.slope, self.index + 1) {
                Some(line) => (self.first, Some(line)),
                None => return Ok(false),
            },
            _ => return Ok(false),
        };
        if self.uniform.is_some() {
            return Ok(false);
        }
        let mut ahead = *from;
        let Some(bound) = block::decode_narrow(kernels, &mut ahead, len, block)? else {
            return Ok(false);
        };
        let (height, max_rise) =
            line.as_ref().map_or((0, 0), |line| (line.height, line.max_rise()));
        if bound + max_rise >= 1 << 31 {
            return Ok(false);
        }
        // This path must not overflow, so check an upper bound on the magnitude of the values.
        let max_magnitude = from_base.unsigned_abs() as f64
            + (bound + max_rise + height.unsigned_abs()) as f64
                * self.divisor.unsigned_abs() as f64;
        if max_magnitude >= MAX_EXACT {
            return Ok(false);
        }
        *from = ahead;
        let base = from_base + self.divisor * height;
        if self.kind == DELTA {
            kernels.sums_narrow(block, len);
            self.last = base + self.divisor * i64::from(block[len - 1]);
        }
        if let Some(line) = line {
            kernels.line_narrow(block, len, line.slope);
            self.index += len as i64;
        }
        sink.narrow(block, len, base, self.divisor);
        Ok(true)
    }

    /// Inverts the transform, turning the next `len` residuals into values.
    #[inline]
    fn invert_transform(&mut self, kernels: Kernels, block: &mut [i64; BLOCK], len: usize) {
        let Self { first, divisor, .. } = *self;
        match self.kind {
            PLAIN if divisor == 1 => {}
            DELTA => {
                if divisor != 1 {
                    kernels.scale(block, len, divisor, 0);
                }
                self.last = kernels.sums(block, len, self.last);
            }
            DELTA2 => {
                if divisor != 1 {
                    kernels.scale(block, len, divisor, 0);
                }
                self.step = kernels.sums(block, len, self.step);
                self.last = kernels.sums(block, len, self.last);
            }
            LINEAR => {
                kernels.line(block, len, self.slope, self.index + 1);
                if divisor != 1 {
                    kernels.scale(block, len, divisor, first);
                }
                self.index += len as i64;
            }
            _ => kernels.scale(block, len, divisor, first),
        }
    }
}

/// The part of a linear transform's line that covers one block: the predicted first value
/// (`height`) and a 32-bit slope.
struct Line {
    height: i64,
    slope: NarrowSlope,
}

impl Line {
    /// Returns the linear prediction for the block that starts at `index`. Returns `None` if the
    /// line is too steep for 32 bits or may overflow.
    fn narrow(slope: i64, index: i64) -> Option<Self> {
        let end = slope.checked_mul(index.checked_add(BLOCK as i64)?)?;
        if end.unsigned_abs() >= 1 << 62 {
            return None;
        }
        let whole = i32::try_from(slope >> SLOPE_BITS).ok()?;
        let below = |scaled: i64| scaled as u32 & ((1 << SLOPE_BITS) - 1);
        let height = choose::predict(slope, index);
        let slope =
            NarrowSlope { whole, fraction: below(slope), initial_fraction: below(slope * index) };
        Some(Self { height, slope })
    }

    /// Returns an upper bound on the change in the predicted value within one block.
    fn max_rise(&self) -> u64 {
        (u64::from(self.slope.whole.unsigned_abs()) + 1) * BLOCK as u64
    }
}
