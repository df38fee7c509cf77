//! Reconstructs samples from Thanos' downsampled blocks, for time ranges without raw samples.
//!
//! The result is an approximation with one sample per window:
//!
//! - Counter: the last value, adjusted for counter resets.
//! - Other float: the average, as Thanos returns it.
//! - Native histogram: the last value.
//!
//! Counters are recognized by their name, as in PromQL's annotations.

use varve_model::{FloatSamples, HistogramSamples, Labels};
use varve_tsdb::block::{BlockError, BlockSeries};
use varve_tsdb::{Aggregates, Chunk, ChunkError, DecodedChunk};

/// Name suffixes that identify a counter.
const COUNTER_SUFFIXES: [&str; 4] = ["_total", "_sum", "_count", "_bucket"];

/// Formats a resolution as the value of the downsampling label, such as `5m` or `1h`.
pub(super) fn resolution(ms: i64) -> String {
    match ms / 60_000 {
        minutes if minutes % 60 == 0 => format!("{}h", minutes / 60),
        minutes => format!("{minutes}m"),
    }
}

/// Returns the approximated samples of a downsampled series.
pub(super) fn samples(
    series: &BlockSeries,
) -> Result<(FloatSamples, HistogramSamples), BlockError> {
    read(series).map_err(|source| BlockError::Chunk { labels: series.labels.clone(), source })
}

fn read(series: &BlockSeries) -> Result<(FloatSamples, HistogramSamples), ChunkError> {
    let (mut floats, mut histograms) = (FloatSamples::default(), HistogramSamples::default());
    let mut counter = CounterJoiner::default();
    for chunk in &series.chunks {
        let aggregates = Aggregates::parse(chunk)?;
        match &aggregates.counter {
            Some(last) if last.encoding.is_histogram() => {
                if let DecodedChunk::Histograms(part) = last.decode()? {
                    (0..part.len())
                        .for_each(|i| histograms.push(part.times[i], part.values[i].clone(), 0));
                }
            }
            _ if is_counter(&series.labels) => counter.add(&aggregates, &mut floats)?,
            _ => averages(&aggregates, &mut floats)?,
        }
    }
    let increase = |times: &[i64]| times.is_sorted_by(|a, b| a < b);
    match increase(&floats.times) && increase(&histograms.times) {
        true => Ok((floats, histograms)),
        false => Err(ChunkError::Times),
    }
}

fn is_counter(labels: &Labels) -> bool {
    COUNTER_SUFFIXES.iter().any(|end| labels.metric_name().ends_with(end))
}

fn column(chunk: &Option<Chunk>) -> Result<FloatSamples, ChunkError> {
    match chunk.as_ref().map(Chunk::decode).transpose()? {
        Some(DecodedChunk::Floats(floats)) => Ok(floats),
        _ => Ok(FloatSamples::default()),
    }
}

fn averages(aggregates: &Aggregates, out: &mut FloatSamples) -> Result<(), ChunkError> {
    let (count, sum) = (column(&aggregates.count)?, column(&aggregates.sum)?);
    for ((time, sum), count) in sum.times.iter().zip(&sum.values).zip(&count.values) {
        out.push(*time, sum / count, 0);
    }
    Ok(())
}

/// Joins the counter aggregates of consecutive chunks into one counter. Each chunk is adjusted only
/// for the counter resets within it, so the adjustments must be carried over.
#[derive(Default)]
struct CounterJoiner {
    /// The total reset adjustment of the previous chunks.
    adjustment: f64,
    /// The last raw value of the previous chunk.
    last: Option<f64>,
}

impl CounterJoiner {
    fn add(&mut self, aggregates: &Aggregates, out: &mut FloatSamples) -> Result<(), ChunkError> {
        let counter = aggregates.counter()?;
        let (Some((_, first)), Some((_, end))) = (counter.samples.first(), counter.samples.last())
        else {
            return Ok(());
        };
        if let Some(last) = self.last.filter(|last| first < last) {
            // The counter was reset between the chunks.
            self.adjustment += last;
        }
        for (time, value) in &counter.samples {
            out.push(*time, value + self.adjustment, 0);
        }
        self.adjustment += end - counter.last;
        self.last = Some(counter.last);
        Ok(())
    }
}
