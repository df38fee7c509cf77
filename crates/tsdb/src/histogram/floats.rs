//! Histograms with float counts. Each count is XOR-compressed like a float value.

use varve_model::{Counts, Histogram, HistogramSamples};

use super::layout::{Layout, spans_match};
use super::{Decoder, Sample, Times, put_start};
use crate::ChunkError;
use crate::bits::BitWriter;
use crate::starts::Starts;
use crate::xor::Xor;

/// Returns the numbers of a histogram in encoding order: count, zero count, sum, positive buckets,
/// negative buckets.
fn numbers(time: i64, h: &Histogram) -> Result<Vec<f64>, ChunkError> {
    let Counts::Float { count, zero, positive, negative } = &h.counts else {
        return Err(ChunkError::SpanMismatch(time));
    };
    if h.is_stale() {
        return Ok(vec![0.0, 0.0, h.sum]);
    }
    if !spans_match(&h.positive_spans, positive.len())
        || !spans_match(&h.negative_spans, negative.len())
    {
        return Err(ChunkError::SpanMismatch(time));
    }
    let mut all = vec![*count, *zero, h.sum];
    all.extend(positive);
    all.extend(negative);
    Ok(all)
}

pub(super) fn encode(
    run: &[Sample<'_>],
    out: &mut BitWriter,
    starts: &mut Option<Starts>,
) -> Result<(), ChunkError> {
    let mut samples = run.iter();
    let Some(&(time, start, h)) = samples.next() else { return Ok(()) };
    let first = numbers(time, h)?;
    let stale = super::stale(&h.counts);
    Layout::put(if h.is_stale() { &stale } else { h }, out);
    let mut times = Times::default();
    times.put_first(out, time);
    first.iter().for_each(|v| out.bits(v.to_bits(), 64));
    put_start(starts, out, 0, time, start);
    let mut columns: Vec<Xor> = first.into_iter().map(Xor::first).collect();
    for &(time, start, h) in samples {
        let previous = times.last;
        times.put(out, time);
        columns.iter_mut().zip(numbers(time, h)?).for_each(|(column, v)| column.put(out, v));
        put_start(starts, out, previous, time, start);
    }
    Ok(())
}

/// Decodes a chunk of histograms with float counts.
pub(crate) fn decode(data: &[u8], with_starts: bool) -> Result<HistogramSamples, ChunkError> {
    let (mut decoder, samples, mut bits) = Decoder::open(data, with_starts)?;
    if samples == 0 {
        return Ok(decoder.samples);
    }
    let mut times = Times::default();
    let mut time = times.read_first(&mut bits)?;
    let (positive, negative) = decoder.layout.buckets(&bits)?;
    let mut columns = Vec::new();
    for _ in 0..3 + positive + negative {
        columns.push(Xor::first(f64::from_bits(bits.bits(64)?)));
    }
    for i in 0..samples {
        if i > 0 {
            time = times.read(&mut bits)?;
            let (scalars, buckets) = columns.split_at_mut(3);
            scalars.iter_mut().try_for_each(|c| c.read(&mut bits))?;
            if !varve_model::is_stale(scalars[2].value()) {
                buckets.iter_mut().try_for_each(|c| c.read(&mut bits))?;
            }
        }
        let (scalars, buckets) = columns.split_at(3);
        let (p, n) = buckets.split_at(positive);
        let values = |columns: &[Xor]| columns.iter().map(Xor::value).collect();
        let counts = Counts::Float {
            count: scalars[0].value(),
            zero: scalars[1].value(),
            positive: values(p),
            negative: values(n),
        };
        decoder.push(&mut bits, time, scalars[2].value(), counts)?;
    }
    Ok(decoder.samples)
}
