//! Converts Thanos' downsampled chunks to rollups, which the engine evaluates (decision 82).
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
use varve_model::{Error, ErrorKind, FloatSamples, Series, TimeRange};
use varve_tsdb::{Aggregates, Chunk, ChunkError, DecodedChunk};

use self::window::Window;
use crate::batches::EncodedSeries;

/// A downsampled chunk of Thanos.
#[derive(Debug)]
pub(crate) struct DownsampledChunk {
    pub(crate) resolution: Resolution,
    /// The timestamp of each window: its last millisecond, or the time of the chunk's last sample.
    times: Vec<i64>,
    aggregates: Aggregates,
}

impl DownsampledChunk {
    /// Creates a chunk from the response to a request for at most the resolution `coarsest`.
    ///
    /// # Errors
    /// Fails if the count aggregate is corrupt.
    pub(crate) fn new(aggregates: Aggregates, coarsest: Resolution) -> Result<Self, ChunkError> {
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
    pub(crate) fn extents(&self) -> impl Iterator<Item = TimeRange> {
        let length = self.resolution.ms();
        self.times
            .iter()
            .map(move |end| TimeRange::between(end.saturating_sub(end.rem_euclid(length)), *end))
    }

    /// Returns the memory that the conversion needs at most, as a number of float samples.
    pub(crate) fn samples(&self) -> usize {
        self.times.len() * floats::max_samples(self.resolution)
    }

    /// Decodes the windows. `previous_end` is the last timestamp of the previous chunk.
    fn windows(&self, previous_end: i64) -> Result<Vec<Window>, ChunkError> {
        match self.aggregates.sum.as_ref().is_some_and(|sum| sum.encoding.is_histogram()) {
            true => histograms::windows(self, previous_end),
            false => floats::windows(self),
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
pub(crate) fn raw_range(range: TimeRange) -> TimeRange {
    let hours = range.whole(Resolution::Hour.ms());
    // A window of Thanos includes its start.
    TimeRange { start: hours.start.saturating_sub(1), ..hours }
}

/// Adds the downsampled data of `servers` to `series` wherever it has no raw samples, and returns
/// the rollup windows. `series` must have its raw samples for [`raw_range`].
///
/// # Errors
/// Fails if a chunk is corrupt.
pub(crate) fn fill(
    series: &mut Series,
    servers: &[EncodedSeries],
    range: TimeRange,
) -> Result<Windows, Error> {
    let of_server = |server: &EncodedSeries| {
        let mut chunks: Vec<&DownsampledChunk> = server.downsampled.iter().collect();
        chunks.sort_by_key(|chunk| (chunk.resolution, chunk.times.first()));
        let (mut windows, mut previous_end) = (Vec::new(), i64::MIN);
        for chunk in chunks {
            windows.extend(chunk.windows(previous_end)?);
            previous_end = chunk.times.last().copied().unwrap_or(previous_end);
        }
        Ok(windows)
    };
    let servers =
        servers.iter().map(of_server).collect::<Result<_, ChunkError>>().map_err(|e| {
            let text = format!("failed to decode downsampled series {}: {e}", series.labels);
            Error::new(ErrorKind::Corrupt, text)
        })?;
    let windows = window::select(servers, series);
    Ok(rollup::assemble(series, &windows, range))
}
