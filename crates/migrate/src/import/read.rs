//! Reads the blocks of a job into a sorter, split by day.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use varve_block::{EncodedChunk, block_order};
use varve_model::{FloatSamples, HistogramSamples, Labels, TimeRange};
use varve_tsdb::block::BlockReader;

use super::plan::day_end;
use super::{Import, Job, SourceBlock, downsampled};
use crate::MigrateError;
use crate::error::Result;
use crate::sorter::{Fragment, Sorter};

/// Maximum distance of a sample from the epoch, about 35 million years. Window arithmetic would
/// overflow near the limits of `i64`.
const MAX_TIME: i64 = 1 << 60;
/// Maximum number of samples per chunk in the sorter.
const CHUNK_SAMPLES: usize = 1 << 16;

/// The samples of a job, ready to be sorted.
pub(super) struct JobData {
    pub(super) fragments: Sorter,
    /// The first and last sample time of each day, keyed by the end of the day.
    pub(super) days: BTreeMap<i64, (i64, i64)>,
    pub(super) samples: u64,
    /// Replica names, indexed by replica number.
    pub(super) replicas: Vec<String>,
    hashes: BTreeSet<u64>,
    names: BTreeSet<String>,
}

/// A summary of the series of a job.
pub(super) struct SeriesSet {
    /// The label hashes, sorted.
    pub(super) hashes: Arc<[u64]>,
    /// The metric names.
    pub(super) names: Vec<String>,
    /// Whether any series had a replica label.
    pub(super) has_replicas: bool,
}

impl Import {
    /// Reads all blocks of a job. Blocks the calling thread.
    pub(super) fn read(&self, job: &Job, dir: &Path) -> Result<JobData> {
        let mut read = JobData {
            fragments: Sorter::new(dir, block_order),
            days: BTreeMap::new(),
            samples: 0,
            replicas: Vec::new(),
            hashes: BTreeSet::new(),
            names: BTreeSet::new(),
        };
        for block in &job.blocks {
            self.read_block(job, block, &mut read).map_err(|error| match job.blocks.len() {
                1 => error,
                _ => MigrateError::AtPath { path: block.path.clone(), source: Box::new(error) },
            })?;
        }
        Ok(read)
    }

    fn read_block(&self, job: &Job, block: &SourceBlock, read: &mut JobData) -> Result<()> {
        let files = self.source.block(&block.path);
        let reader = BlockReader::open(&*files)?;
        for series in reader.series()? {
            let series = series?;
            let (floats, histograms) = match block.meta.resolution() {
                0 => series.decode(TimeRange::ALL)?,
                _ => downsampled::samples(&series)?,
            };
            let (labels, replica) = job.relabeling.apply(&series.labels, &block.meta);
            let replica = read.replica(replica);
            read.add(&labels, replica, &floats, &histograms)?;
            self.series.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }
}

impl JobData {
    pub(super) fn series_set(&self) -> SeriesSet {
        SeriesSet {
            hashes: self.hashes.iter().copied().collect(),
            names: self.names.iter().cloned().collect(),
            has_replicas: self.replicas.iter().any(|name| !name.is_empty()),
        }
    }

    /// Returns the number of a replica, assigning one if necessary.
    fn replica(&mut self, name: String) -> u32 {
        let position = self.replicas.iter().position(|replica| *replica == name);
        let number = position.unwrap_or_else(|| {
            self.replicas.push(name);
            self.replicas.len() - 1
        });
        number as u32
    }

    fn add(
        &mut self,
        labels: &Labels,
        replica: u32,
        floats: &FloatSamples,
        histograms: &HistogramSamples,
    ) -> Result<()> {
        for times in [&floats.times, &histograms.times] {
            let mut ends = times.first().into_iter().chain(times.last());
            if let Some(&time) = ends.find(|time| time.unsigned_abs() > MAX_TIME as u64) {
                let (labels, max) = (labels.clone(), MAX_TIME);
                return Err(MigrateError::Time { labels, time, max });
            }
        }
        self.hashes.insert(labels.hash64());
        if !self.names.contains(labels.metric_name()) {
            self.names.insert(labels.metric_name().to_owned());
        }
        let mut days: BTreeMap<i64, Vec<EncodedChunk>> = BTreeMap::new();
        let mut add = |times: &[i64], chunk: Option<EncodedChunk>| {
            let (Some(first), Some(last)) = (times.first(), times.last()) else { return };
            let day = day_end(*first);
            let bounds = self.days.entry(day).or_insert((*first, *last));
            *bounds = (bounds.0.min(*first), bounds.1.max(*last));
            days.entry(day).or_default().extend(chunk);
            self.samples += times.len() as u64;
        };
        for at in split_by_day(&floats.times) {
            let part = FloatSamples {
                times: floats.times[at.clone()].to_vec(),
                values: floats.values[at.clone()].to_vec(),
                starts: floats.starts.get(at).unwrap_or(&[]).to_vec(),
            };
            add(&part.times, EncodedChunk::from_floats(&part));
        }
        for at in split_by_day(&histograms.times) {
            let part = HistogramSamples {
                times: histograms.times[at.clone()].to_vec(),
                values: histograms.values[at.clone()].to_vec(),
                starts: histograms.starts.get(at).unwrap_or(&[]).to_vec(),
            };
            add(&part.times, EncodedChunk::from_histograms(&part));
        }
        for (part, chunks) in days {
            self.fragments.push(Fragment { part, labels: labels.clone(), replica, chunks })?;
        }
        Ok(())
    }
}

/// Splits `times` into index ranges that each lie within one day and fit into a chunk.
fn split_by_day(times: &[i64]) -> impl Iterator<Item = std::ops::Range<usize>> {
    let mut from = 0;
    std::iter::from_fn(move || {
        let rest = times.get(from..).filter(|rest| !rest.is_empty())?;
        let day = day_end(rest[0]);
        let len = rest.partition_point(|t| *t <= day).min(CHUNK_SAMPLES);
        let part = from..from + len;
        from = part.end;
        Some(part)
    })
}
