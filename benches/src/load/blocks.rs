//! Writes the synthetic cluster as Prometheus blocks.
//!
//! This generates months of samples in minutes, and gives every server the same data. Blocks are
//! generated in time order. The pods of each block are divided among all processors.

use std::io;
use std::ops::Range;
use std::path::Path;

use ulid::Ulid;
use varve_model::{FloatSamples, HistogramSamples, Labels};
use varve_tsdb::block::{BlockMeta, BlockWriter};
use varve_tsdb::{Chunk, StartTimestamps, chunks};

use super::cluster::STALE;
use super::kube::{ClusterSpec, POD_SERIES, Pod};

/// A series and its chunks in one block.
type Series = (Labels, Vec<Chunk>);

/// Writes `blocks` consecutive blocks of `block_ms` each into subdirectories of `dir`.
///
/// The first block contains the cluster's start time. The blocks contain only the metrics whose
/// names end with `suffix`.
///
/// # Errors
/// Fails if a file cannot be written.
pub fn write(
    spec: &ClusterSpec,
    suffix: &str,
    block_ms: i64,
    blocks: u64,
    dir: &Path,
) -> io::Result<()> {
    let mut targets: Vec<Target> =
        (0..spec.pods).map(|number| Target::new(spec, number, 0)).collect();
    let processors = std::thread::available_parallelism()?.get();
    let pods_per_thread = targets.len().div_ceil(processors).max(1);
    let scrapes = (block_ms / spec.interval_ms) as u64;
    let first = spec.start_ms.div_euclid(block_ms) * block_ms;
    for number in 0..blocks {
        let scrapes = number * scrapes..(number + 1) * scrapes;
        let parts = std::thread::scope(|scope| {
            let spawn_scraper = |targets| {
                let scrapes = scrapes.clone();
                scope.spawn(move || scrape(spec, suffix, targets, &scrapes))
            };
            let handles: Vec<_> = targets.chunks_mut(pods_per_thread).map(spawn_scraper).collect();
            let panicked = |_| Err(io::Error::other("block generator thread panicked"));
            let joined = handles.into_iter().map(|thread| thread.join().unwrap_or_else(panicked));
            joined.collect::<io::Result<Vec<_>>>()
        })?;
        let mut series: Vec<Series> = parts.into_iter().flatten().collect();
        series.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        write_block(&series, first + number as i64 * block_ms, block_ms, dir)?;
    }
    Ok(())
}

fn write_block(series: &[Series], min_time: i64, length: i64, dir: &Path) -> io::Result<()> {
    let ulid = Ulid::from_parts(min_time as u64, 1).to_string();
    let dir = dir.join(&ulid);
    std::fs::create_dir_all(&dir)?;
    let mut writer = BlockWriter::create(&dir).map_err(io::Error::other)?;
    for (labels, chunks) in series {
        writer.push(labels, chunks).map_err(io::Error::other)?;
    }
    let max_time = min_time + length;
    let meta = BlockMeta { ulid, min_time, max_time, ..BlockMeta::default() };
    writer.finish(meta).map(|_| ()).map_err(io::Error::other)
}

/// A pod and the label sets of its series.
struct Target {
    pod: Pod,
    labels: Vec<Labels>,
}

fn scrape(
    spec: &ClusterSpec,
    suffix: &str,
    targets: &mut [Target],
    scrapes: &Range<u64>,
) -> io::Result<Vec<Series>> {
    let mut all = Vec::with_capacity(targets.len() * POD_SERIES);
    for target in targets {
        target.scrape(spec, suffix, scrapes.clone(), &mut all)?;
    }
    Ok(all)
}

impl Target {
    fn new(spec: &ClusterSpec, number: u32, generation: u32) -> Self {
        let pod = Pod::new(spec, number, generation, |_| {});
        let labels = pod.label_sets(spec);
        Self { pod, labels }
    }

    /// Appends the series of this pod, and of the pods that replace it during `scrapes`, to `all`.
    fn scrape(
        &mut self,
        spec: &ClusterSpec,
        suffix: &str,
        scrapes: Range<u64>,
        all: &mut Vec<Series>,
    ) -> io::Result<()> {
        let mut buffer = SampleBuffer::new(&scrapes);
        for scrape in scrapes {
            let time = self.pod.time(spec, scrape);
            let generation = spec.generation(self.pod.number(), scrape);
            if generation != self.pod.generation() {
                buffer.push(time, std::iter::repeat(f64::from_bits(STALE)));
                buffer.finish(&self.labels, suffix, all)?;
                *self = Self::new(spec, self.pod.number(), generation);
            }
            buffer.push(time, self.pod.step());
        }
        buffer.finish(&self.labels, suffix, all)
    }
}

/// The buffered samples of one pod: a timestamp per scrape and a value column per series.
struct SampleBuffer {
    times: Vec<i64>,
    columns: Vec<Vec<f64>>,
}

impl SampleBuffer {
    fn new(scrapes: &Range<u64>) -> Self {
        let capacity = scrapes.end.saturating_sub(scrapes.start) as usize + 1;
        let columns = (0..POD_SERIES).map(|_| Vec::with_capacity(capacity)).collect();
        Self { times: Vec::with_capacity(capacity), columns }
    }

    fn push(&mut self, time: i64, values: impl Iterator<Item = f64>) {
        self.times.push(time);
        for (column, value) in self.columns.iter_mut().zip(values) {
            column.push(value);
        }
    }

    /// Appends the series whose metric names end with `suffix` to `all`, and clears the buffer.
    fn finish(&mut self, labels: &[Labels], suffix: &str, all: &mut Vec<Series>) -> io::Result<()> {
        let no_histograms = HistogramSamples::default();
        let mut floats =
            FloatSamples { times: std::mem::take(&mut self.times), ..Default::default() };
        for (labels, column) in labels.iter().zip(&mut self.columns) {
            floats.values = std::mem::take(column);
            if !labels.get("__name__").ends_with(suffix) {
                continue;
            }
            let encoded: Result<_, _> =
                chunks(&floats, &no_histograms, StartTimestamps::Dropped).collect();
            all.push((labels.clone(), encoded.map_err(io::Error::other)?));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use varve_model::TimeRange;
    use varve_tsdb::block::{BlockReader, LocalFiles};

    use super::*;

    const HOUR: i64 = 3_600_000;

    /// Writes two one-hour blocks of three pods, each of which is replaced once.
    #[test]
    fn series_span_blocks_until_pod_is_replaced() {
        let start = 500_000 * HOUR;
        let spec = ClusterSpec {
            pods: 3,
            seed: 1,
            start_ms: start + 6,
            interval_ms: 60_000,
            jitter_ms: 5,
            churn: 0.5,
            rollout: None,
            replica: None,
        };
        let dir = tempfile::tempdir().unwrap();
        write(&spec, "", HOUR, 2, dir.path()).unwrap();
        let mut all: BTreeMap<Labels, FloatSamples> = BTreeMap::new();
        for hour in [start, start + HOUR] {
            let id = Ulid::from_parts(hour as u64, 1).to_string();
            let files = LocalFiles::new(dir.path().join(id));
            for series in BlockReader::open(&files).unwrap().series().unwrap() {
                let series = series.unwrap();
                let (floats, _) = series.decode(TimeRange::ALL).unwrap();
                assert!(floats.times.iter().all(|t| (hour..hour + HOUR).contains(t)));
                let merged = all.entry(series.labels).or_default();
                merged.times.extend(floats.times);
                merged.values.extend(floats.values);
            }
        }
        let replaced: u32 = (0..3).map(|pod| spec.generation(pod, 119)).sum();
        let stale = |s: &&FloatSamples| s.values.last().is_some_and(|v| v.to_bits() == STALE);
        assert_eq!(all.len(), (3 + replaced as usize) * POD_SERIES);
        assert_eq!(all.values().filter(stale).count(), replaced as usize * POD_SERIES);
        let samples: usize = all.values().map(FloatSamples::len).sum();
        assert_eq!(samples, (3 * 120 + replaced as usize) * POD_SERIES);
    }
}
