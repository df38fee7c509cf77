//! Series whose samples are still encoded.
//!
//! Blocks and ingester heads return series in this form, locally or over the network, and the
//! caller decodes and merges them. A chunk holds either the float or the histogram samples of one
//! series in one two-hour window. Only the floats of a week block may cover a day.

use std::ops::Range;

use bytes::Bytes;
use varve_model::{FloatSamples, HistogramSamples, Labels, TimeRange};

use crate::{ChunkRef, Result, chunk};

/// The value encoding of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum ChunkKind {
    /// 64-bit floats, encoded by [`chunk::encode_floats`].
    Float = 0,
    /// Native histograms, encoded by [`chunk::encode_histograms`].
    Histogram = 1,
    /// Floats and their timestamps in the in-memory `FloatStream` encoding. The chunk's `times` and
    /// `starts` are empty.
    ///
    /// Convert such a chunk with `EncodedChunk::into_stored` before storing it. Only a
    /// [`ChunkBatch`](crate::ChunkBatch) carries the encoding to another process.
    Stream = 2,
}

/// Encoded samples of one series, with strictly increasing timestamps.
///
/// * `count` is between 1 and [`chunk::MAX_CHUNK_SAMPLES`].
/// * `values` has `count` entries, and so does `starts` unless it is empty.
/// * `times` may be a longer vector shared with other chunks. The chunk's timestamps are its
///   entries from `min_time` to `max_time`, filtered by `time_mask` if that is not empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedChunk {
    /// The encoding of `values`.
    pub kind: ChunkKind,
    /// The timestamp of the first sample, in milliseconds since the epoch.
    pub min_time: i64,
    /// The timestamp of the last sample, in milliseconds since the epoch.
    pub max_time: i64,
    /// The number of samples.
    pub count: u32,
    /// The timestamps, encoded by `chunk::encode_times`. Several chunks may share one encoded
    /// sequence, and each chunk may use a different part of it.
    pub times: Bytes,
    /// A bitmap that selects this chunk's timestamps from `times`, or empty if the chunk uses all
    /// timestamps from `min_time` to `max_time`.
    ///
    /// There is one bit per timestamp in that range, least significant bit first. Only rollups use
    /// a bitmap, because they keep only some of the raw samples.
    pub time_mask: Bytes,
    /// The encoded values.
    pub values: Bytes,
    /// Start timestamps encoded by [`chunk::encode_starts`], or empty if no sample has one.
    pub starts: Bytes,
}

/// A series with encoded chunks, which may be unordered and may overlap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedSeries {
    /// The label set of the series.
    pub labels: Labels,
    /// The chunks that hold the samples.
    pub chunks: Vec<EncodedChunk>,
}

impl EncodedChunk {
    /// Encodes a column of at most [`chunk::MAX_CHUNK_SAMPLES`] floats. Returns `None` if it is
    /// empty.
    pub fn from_floats(samples: &FloatSamples) -> Option<Self> {
        Self::from_float_range(samples, 0..samples.len())
    }

    /// Like [`Self::from_floats`], for histograms.
    pub fn from_histograms(samples: &HistogramSamples) -> Option<Self> {
        Self::from_histogram_range(samples, 0..samples.len())
    }

    fn from_float_range(samples: &FloatSamples, range: Range<usize>) -> Option<Self> {
        let mut values = Vec::new();
        chunk::encode_floats(&samples.values[range.clone()], &mut values);
        let starts = samples.starts.get(range.clone()).unwrap_or_default();
        Self::from_parts(ChunkKind::Float, &samples.times[range], values, starts)
    }

    fn from_histogram_range(samples: &HistogramSamples, range: Range<usize>) -> Option<Self> {
        let mut values = Vec::new();
        chunk::encode_histograms(&samples.values[range.clone()], &mut values);
        let starts = samples.starts.get(range.clone()).unwrap_or_default();
        Self::from_parts(ChunkKind::Histogram, &samples.times[range], values, starts)
    }

    fn from_parts(kind: ChunkKind, times: &[i64], values: Vec<u8>, starts: &[i64]) -> Option<Self> {
        let (&min_time, &max_time) = times.first().zip(times.last())?;
        let count = u32::try_from(times.len()).ok()?;
        let mut encoded_times = Vec::new();
        chunk::encode_times(times, &mut encoded_times);
        let mut encoded_starts = Vec::new();
        chunk::encode_starts(starts, times, &mut encoded_starts);
        let (times, starts) = (encoded_times.into(), encoded_starts.into());
        let (values, time_mask) = (values.into(), Bytes::new());
        Some(Self { kind, min_time, max_time, count, times, time_mask, values, starts })
    }

    /// Re-encodes a [`ChunkKind::Stream`] chunk in the format used by blocks.
    /// Other chunks are returned unchanged.
    #[must_use]
    pub fn into_stored(self) -> Self {
        if self.kind != ChunkKind::Stream {
            return self;
        }
        let mut floats = FloatSamples::default();
        self.view().decode_stream(&mut floats);
        Self::from_floats(&floats).unwrap_or(self)
    }

    /// Returns a borrowed view of the chunk.
    #[inline]
    pub fn view(&self) -> ChunkRef<'_> {
        let Self { kind, min_time, max_time, count, .. } = *self;
        let Self { times, time_mask, values, starts, .. } = self;
        ChunkRef { kind, min_time, max_time, count, times, time_mask, values, starts }
    }

    /// Returns the memory usage in bytes, counting shared timestamps in full.
    pub fn memory(&self) -> usize {
        let columns = [&self.times, &self.time_mask, &self.values, &self.starts];
        size_of::<Self>() + columns.iter().map(|column| column.len()).sum::<usize>()
    }
}

impl EncodedSeries {
    /// Encodes a float column and a histogram column as the fewest possible chunks.
    pub fn encode(labels: Labels, floats: &FloatSamples, histograms: &HistogramSamples) -> Self {
        let ranges = |len: usize| {
            let starts = (0..len).step_by(chunk::MAX_CHUNK_SAMPLES);
            starts.map(move |start| start..len.min(start + chunk::MAX_CHUNK_SAMPLES))
        };
        let floats = ranges(floats.len()).map(|at| EncodedChunk::from_float_range(floats, at));
        let histograms =
            ranges(histograms.len()).map(|at| EncodedChunk::from_histogram_range(histograms, at));
        Self { labels, chunks: floats.chain(histograms).flatten().collect() }
    }

    /// Decodes and merges the samples in `range`. See [`crate::merge::merge_chunks`].
    pub fn decode(&self, range: TimeRange) -> Result<(FloatSamples, HistogramSamples)> {
        crate::merge::merge_chunks(&self.chunks, range)
    }

    /// Returns the memory usage in bytes.
    pub fn memory(&self) -> usize {
        let chunks: usize = self.chunks.iter().map(EncodedChunk::memory).sum();
        size_of::<Self>() + self.labels.memory() + chunks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_longer_than_a_chunk_round_trips() {
        let mut floats = FloatSamples::default();
        (1..=chunk::MAX_CHUNK_SAMPLES as i64 + 1).for_each(|time| floats.push(time, 1.0, 0));
        let series = EncodedSeries::encode(Labels::empty(), &floats, &HistogramSamples::default());
        assert_eq!(series.chunks.len(), 2);
        assert!(series.decode(TimeRange::ALL).unwrap().0 == floats);
    }
}
