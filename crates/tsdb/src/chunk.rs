//! A single chunk and its encodings.

use varve_model::{FloatSamples, HistogramSamples};

use crate::{ChunkError, float, histogram, xor2};

/// The encoding of a chunk. The numbers are those that Prometheus uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Encoding {
    /// Float samples.
    Xor = 1,
    /// Native histograms with integer counts.
    Histogram = 2,
    /// Native histograms with float counts.
    FloatHistogram = 3,
    /// Float samples with start timestamps.
    Xor2 = 4,
    /// Native histograms with integer counts and start timestamps.
    HistogramSt = 5,
    /// Native histograms with float counts and start timestamps.
    FloatHistogramSt = 6,
    /// Thanos' downsampled aggregates; see [`crate::Aggregates`].
    Aggregates = 255,
}

impl Encoding {
    /// All encodings of raw samples, in numeric order.
    pub const ALL: [Self; 6] = [
        Self::Xor,
        Self::Histogram,
        Self::FloatHistogram,
        Self::Xor2,
        Self::HistogramSt,
        Self::FloatHistogramSt,
    ];

    /// Returns whether the encoding stores native histograms.
    pub fn is_histogram(self) -> bool {
        !matches!(self, Self::Xor | Self::Xor2 | Self::Aggregates)
    }

    /// Returns the encoding with this number, or `None` if it is unknown.
    pub fn from_number(number: i32) -> Option<Self> {
        Self::ALL.into_iter().chain([Self::Aggregates]).find(|e| *e as i32 == number)
    }
}

/// Encoded samples of one series.
///
/// A chunk has at least one sample, and its timestamps are strictly increasing. Times are in
/// milliseconds since the epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The encoding of `data`.
    pub encoding: Encoding,
    /// Time of the first sample.
    pub min_time: i64,
    /// Time of the last sample.
    pub max_time: i64,
    /// The encoded samples.
    pub data: Vec<u8>,
}

/// The decoded samples of a chunk.
#[derive(Clone, Debug, PartialEq)]
pub enum DecodedChunk {
    /// The samples of an XOR or XOR2 chunk.
    Floats(FloatSamples),
    /// The samples of a histogram chunk.
    ///
    /// In a counter chunk, the first sample has the reset hint `Unknown` and all others have
    /// `NotCounterReset`. In a gauge chunk, all have `Gauge`. A staleness marker is a histogram
    /// without buckets.
    Histograms(HistogramSamples),
}

impl Chunk {
    /// Returns the sample count from the chunk's header.
    pub fn samples(&self) -> u16 {
        let count = self.data.first_chunk().map_or(0, |count| u16::from_be_bytes(*count));
        match self.encoding {
            Encoding::HistogramSt | Encoding::FloatHistogramSt => {
                count & histogram::COUNT_MASK_WITH_STARTS
            }
            _ => count,
        }
    }

    /// Decodes the samples.
    ///
    /// # Errors
    /// Fails if the data is invalid for the encoding, or if the chunk contains aggregates.
    pub fn decode(&self) -> Result<DecodedChunk, ChunkError> {
        match self.encoding {
            Encoding::Aggregates => Err(ChunkError::Aggregated),
            Encoding::Xor => float::decode(&self.data).map(DecodedChunk::Floats),
            Encoding::Xor2 => xor2::decode(&self.data).map(DecodedChunk::Floats),
            Encoding::Histogram | Encoding::HistogramSt => {
                let with_starts = self.encoding == Encoding::HistogramSt;
                histogram::decode_int(&self.data, with_starts).map(DecodedChunk::Histograms)
            }
            Encoding::FloatHistogram | Encoding::FloatHistogramSt => {
                let with_starts = self.encoding == Encoding::FloatHistogramSt;
                histogram::decode_float(&self.data, with_starts).map(DecodedChunk::Histograms)
            }
        }
    }
}
