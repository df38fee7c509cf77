//! Samples out of blocks that Thanos has downsampled, whose raw ones are gone.
//!
//! They are approximations, one a window: of a counter its last value, with
//! what was lost by resets added up; of any other float the average, as Thanos
//! answers; of a native histogram the last one. Which float is a counter is
//! told by its name, as PromQL's annotations tell it.

use varve_model::{FloatSamples, HistogramSamples, Labels};
use varve_tsdb::block::{BlockError, BlockSeries};
use varve_tsdb::{Aggregates, Chunk, ChunkError, Decoded};

/// What names of counters end in.
const COUNTERS: [&str; 4] = ["_total", "_sum", "_count", "_bucket"];

/// The value of the label that says how far samples are apart.
pub(super) fn resolution(ms: i64) -> String {
    match ms / 60_000 {
        minutes if minutes % 60 == 0 => format!("{}h", minutes / 60),
        minutes => format!("{minutes}m"),
    }
}

/// The samples that are left of a series.
pub(super) fn samples(
    series: &BlockSeries,
) -> Result<(FloatSamples, HistogramSamples), BlockError> {
    read(series).map_err(|source| BlockError::Chunk { labels: series.labels.clone(), source })
}

fn read(series: &BlockSeries) -> Result<(FloatSamples, HistogramSamples), ChunkError> {
    let (mut floats, mut histograms) = (FloatSamples::default(), HistogramSamples::default());
    let mut counter = Continued::default();
    for chunk in &series.chunks {
        let all = Aggregates::parse(chunk)?;
        match &all.counter {
            Some(last) if last.encoding.is_histogram() => {
                if let Decoded::Histograms(part) = last.decode()? {
                    (0..part.len())
                        .for_each(|i| histograms.push(part.times[i], part.values[i].clone(), 0));
                }
            }
            _ if is_counter(&series.labels) => counter.add(&all, &mut floats)?,
            _ => averages(&all, &mut floats)?,
        }
    }
    let increase = |times: &[i64]| times.is_sorted_by(|a, b| a < b);
    match increase(&floats.times) && increase(&histograms.times) {
        true => Ok((floats, histograms)),
        false => Err(ChunkError::Times),
    }
}

fn is_counter(labels: &Labels) -> bool {
    COUNTERS.iter().any(|end| labels.metric_name().ends_with(end))
}

fn column(chunk: &Option<Chunk>) -> Result<FloatSamples, ChunkError> {
    match chunk.as_ref().map(Chunk::decode).transpose()? {
        Some(Decoded::Floats(floats)) => Ok(floats),
        _ => Ok(FloatSamples::default()),
    }
}

fn averages(all: &Aggregates, out: &mut FloatSamples) -> Result<(), ChunkError> {
    let (count, sum) = (column(&all.count)?, column(&all.sum)?);
    for ((time, sum), count) in sum.times.iter().zip(&sum.values).zip(&count.values) {
        out.push(*time, sum / count, 0);
    }
    Ok(())
}

/// A counter over the chunks of a series, each of which begins anew.
#[derive(Default)]
struct Continued {
    /// What the chunks before have added up.
    added: f64,
    /// The last value as it was.
    last: Option<f64>,
}

impl Continued {
    fn add(&mut self, all: &Aggregates, out: &mut FloatSamples) -> Result<(), ChunkError> {
        let counter = all.counter()?;
        let (Some((_, first)), Some((_, end))) = (counter.samples.first(), counter.samples.last())
        else {
            return Ok(());
        };
        if let Some(last) = self.last.filter(|last| first < last) {
            // It was reset between the chunks.
            self.added += last;
        }
        for (time, value) in &counter.samples {
            out.push(*time, value + self.added, 0);
        }
        self.added += end - counter.last;
        self.last = Some(counter.last);
        Ok(())
    }
}
