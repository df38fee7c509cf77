//! Reads the blocks of a job into a sorter. Most chunks pass through it without being decoded.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use varve_block::block_order;
use varve_model::rollup::Resolution;
use varve_model::{Column, DAY_MS, Labels, Series, TimeRange, TimeRanges};
use varve_tsdb::Chunk;
use varve_tsdb::block::BlockSeries;

use super::job::day_end;
use super::progress::JobProgress;
use super::server::encode;
use super::{Import, Job, SourceBlock};
use crate::MigrateError;
use crate::error::Result;
use crate::sorter::{Fragment, Sorter};

/// Maximum distance of a sample from the epoch, about 35 million years. Window arithmetic would
/// overflow near the limits of `i64`.
pub(super) const MAX_TIME: i64 = 1 << 60;

/// The chunks of a job, ready to be sorted. The part of a raw fragment is the end of its day. All
/// downsampled fragments have the part 0.
pub(super) struct JobData {
    pub(super) fragments: Sorter<Chunk>,
    /// The first and last raw sample time of each day, keyed by the end of the day.
    pub(super) days: BTreeMap<i64, (i64, i64)>,
    /// Number of raw samples.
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
    pub(super) fn read(
        &self,
        job: &Job,
        dir: &Path,
        progress: &mut JobProgress<'_>,
    ) -> Result<JobData> {
        let mut read = JobData {
            fragments: Sorter::new(dir, block_order),
            days: BTreeMap::new(),
            samples: 0,
            replicas: Vec::new(),
            hashes: BTreeSet::new(),
            names: BTreeSet::new(),
        };
        for block in &job.blocks {
            let mut add = |series: BlockSeries| {
                progress.add_chunks(series.chunks.len());
                let Some((labels, replica)) = self.imported_labels(job, block, &series.labels)
                else {
                    return Ok(());
                };
                let (replica, series) = (read.replica(replica), BlockSeries { labels, ..series });
                match job.resolution {
                    Resolution::Raw => read.add_raw(series, replica, self.options.range),
                    _ => read.add_downsampled(series, replica),
                }
            };
            self.source.read(block, job.range, &mut add).map_err(|error| {
                match job.blocks.len() {
                    1 => error,
                    _ => MigrateError::AtPath { path: block.path.clone(), source: Box::new(error) },
                }
            })?;
        }
        Ok(read)
    }

    /// Returns the final labels and the replica of a series of `block`, unless the import omits it.
    pub(super) fn imported_labels(
        &self,
        job: &Job,
        block: &SourceBlock,
        labels: &Labels,
    ) -> Option<(Labels, String)> {
        let (labels, replica) = job.relabeling.apply(labels, &block.meta);
        let labels = self.source.selects(&self.options.selectors, &labels).then_some(labels)?;
        Some((job.relabeling.apply_rules(labels)?, replica))
    }
}

impl SeriesSet {
    /// Returns a set for which the blocks of every source are read.
    pub(super) fn of<'a>(series: impl Iterator<Item = &'a Labels>) -> Self {
        let (hashes, names): (BTreeSet<u64>, BTreeSet<String>) =
            series.map(|labels| (labels.hash64(), labels.metric_name().to_owned())).unzip();
        Self {
            hashes: hashes.into_iter().collect(),
            names: Vec::from_iter(names),
            has_replicas: true,
        }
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

    fn add_downsampled(&mut self, series: BlockSeries, replica: u32) -> Result<()> {
        let BlockSeries { labels, chunks, .. } = series;
        check_times(&labels, chunks.iter().flat_map(|chunk| [chunk.min_time, chunk.max_time]))?;
        self.fragments.push(Fragment { part: 0, labels, replica, chunks })
    }

    /// Adds the undeleted samples of `series` in `range`.
    fn add_raw(&mut self, series: BlockSeries, replica: u32, range: TimeRange) -> Result<()> {
        let BlockSeries { labels, chunks, deleted } = series;
        let mut days: BTreeMap<i64, Vec<Chunk>> = BTreeMap::new();
        for chunk in chunks {
            let (first, last) = (chunk.min_time, chunk.max_time);
            if !range.overlaps(&TimeRange::between(first, last)) {
                continue;
            }
            let is_whole = deleted.is_empty()
                && [first, last].iter().all(|t| range.contains(*t) && is_supported(*t))
                && day_end(first) == day_end(last);
            let parts = match is_whole {
                true => vec![chunk],
                false => split_by_day(&labels, chunk, &deleted, range)?,
            };
            for chunk in parts {
                let (first, last, day) = (chunk.min_time, chunk.max_time, day_end(chunk.max_time));
                let bounds = self.days.entry(day).or_insert((first, last));
                *bounds = (bounds.0.min(first), bounds.1.max(last));
                self.samples += u64::from(chunk.samples());
                days.entry(day).or_default().push(chunk);
            }
        }
        self.hashes.insert(labels.hash64());
        if !self.names.contains(labels.metric_name()) {
            self.names.insert(labels.metric_name().to_owned());
        }
        days.into_iter().try_for_each(|(part, chunks)| {
            self.fragments.push(Fragment { part, labels: labels.clone(), replica, chunks })
        })
    }
}

/// Encodes the undeleted samples of `chunk` in `range` as chunks that each lie within one day.
fn split_by_day(
    labels: &Labels,
    chunk: Chunk,
    deleted: &[(i64, i64)],
    range: TimeRange,
) -> Result<Vec<Chunk>> {
    let series =
        BlockSeries { labels: labels.clone(), chunks: vec![chunk], deleted: deleted.into() };
    let (floats, histograms) = series.decode(range)?;
    let times = || floats.times.iter().chain(&histograms.times).copied();
    check_times(labels, times())?;
    let mut chunks = Vec::new();
    for end in times().map(day_end).collect::<BTreeSet<i64>>() {
        let day = TimeRanges::from(TimeRange::new(end - DAY_MS, end));
        let (floats, histograms) = (floats.clone().within(&day), histograms.clone().within(&day));
        chunks.extend(encode(Series { labels: labels.clone(), floats, histograms })?.chunks);
    }
    Ok(chunks)
}

fn is_supported(time: i64) -> bool {
    time.unsigned_abs() <= MAX_TIME as u64
}

fn check_times(labels: &Labels, mut times: impl Iterator<Item = i64>) -> Result<()> {
    match times.find(|time| !is_supported(*time)) {
        Some(time) => Err(MigrateError::Time { labels: labels.clone(), time, max: MAX_TIME }),
        None => Ok(()),
    }
}
