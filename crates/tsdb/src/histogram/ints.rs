//! Histograms with integer counts.
//!
//! Each bucket is stored as the delta to the previous bucket. These deltas and the other counts are
//! then delta-of-delta encoded over time.

use varve_model::{Counts, Histogram, HistogramSamples};

use super::layout::{Layout, spans_match};
use super::{Decoder, Sample, Times, put_start};
use crate::ChunkError;
use crate::bits::{BitReader, BitWriter};
use crate::starts::Starts;
use crate::varbit;
use crate::xor::Xor;

/// The delta-of-delta state of one integer column.
#[derive(Clone, Copy, Default)]
struct Column {
    last: i64,
    step: i64,
}

impl Column {
    fn first(value: i64) -> Self {
        Self { last: value, step: 0 }
    }

    fn put(&mut self, out: &mut BitWriter, value: i64) {
        let step = value.wrapping_sub(self.last);
        varbit::put_int(out, step.wrapping_sub(self.step));
        *self = Self { last: value, step };
    }

    fn read(&mut self, bits: &mut BitReader<'_>) -> Result<(), ChunkError> {
        self.step = self.step.wrapping_add(varbit::int(bits)?);
        self.last = self.last.wrapping_add(self.step);
        Ok(())
    }
}

/// The counts of an integer histogram, with the positive and negative buckets as deltas.
struct Ints {
    count: u64,
    zero: u64,
    buckets: Vec<i64>,
}

impl Ints {
    fn of(time: i64, h: &Histogram) -> Result<Self, ChunkError> {
        let Counts::Int { count, zero, positive, negative } = &h.counts else {
            return Err(ChunkError::SpanMismatch(time));
        };
        if h.is_stale() {
            return Ok(Self { count: 0, zero: 0, buckets: Vec::new() });
        }
        if !spans_match(&h.positive_spans, positive.len())
            || !spans_match(&h.negative_spans, negative.len())
        {
            return Err(ChunkError::SpanMismatch(time));
        }
        let mut buckets = Vec::with_capacity(positive.len() + negative.len());
        for side in [positive, negative] {
            let previous = std::iter::once(&0).chain(side);
            buckets.extend(side.iter().zip(previous).map(|(c, b)| c.wrapping_sub(*b) as i64));
        }
        Ok(Self { count: *count, zero: *zero, buckets })
    }
}

pub(super) fn encode(
    run: &[Sample<'_>],
    out: &mut BitWriter,
    starts: &mut Option<Starts>,
) -> Result<(), ChunkError> {
    let mut samples = run.iter();
    let Some(&(time, start, h)) = samples.next() else { return Ok(()) };
    let first = Ints::of(time, h)?;
    let stale = super::stale(&h.counts);
    Layout::put(if h.is_stale() { &stale } else { h }, out);
    let mut times = Times::default();
    times.put_first(out, time);
    varbit::put_uint(out, first.count);
    varbit::put_uint(out, first.zero);
    out.bits(h.sum.to_bits(), 64);
    first.buckets.iter().for_each(|b| varbit::put_int(out, *b));
    put_start(starts, out, 0, time, start);
    let mut count = Column::first(first.count as i64);
    let mut zero = Column::first(first.zero as i64);
    let mut sum = Xor::first(h.sum);
    let mut buckets: Vec<Column> = first.buckets.into_iter().map(Column::first).collect();
    for &(time, start, h) in samples {
        let previous = times.last;
        times.put(out, time);
        if h.is_stale() {
            // Only staleness markers can follow in this chunk, so write zero deltas for the count
            // and the zero count.
            out.bits(0, 2);
            sum.put(out, h.sum);
        } else {
            let ints = Ints::of(time, h)?;
            count.put(out, ints.count as i64);
            zero.put(out, ints.zero as i64);
            sum.put(out, h.sum);
            buckets.iter_mut().zip(ints.buckets).for_each(|(column, b)| column.put(out, b));
        }
        put_start(starts, out, previous, time, start);
    }
    Ok(())
}

/// Decodes a chunk of histograms with integer counts.
pub(crate) fn decode(data: &[u8], with_starts: bool) -> Result<HistogramSamples, ChunkError> {
    let (mut decoder, samples, mut bits) = Decoder::open(data, with_starts)?;
    if samples == 0 {
        return Ok(decoder.samples);
    }
    let mut times = Times::default();
    let mut time = times.read_first(&mut bits)?;
    let mut count = Column::first(varbit::uint(&mut bits)? as i64);
    let mut zero = Column::first(varbit::uint(&mut bits)? as i64);
    let mut sum = Xor::first(f64::from_bits(bits.bits(64)?));
    let (positive, negative) = decoder.layout.buckets(&bits)?;
    let mut buckets = Vec::with_capacity(positive + negative);
    for _ in 0..positive + negative {
        buckets.push(Column::first(varbit::int(&mut bits)?));
    }
    for i in 0..samples {
        if i > 0 {
            time = times.read(&mut bits)?;
            count.read(&mut bits)?;
            zero.read(&mut bits)?;
            sum.read(&mut bits)?;
            if !varve_model::is_stale(sum.value()) {
                buckets.iter_mut().try_for_each(|b| b.read(&mut bits))?;
            }
        }
        let (p, n) = buckets.split_at(positive);
        let counts = Counts::Int {
            count: count.last as u64,
            zero: zero.last as u64,
            positive: absolute(p),
            negative: absolute(n),
        };
        decoder.push(&mut bits, time, sum.value(), counts)?;
    }
    Ok(decoder.samples)
}

/// Converts bucket deltas to absolute counts.
fn absolute(buckets: &[Column]) -> Vec<u64> {
    let mut count = 0_i64;
    let next = |b: &Column| {
        count = count.wrapping_add(b.last);
        count as u64
    };
    buckets.iter().map(next).collect()
}
