//! Converts Thanos' downsampled chunks to rollups, for federation and imports
//! (docs/design/federation.md).
//!
//! Thanos stores five aggregates per window, but none of the samples that a rollup keeps. These
//! samples are estimated from the aggregates, and the aggregates become the rollup's columns.

mod floats;
mod histograms;
mod rollup;
mod shape;
mod weighted_sum;
mod window;

use varve_model::rollup::{Resolution, Windows};
use varve_model::{FloatSamples, Series, TimeRange};

use self::window::Window;
use crate::{Aggregates, Chunk, ChunkError, DecodedChunk};

/// The number of float samples that are estimated for each window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Density {
    /// The samples that a rollup keeps, and the corners of the estimated course.
    Sparse,
    /// In addition, a sample every 150 seconds, so that a selector follows a rising series closely.
    Dense,
}

/// A downsampled chunk of Thanos.
#[derive(Debug)]
pub struct DownsampledChunk {
    /// The length of the windows.
    pub resolution: Resolution,
    /// The timestamp of each window: its last millisecond, or the time of the chunk's last sample.
    times: Vec<i64>,
    aggregates: Aggregates,
}

impl DownsampledChunk {
    /// Parses a chunk of a block that has the given resolution.
    ///
    /// # Errors
    /// Fails if the chunk has no valid aggregates.
    pub fn parse(chunk: &Chunk, resolution: Resolution) -> Result<Self, ChunkError> {
        Ok(Self { resolution, ..Self::new(Aggregates::parse(chunk)?, resolution)? })
    }

    /// Creates a chunk from the response to a request for at most the resolution `coarsest`.
    ///
    /// # Errors
    /// Fails if the count aggregate is corrupt.
    pub fn new(aggregates: Aggregates, coarsest: Resolution) -> Result<Self, ChunkError> {
        let times = float_column(aggregates.count.as_ref())?.times;
        // A response does not state the resolution, but all windows except the last are aligned.
        let ends_hour =
            |time: &i64| time.rem_euclid(Resolution::Hour.ms()) == Resolution::Hour.ms() - 1;
        let resolution = match times.iter().rev().skip(1).all(ends_hour) {
            true => coarsest,
            false => Resolution::FiveMinutes,
        };
        Ok(Self { resolution, times, aggregates })
    }

    /// Returns the time range of each window. The last range ends at the last sample.
    pub fn extents(&self) -> impl Iterator<Item = TimeRange> {
        let length = self.resolution.ms();
        self.times
            .iter()
            .map(move |end| TimeRange::between(end.saturating_sub(end.rem_euclid(length)), *end))
    }

    /// Returns the memory that the conversion needs at most, as a number of float samples.
    pub fn samples(&self) -> usize {
        self.times.len() * floats::max_samples(self.resolution)
    }

    /// Decodes the windows. `previous_end` is the last timestamp of the previous chunk.
    fn windows(&self, previous_end: i64, density: Density) -> Result<Vec<Window>, ChunkError> {
        match self.aggregates.sum.as_ref().is_some_and(|sum| sum.encoding.is_histogram()) {
            true => histograms::windows(self, previous_end),
            false => floats::windows(self, density),
        }
    }

    /// Decodes a float aggregate, which must have one value per window.
    fn values(&self, aggregate: Option<&Chunk>) -> Result<Vec<f64>, ChunkError> {
        let FloatSamples { times, values, .. } = float_column(aggregate)?;
        if times == self.times { Ok(values) } else { Err(ChunkError::Times) }
    }
}

fn float_column(aggregate: Option<&Chunk>) -> Result<FloatSamples, ChunkError> {
    match aggregate.map(Chunk::decode).transpose()? {
        Some(DecodedChunk::Floats(floats)) => Ok(floats),
        _ => Err(ChunkError::Truncated),
    }
}

/// Returns the range of the raw samples that can affect the downsampled windows of `range`.
pub fn raw_range(range: TimeRange) -> TimeRange {
    let hours = range.whole(Resolution::Hour.ms());
    // A window of Thanos includes its start.
    TimeRange { start: hours.start.saturating_sub(1), ..hours }
}

/// Adds the downsampled data of `servers` to `series` wherever it has no raw samples, and returns
/// the rollup windows. `series` must have its raw samples for [`raw_range`].
///
/// # Errors
/// Fails if a chunk is corrupt.
pub fn fill<'a>(
    series: &mut Series,
    servers: impl Iterator<Item = &'a [DownsampledChunk]>,
    range: TimeRange,
    density: Density,
) -> Result<Windows, ChunkError> {
    let of_server = |chunks: &[DownsampledChunk]| {
        let mut chunks: Vec<&DownsampledChunk> = chunks.iter().collect();
        chunks.sort_by_key(|chunk| (chunk.resolution, chunk.times.first()));
        let (mut windows, mut previous_end) = (Vec::new(), i64::MIN);
        for chunk in chunks {
            windows.extend(chunk.windows(previous_end, density)?);
            previous_end = chunk.times.last().copied().unwrap_or(previous_end);
        }
        Ok(windows)
    };
    let servers = servers.map(of_server).collect::<Result<_, ChunkError>>()?;
    let windows = window::select(servers, series);
    Ok(rollup::assemble(series, &windows, range))
}
