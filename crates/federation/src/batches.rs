//! Splits a response's series into batches, each of which is decoded by the thread that consumes
//! it.

use std::sync::Arc;

use varve_model::rollup::{Rollup, Windows};
use varve_model::{Error, ErrorKind, FloatSamples, HistogramSamples, Labels, Series, TimeRange};
use varve_promql::source::{DecodedBatch, MemoryBudget, Reservation, SeriesBatch};
use varve_tsdb::Chunk;
use varve_tsdb::downsampled::{self, Density, DownsampledChunk};

use crate::copies::trim;
use crate::ha_dedup::{deduplicate, range_to_read};
use crate::merge::merge_parts;

/// Approximate number of samples per batch.
const BATCH_SAMPLES: usize = 1 << 14;

/// The encoded chunks of one series from one server. Chunks may overlap.
#[derive(Debug)]
pub(crate) struct EncodedSeries {
    pub(crate) labels: Labels,
    pub(crate) chunks: Vec<Chunk>,
    /// The chunks for periods that a Thanos source holds only downsampled.
    pub(crate) downsampled: Vec<DownsampledChunk>,
    /// The rollup windows of a Varve cluster. `chunks` has their kept samples.
    pub(crate) windows: Vec<Windows>,
}

impl EncodedSeries {
    /// Creates a series of raw samples.
    pub(crate) fn new(labels: Labels, chunks: Vec<Chunk>) -> Self {
        Self { labels, chunks, downsampled: Vec::new(), windows: Vec::new() }
    }

    fn samples(&self) -> usize {
        let raw = self.chunks.iter().map(|chunk| usize::from(chunk.samples()));
        raw.chain(self.downsampled.iter().map(DownsampledChunk::samples)).sum()
    }
}

/// Splits `series` into lazily decoded batches. `charge` is the memory reservation for `series`.
///
/// Consecutive series with the same labels come from the servers of an HA pair and are
/// deduplicated.
pub(crate) fn batches(
    series: Vec<EncodedSeries>,
    charge: Reservation,
    range: TimeRange,
    budget: Arc<dyn MemoryBudget>,
) -> impl Iterator<Item = SeriesBatch> + Send {
    let (charge, mut series) = (Arc::new(charge), series.into_iter().peekable());
    std::iter::from_fn(move || {
        let (mut batch, mut samples) = (Vec::new(), 0);
        let is_more = |batch: &[EncodedSeries], samples: usize, next: &EncodedSeries| {
            samples < BATCH_SAMPLES || batch.last().is_some_and(|last| last.labels == next.labels)
        };
        while let Some(next) = series.next_if(|next| is_more(&batch, samples, next)) {
            samples += next.samples();
            batch.push(next);
        }
        let (charge, budget) = (Arc::clone(&charge), Arc::clone(&budget));
        (!batch.is_empty()).then(|| {
            SeriesBatch::lazy(move || {
                let decoded = decode(&batch, samples, range, &budget);
                drop((batch, charge));
                decoded
            })
        })
    })
}

fn decode(
    batch: &[EncodedSeries],
    samples: usize,
    range: TimeRange,
    budget: &Arc<dyn MemoryBudget>,
) -> Result<DecodedBatch, Error> {
    // Reserve before allocating: 16 bytes per sample, or 24 with start timestamps.
    let mut reserved = Reservation::new(budget, 24 * samples)?;
    let (mut series, mut windows) = (Vec::with_capacity(batch.len()), Vec::new());
    for servers in batch.chunk_by(|a, b| a.labels == b.labels) {
        let (one, own) = match servers {
            [only] if !only.windows.is_empty() => with_windows(only, range)?,
            _ => of_servers(servers, range)?,
        };
        reserved.grow(one.histograms.memory() + own.as_ref().map_or(0, Windows::memory))?;
        if one.is_empty() {
            continue;
        }
        if own.is_some() || !windows.is_empty() {
            windows.resize_with(series.len(), Windows::default);
            windows.push(own.unwrap_or_default());
        }
        series.push(one);
    }
    Ok(DecodedBatch { series, windows, reserved })
}

/// Decodes and deduplicates the samples that the servers of an HA pair have for one series.
fn of_servers(
    servers: &[EncodedSeries],
    range: TimeRange,
) -> Result<(Series, Option<Windows>), Error> {
    let is_downsampled = servers.iter().any(|server| !server.downsampled.is_empty());
    let raw = if is_downsampled { downsampled::raw_range(range) } else { range };
    let read = if servers.len() > 1 { range_to_read(raw) } else { raw };
    let parts = servers.iter().map(|encoded| decoded(encoded, read));
    let parts = (1..).zip(parts).map(|(server, part)| Ok((server, part?)));
    let parts = parts.collect::<Result<_, Error>>()?;
    let mut series = deduplicate(servers[0].labels.clone(), parts, raw);
    let windows = is_downsampled.then(|| fill_gaps(&mut series, servers, range)).transpose()?;
    Ok((series, windows))
}

/// Decodes the raw samples and the rollup windows of a series from a Varve cluster.
fn with_windows(
    encoded: &EncodedSeries,
    range: TimeRange,
) -> Result<(Series, Option<Windows>), Error> {
    let Series { labels, floats, histograms } = decoded(encoded, TimeRange::ALL)?;
    let mut all = Rollup { floats, histograms, windows: Windows::join(encoded.windows.clone()) };
    trim(&mut all, range);
    Ok((Series { labels, floats: all.floats, histograms: all.histograms }, Some(all.windows)))
}

/// Adds the downsampled data of `servers` wherever `series` has no raw samples.
fn fill_gaps(
    series: &mut Series,
    servers: &[EncodedSeries],
    range: TimeRange,
) -> Result<Windows, Error> {
    let chunks = servers.iter().map(|server| server.downsampled.as_slice());
    downsampled::fill(series, chunks, range, Density::Dense).map_err(|e| {
        let text = format!("failed to decode downsampled series {}: {e}", series.labels);
        Error::new(ErrorKind::Corrupt, text)
    })
}

/// Decodes the samples of a series in `range`.
///
/// # Errors
/// Fails if a chunk is corrupt.
pub(crate) fn decoded(encoded: &EncodedSeries, range: TimeRange) -> Result<Series, Error> {
    let EncodedSeries { labels, chunks, .. } = encoded;
    let mut chunks: Vec<&Chunk> = chunks.iter().collect();
    chunks.sort_by_key(|chunk| chunk.min_time);
    // Group the chunks into parts that have no overlaps in time.
    let mut parts: Vec<(i64, Series)> = Vec::new();
    for chunk in chunks {
        let at = parts.iter().position(|(end, _)| *end < chunk.min_time).unwrap_or(parts.len());
        if at == parts.len() {
            parts.push((i64::MIN, Series { labels: labels.clone(), ..Series::default() }));
        }
        let (end, part) = &mut parts[at];
        *end = chunk.max_time;
        let corrupt =
            |e| Error::new(ErrorKind::Corrupt, format!("failed to decode series {labels}: {e}"));
        match chunk.decode().map_err(corrupt)? {
            varve_tsdb::DecodedChunk::Floats(floats) => {
                add_floats(&mut part.floats, &floats, range);
            }
            varve_tsdb::DecodedChunk::Histograms(histograms) => {
                add_histograms(&mut part.histograms, &histograms, range);
            }
        }
    }
    Ok(merge_parts(labels.clone(), parts.into_iter().map(|(_, part)| part).collect()))
}

fn add_floats(all: &mut FloatSamples, more: &FloatSamples, range: TimeRange) {
    for (at, time) in more.times.iter().enumerate() {
        if range.contains(*time) && all.times.last().is_none_or(|last| last < time) {
            all.push(*time, more.values[at], more.start(at));
        }
    }
}

fn add_histograms(all: &mut HistogramSamples, more: &HistogramSamples, range: TimeRange) {
    for (at, time) in more.times.iter().enumerate() {
        if range.contains(*time) && all.times.last().is_none_or(|last| last < time) {
            all.push(*time, Arc::clone(&more.values[at]), more.start(at));
        }
    }
}
