//! An appendable encoding of float samples, used for the newest samples in memory.
//!
//! An ingester's head keeps samples in this encoding until it writes them to disk, about every ten
//! minutes. At a 15 s scrape interval, a series collects 40 samples in that time. These take 640
//! bytes as plain columns. In this encoding, they take about 130 bytes for a counter and about 80
//! bytes for a constant value.
//!
//! Each sample has a control byte, followed by up to three fields. In the table, the *step* is the
//! time since the previous sample.
//!
//! | Bits | Field | Values |
//! |---|---|---|
//! | 0–1 | timestamp | 0: same step as before; 1 or 2: step change in that many bytes; 3: step in 8 bytes |
//! | 2 | start timestamp | 0: unchanged; 1: new value in 8 bytes |
//! | 3–6 | value | 0: unchanged; 1–8: that many low bytes of the XOR with the previous value; 9–14: an integer delta in 1 to 6 bytes |
//!
//! Samples are re-encoded as columns before they are stored. Ingesters send this encoding to
//! queriers, so a change needs a new chunk kind.

use std::hint::select_unpredictable;

use varve_model::FloatSamples;

use crate::{ChunkKind, ChunkRef};

/// The maximum magnitude of integers that are delta-encoded.
const MAX_DELTA_INTEGER: i64 = 1 << 52;
/// The minimum number of bytes by which a full buffer grows.
const GROW_BYTES: usize = 32;
/// The maximum size of a sample: the control byte and three fields of eight bytes.
const MAX_SAMPLE_BYTES: usize = 25;
/// The control byte of a first sample whose value follows in eight bytes.
const WHOLE_VALUE: u8 = 8 << 3;

/// A compact, appendable sequence of float samples in time order.
#[derive(Clone, Debug, Default)]
pub struct FloatStream {
    bytes: Vec<u8>,
    count: u32,
    has_starts: bool,
    /// The timestamp of the first sample.
    first: i64,
    state: State,
}

/// The previous sample and time step, which the next sample is encoded against.
#[derive(Clone, Copy, Debug, Default)]
struct State {
    time: i64,
    step: i64,
    value: u64,
    start: i64,
}

impl FloatStream {
    /// Creates a stream from float samples. Their timestamps must be increasing.
    pub fn from_columns(samples: &FloatSamples) -> Self {
        let mut out = Self::default();
        for (i, (time, value)) in samples.times.iter().zip(&samples.values).enumerate() {
            out.push(*time, *value, samples.start(i));
        }
        out
    }

    /// Returns the number of samples.
    pub fn len(&self) -> usize {
        self.count as usize
    }

    /// Returns whether the stream has no samples.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the first and last timestamps, or `None` if the stream is empty.
    pub fn span(&self) -> Option<(i64, i64)> {
        (self.count > 0).then_some((self.first, self.state.time))
    }

    /// Appends a sample, which must be later than all previous ones.
    #[inline]
    pub fn push(&mut self, time: i64, value: f64, start: i64) {
        if self.count == 0 {
            (self.first, self.state.time) = (time, time);
        }
        let step = time.wrapping_sub(self.state.time);
        let change = step.wrapping_sub(self.state.step);
        // Jitter makes the size of the step change unpredictable, so it is computed without a branch.
        let is_long = i16::try_from(change).is_err();
        let time_code = u8::from(change != 0) + u8::from(i8::try_from(change).is_err());
        let (value_code, payload, value_len) = value_code(self.state.value, value.to_bits());
        let is_new_start = start != self.state.start;
        let control =
            (time_code + u8::from(is_long)) | u8::from(is_new_start) << 2 | value_code << 3;
        self.has_starts |= is_new_start;

        // Each field is stored as eight bytes, and the next field overwrites its unused bytes.
        let (mut sample, mut len) = ([control; MAX_SAMPLE_BYTES], 1);
        let mut put = |field: u64, field_len: usize| {
            sample[len..len + 8].copy_from_slice(&field.to_le_bytes());
            len += field_len;
        };
        match is_long {
            true => put(step as u64, 8),
            false => put(change as u64, time_code.into()),
        }
        put(start as u64, 8 * usize::from(is_new_start));
        put(payload, value_len);
        if self.bytes.capacity() - self.bytes.len() < len {
            self.bytes.reserve_exact(GROW_BYTES.max(self.bytes.len() / 4));
        }
        self.bytes.extend_from_slice(&sample[..len]);
        self.state = State { time, step, value: value.to_bits(), start };
        self.count += 1;
    }

    /// Returns an iterator over (timestamp, value, start timestamp).
    pub fn iter(&self) -> Samples<'_> {
        Samples::new(&self.bytes, self.first, self.count)
    }

    /// Appends the samples to `out` as the values of a [`ChunkKind::Stream`] chunk. With `last_only`,
    /// appends only the last sample. Returns the chunk's first and last timestamps and its number of samples.
    ///
    /// Returns `None` if the stream is empty or has start timestamps, which such a chunk cannot hold.
    #[inline]
    pub fn copy_to(&self, last_only: bool, out: &mut Vec<u8>) -> Option<(i64, i64, u32)> {
        let (first, last) = self.span().filter(|_| !self.has_starts)?;
        if last_only {
            out.push(WHOLE_VALUE);
            out.extend_from_slice(&self.state.value.to_le_bytes());
            return Some((last, last, 1));
        }
        out.extend_from_slice(&self.bytes);
        Some((first, last, self.count))
    }

    /// Returns the encoded samples.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the stream as a [`ChunkKind::Stream`] chunk, which must not be stored. Returns `None`
    /// if the stream is empty or has start timestamps, which such a chunk cannot hold.
    #[inline]
    pub fn view(&self) -> Option<ChunkRef<'_>> {
        let (min_time, max_time) = self.span().filter(|_| !self.has_starts)?;
        let (kind, count, values) = (ChunkKind::Stream, self.count, &self.bytes[..]);
        let (times, time_mask, starts) = (&[][..], &[][..], &[][..]);
        Some(ChunkRef { kind, min_time, max_time, count, times, time_mask, values, starts })
    }

    /// Replaces the contents of `out` with the samples.
    pub fn decode_into(&self, out: &mut FloatSamples) {
        out.clear();
        match self.view() {
            Some(chunk) => chunk.decode_stream(out),
            None => self.iter().for_each(|(time, value, start)| out.push(time, value, start)),
        }
    }

    /// Returns the value of the sample at exactly `time`, if there is one.
    pub fn get(&self, time: i64) -> Option<f64> {
        let (first, last) = self.span()?;
        if time < first || last < time {
            return None;
        }
        if time == last {
            return Some(f64::from_bits(self.state.value));
        }
        let (_, value, _) = self.iter().take_while(|(t, ..)| *t <= time).find(|s| s.0 == time)?;
        Some(value)
    }

    /// Returns the heap memory usage in bytes, excluding the struct itself.
    pub fn memory(&self) -> usize {
        self.bytes.capacity()
    }
}

/// Encodes a value relative to the previous value. Returns the value's code for the control byte,
/// the payload and the payload length.
#[inline]
fn value_code(before: u64, bits: u64) -> (u8, u64, usize) {
    if before == bits {
        return (0, 0, 0);
    }
    let xor = before ^ bits;
    let xor_len = 8 - xor.leading_zeros() as usize / 8;
    if let (Some(a), Some(b)) = (exact_integer(before), exact_integer(bits)) {
        let difference = b - a;
        // Include one bit for the sign.
        let used = 65 - difference.unsigned_abs().leading_zeros() as usize;
        let len = used.div_ceil(8).min(8);
        if len <= 6 && len < xor_len {
            return (8 + len as u8, difference as u64, len);
        }
    }
    (xor_len as u8, xor, xor_len)
}

/// Returns the integer that these float bits represent exactly, if it is small enough for delta
/// encoding.
#[inline]
fn exact_integer(bits: u64) -> Option<i64> {
    let value = f64::from_bits(bits);
    let int = value as i64;
    let same =
        (int as f64).to_bits() == bits && (-MAX_DELTA_INTEGER..=MAX_DELTA_INTEGER).contains(&int);
    same.then_some(int)
}

/// An iterator over the samples of a [`FloatStream`].
pub struct Samples<'a> {
    bytes: &'a [u8],
    /// The last eight bytes of the stream, as a little-endian integer.
    tail: u64,
    left: u32,
    state: State,
    /// The previous value, rounded toward zero.
    integer: i64,
}

impl<'a> Samples<'a> {
    /// Creates an iterator over `count` encoded samples, the first of which has the timestamp
    /// `first`.
    pub(crate) fn new(bytes: &'a [u8], first: i64, count: u32) -> Self {
        let tail = match bytes.last_chunk() {
            Some(eight) => u64::from_le_bytes(*eight),
            None => bytes.iter().fold(0, |all, byte| all >> 8 | u64::from(*byte) << 56),
        };
        let state = State { time: first, ..State::default() };
        Self { bytes, tail, left: count, state, integer: 0 }
    }

    /// Reads `n` bytes as a sign-extended little-endian integer. Returns 0 if `n` is 0.
    #[inline(always)]
    fn take(&mut self, n: usize) -> i64 {
        let eight = match self.bytes.first_chunk() {
            Some(eight) => i64::from_le_bytes(*eight),
            None => self.tail.unbounded_shr(64 - 8 * self.bytes.len() as u32) as i64,
        };
        self.bytes = self.bytes.get(n..).unwrap_or_default();
        let unused = 64 - 8 * n as u32;
        eight.unbounded_shl(unused).wrapping_shr(unused)
    }
}

impl Iterator for Samples<'_> {
    type Item = (i64, f64, i64);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        let (&control, rest) = self.bytes.split_first()?;
        self.bytes = rest;
        // Jitter and idle counters make the field sizes unpredictable, so a size of 0 has no branch.
        self.state.step = match control & 3 {
            3 => self.take(8),
            n => self.state.step.wrapping_add(self.take(usize::from(n))),
        };
        self.state.time = self.state.time.wrapping_add(self.state.step);
        if control & 4 != 0 {
            self.state.start = self.take(8);
        }
        let code = usize::from(control >> 3 & 15);
        if (1..=8).contains(&code) {
            self.state.value ^= self.take(code) as u64 & (u64::MAX >> (64 - 8 * code));
            self.integer = f64::from_bits(self.state.value) as i64;
        } else {
            self.integer = self.integer.wrapping_add(self.take(code & 7));
            let changed = (self.integer as f64).to_bits();
            self.state.value = select_unpredictable(code == 0, self.state.value, changed);
        }
        Some((self.state.time, f64::from_bits(self.state.value), self.state.start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn check(samples: &[(i64, f64, i64)]) -> FloatStream {
        let mut stream = FloatStream::default();
        for (time, value, start) in samples {
            stream.push(*time, *value, *start);
        }
        let bits = |(t, v, s): (i64, f64, i64)| (t, v.to_bits(), s);
        let back: Vec<_> = stream.iter().map(bits).collect();
        assert_eq!(back, samples.iter().copied().map(bits).collect::<Vec<_>>());
        let mut columns = FloatSamples::default();
        stream.decode_into(&mut columns);
        assert_eq!(FloatStream::from_columns(&columns).bytes, stream.bytes);
        for (time, value, _) in samples {
            assert_eq!(stream.get(*time).map(f64::to_bits), Some(value.to_bits()));
            assert_eq!(stream.get(*time + 1).is_some(), samples.iter().any(|s| s.0 == time + 1));
        }
        stream
    }

    #[test]
    fn all_value_and_timestamp_encodings_round_trip() {
        let values = [
            0.0,
            -0.0,
            1.0,
            -1.0,
            127.0,
            255.0,
            -32_768.0,
            1e15,
            4_503_599_627_370_497.0,
            9.1e18,
            -9.3e18,
            1e300,
            f64::NAN,
            varve_model::stale_nan(),
            f64::INFINITY,
            f64::MIN_POSITIVE,
            0.1,
            0.2,
            0.30000000000000004,
        ];
        let steps = [1, 15_000, 15_000, 15_127, 14_999, 60_000, 1 << 40, 3];
        let mut time = -5;
        let mut samples = Vec::new();
        for (i, a) in values.iter().enumerate() {
            for (j, b) in values.iter().enumerate() {
                for value in [a, b] {
                    time += steps[(i + j) % steps.len()] + 1;
                    samples.push((time, *value, if j % 3 == 0 { time - 9 } else { 0 }));
                }
            }
        }
        check(&samples);
    }

    #[test]
    fn typical_scrapes_encode_compactly() {
        let regular = |value: fn(i64) -> f64| -> usize {
            let samples: Vec<_> = (0..40)
                .map(|i| (1_700_000_000_000 + 15_000 * i + i * 7 % 10, value(i), 0))
                .collect();
            check(&samples).bytes.len()
        };
        assert!(regular(|_| 1.0) <= 2 * 40 + 10);
        assert!(regular(|i| (100 + 17 * i) as f64) <= 3 * 40 + 10);
        assert!(regular(|i| 0.1 + i as f64 / 7.0) <= 10 * 40);
    }

    proptest! {
        #[test]
        fn arbitrary_samples_round_trip(samples in proptest::collection::vec((1i64..1 << 45, any::<u64>(), 0i64..3), 0..40)) {
            let mut time = i64::MIN / 2;
            let samples: Vec<_> = samples
                .into_iter()
                .map(|(step, bits, start)| {
                    time += step;
                    (time, f64::from_bits(bits), start)
                })
                .collect();
            check(&samples);
        }
    }
}
