//! The chunk encodings for native histograms.
//!
//! ```text
//! sample count (u16) │ reset hint (u8) │ layout │ first sample │ later samples as deltas
//! ```
//!
//! [`layout`] encodes the bucket layout that all samples share. [`ints`] and [`floats`] encode the
//! two kinds of counts. A staleness marker has a sum but no buckets.

mod floats;
mod ints;
mod layout;

use std::sync::Arc;

use varve_model::{Counts, Histogram, HistogramSamples, ResetHint};

use crate::bits::{BitReader, BitWriter};
use crate::starts::Starts;
use crate::{ChunkError, Encoding, varbit};

pub(crate) use floats::decode as decode_float;
pub(crate) use ints::decode as decode_int;
use layout::Layout;

/// A sample's timestamp, start timestamp (0 if none) and value.
pub(crate) type Sample<'a> = (i64, i64, &'a Histogram);

/// Maximum memory for the decoded histograms of one chunk. The chunk stores spans and bounds once,
/// but each decoded histogram has its own copy.
const MAX_DECODED: usize = 64 << 20;

/// Mask of the sample count in the first two bytes of a chunk with start timestamps.
pub(crate) const COUNT_MASK_WITH_STARTS: u16 = 0x3fff;

/// Encodes the reset hint of a chunk's first sample in the upper two bits of a byte.
fn reset_byte(hint: ResetHint) -> u8 {
    match hint {
        ResetHint::Unknown => 0b0000_0000,
        ResetHint::NotCounterReset => 0b0100_0000,
        ResetHint::CounterReset => 0b1000_0000,
        ResetHint::Gauge => 0b1100_0000,
    }
}

/// Encodes histograms as one chunk, optionally with start timestamps. The histograms must have the
/// same bucket layout and meet the other conditions in [`crate::cut`].
pub(crate) fn encode(
    run: &[Sample<'_>],
    with_starts: bool,
) -> Result<(Encoding, Vec<u8>), ChunkError> {
    let mut out = BitWriter::after(&[0; 3]);
    let mut starts = with_starts.then(Starts::default);
    let float = run.first().is_some_and(|(_, _, h)| matches!(h.counts, Counts::Float { .. }));
    if float {
        floats::encode(run, &mut out, &mut starts)?;
    } else {
        ints::encode(run, &mut out, &mut starts)?;
    }
    let [high, low] = (run.len() as u16).to_be_bytes();
    let reset = reset_byte(run.first().map_or(ResetHint::Unknown, |(_, _, h)| h.reset_hint));
    let mut data = out.finish();
    let (encoding, header) = match (starts, float) {
        (None, false) => (Encoding::Histogram, [high, low, reset]),
        (None, true) => (Encoding::FloatHistogram, [high, low, reset]),
        // With start timestamps, the upper two bits of the sample count hold the reset hint, which
        // leaves 14 bits for the count.
        (Some(starts), false) => (Encoding::HistogramSt, [high | reset, low, starts.header()]),
        (Some(starts), true) => (Encoding::FloatHistogramSt, [high | reset, low, starts.header()]),
    };
    data[..3].copy_from_slice(&header);
    Ok((encoding, data))
}

/// Writes a sample's start timestamp, if the chunk has start timestamps.
fn put_start(
    starts: &mut Option<Starts>,
    out: &mut BitWriter,
    previous: i64,
    time: i64,
    start: i64,
) {
    if let Some(starts) = starts {
        starts.put(out, previous, time, start);
    }
}

/// The delta-of-delta state of the timestamps. The first timestamp is stored as an absolute value.
#[derive(Default)]
struct Times {
    last: i64,
    step: i64,
}

impl Times {
    fn put_first(&mut self, out: &mut BitWriter, time: i64) {
        varbit::put_int(out, time);
        self.last = time;
    }

    fn put(&mut self, out: &mut BitWriter, time: i64) {
        let step = time.wrapping_sub(self.last);
        varbit::put_int(out, step.wrapping_sub(self.step));
        (self.last, self.step) = (time, step);
    }

    fn read_first(&mut self, bits: &mut BitReader<'_>) -> Result<i64, ChunkError> {
        self.last = varbit::int(bits)?;
        Ok(self.last)
    }

    fn read(&mut self, bits: &mut BitReader<'_>) -> Result<i64, ChunkError> {
        self.step = self.step.wrapping_add(varbit::int(bits)?);
        let next = self.last.wrapping_add(self.step);
        if next <= self.last {
            return Err(ChunkError::Times);
        }
        self.last = next;
        Ok(next)
    }
}

/// Collects the decoded samples of one chunk.
struct Decoder {
    gauge: bool,
    layout: Layout,
    starts: Option<Starts>,
    samples: HistogramSamples,
    memory: usize,
}

impl Decoder {
    /// Reads the header and the layout. Also returns the sample count and a reader positioned at
    /// the first sample.
    fn open<'a>(
        data: &'a [u8],
        with_starts: bool,
    ) -> Result<(Self, u16, BitReader<'a>), ChunkError> {
        let (header, data) = data.split_first_chunk::<3>().ok_or(ChunkError::Truncated)?;
        let count = u16::from_be_bytes([header[0], header[1]]);
        let (count, reset, starts) = if with_starts {
            (count & COUNT_MASK_WITH_STARTS, header[0], Some(Starts::with_header(header[2])))
        } else {
            (count, header[2], None)
        };
        let gauge = reset & 0b1100_0000 == reset_byte(ResetHint::Gauge);
        let mut bits = BitReader::new(data);
        let layout = if count == 0 { Layout::default() } else { Layout::read(&mut bits)? };
        let samples = HistogramSamples::default();
        Ok((Self { gauge, layout, starts, samples, memory: 0 }, count, bits))
    }

    /// Reads the start timestamp of the sample just decoded, and appends the sample.
    fn push(
        &mut self,
        bits: &mut BitReader<'_>,
        time: i64,
        sum: f64,
        counts: Counts,
    ) -> Result<(), ChunkError> {
        let previous = self.samples.times.last().copied().unwrap_or(0);
        let start = match &mut self.starts {
            Some(starts) => starts.read(bits, previous, time)?,
            None => 0,
        };
        let reset_hint = match (self.gauge, self.samples.is_empty()) {
            (true, _) => ResetHint::Gauge,
            (false, true) => ResetHint::Unknown,
            (false, false) => ResetHint::NotCounterReset,
        };
        let h = if varve_model::is_stale(sum) {
            stale(&counts)
        } else {
            self.layout.histogram(sum, reset_hint, counts)
        };
        self.memory += h.memory();
        if self.memory > MAX_DECODED {
            return Err(ChunkError::TooLarge(MAX_DECODED));
        }
        self.samples.push(time, Arc::new(h), start);
        Ok(())
    }
}

/// Returns a staleness marker with the same count type as `kind`.
fn stale(kind: &Counts) -> Histogram {
    let counts = match kind {
        Counts::Int { .. } => {
            Counts::Int { count: 0, zero: 0, positive: Vec::new(), negative: Vec::new() }
        }
        Counts::Float { .. } => {
            Counts::Float { count: 0.0, zero: 0.0, positive: Vec::new(), negative: Vec::new() }
        }
    };
    Layout::default().histogram(varve_model::stale_nan(), ResetHint::Unknown, counts)
}
