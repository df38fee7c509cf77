//! Thanos' aggregate chunks, which pack five chunks of downsampled data into one.

use varve_model::varint::take_varint;

use crate::{Chunk, ChunkError, Encoding, float};

/// The aggregates in a downsampled Thanos chunk. Each aggregate is itself a chunk with one sample
/// per downsampling window, at the end of the window. Histograms have no minimum or maximum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Aggregates {
    /// The number of raw samples in each window.
    pub count: Option<Chunk>,
    /// The sum of the raw samples in each window.
    pub sum: Option<Chunk>,
    /// The minimum in each window.
    pub min: Option<Chunk>,
    /// The maximum in each window.
    pub max: Option<Chunk>,
    /// The last value in each window, adjusted for counter resets since the start of the chunk. For
    /// floats, use [`Aggregates::counter()`].
    pub counter: Option<Chunk>,
}

/// The decoded counter aggregate of a float chunk.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Counter {
    /// The first raw sample, followed by the last sample of each window adjusted for counter
    /// resets. Times are in milliseconds.
    pub samples: Vec<(i64, f64)>,
    /// The value of the last raw sample, without adjustment.
    pub last: f64,
}

impl Aggregates {
    /// Splits a chunk with [`Encoding::Aggregates`] into its aggregates.
    ///
    /// # Errors
    /// Fails if the chunk is truncated or contains an unknown encoding.
    pub fn parse(chunk: &Chunk) -> Result<Self, ChunkError> {
        let mut rest = &chunk.data[..];
        let mut next = || -> Result<Option<Chunk>, ChunkError> {
            let len = take_varint(&mut rest).map_err(|_| ChunkError::Truncated)?;
            if len == 0 {
                return Ok(None);
            }
            // The length excludes the encoding byte.
            let (&encoding, after) = rest.split_first().ok_or(ChunkError::Truncated)?;
            let len = usize::try_from(len).map_err(|_| ChunkError::Truncated)?;
            let (data, after) = after.split_at_checked(len).ok_or(ChunkError::Truncated)?;
            rest = after;
            let encoding = Encoding::from_number(encoding.into());
            let encoding = encoding.ok_or(ChunkError::Aggregated)?;
            Ok(Some(Chunk { encoding, data: data.to_vec(), ..*chunk }))
        };
        Ok(Self { count: next()?, sum: next()?, min: next()?, max: next()?, counter: next()? })
    }

    /// Decodes the counter aggregate of a float chunk.
    ///
    /// The aggregate has one sample per window, plus the first and last raw samples. The last raw
    /// sample repeats the timestamp of the sample before it.
    ///
    /// # Errors
    /// Fails if the chunk cannot be decoded.
    pub fn counter(&self) -> Result<Counter, ChunkError> {
        let Some(chunk) = &self.counter else { return Ok(Counter::default()) };
        let decoded = float::decode_unordered(&chunk.data)?;
        let mut samples: Vec<_> = decoded.times.into_iter().zip(decoded.values).collect();
        let last = samples.pop().map_or(0.0, |(_, value)| value);
        Ok(Counter { samples, last })
    }
}
