//! Tracks the series with late samples. A late sample arrived after the rollup for its time range
//! was built. Until the rollup is rebuilt, these series are read from raw blocks in that range,
//! while all other series use the rollup. Series with dense tails are read in the same way.

use varve_block::ChunkBatch;
use varve_model::{Error, Labels, TimeRange, TimeRanges, WINDOW_MS};

use crate::resolution_plan::{ResolutionPlan, whole_rows};
use crate::series_index::SeriesIndex;

/// The series that are read from raw blocks at times for which the plan uses rollups.
#[derive(Debug, Default)]
pub(crate) struct LateSeries {
    /// The read for late samples, and the reads for [dense tails](crate::tails).
    pub(crate) reads: Vec<RawRead>,
}

impl LateSeries {
    /// Finds the series that have raw samples at times for which the plan uses rollups.
    pub(crate) fn find(
        batches: &[ChunkBatch],
        known: &SeriesIndex,
        plan: &ResolutionPlan,
    ) -> Result<Self, Error> {
        let replaced = &plan.replaced;
        let (mut hashes, mut times) = (Vec::new(), Vec::new());
        for (batch, series) in
            batches.iter().flat_map(|batch| (0..batch.len()).map(move |i| (batch, i)))
        {
            // A day row of a week block may reach into a period that uses rollups. Its samples are
            // never late, because a week block with late samples disables the rollups of its week.
            let chunks = batch.chunks(series).filter(|chunk| !chunk.spans_windows());
            let spans = chunks.map(|c| TimeRange::between(c.min_time, c.max_time));
            let before = times.len();
            times.extend(spans.filter(|span| replaced.overlaps(*span)).map(whole_rows));
            if times.len() > before {
                hashes.push(known.labels_of(batch, series)?.hash64());
                // Most series share the same few windows, so merge the duplicates.
                if times.len() > 1024 {
                    times = times.into_iter().collect::<TimeRanges>().as_slice().to_vec();
                }
            }
        }
        let times = times.into_iter().collect::<TimeRanges>().intersection(replaced);
        Ok(Self {
            reads: Vec::from_iter((!hashes.is_empty()).then(|| RawRead::new(hashes, times))),
        })
    }

    /// Returns the time ranges in which a series is read from raw blocks.
    pub(crate) fn times_of(&self, labels: &Labels) -> TimeRanges {
        if self.reads.is_empty() {
            return TimeRanges::EMPTY;
        }
        let hash = labels.hash64();
        let reads = self.reads.iter().filter(|read| read.hashes.binary_search(&hash).is_ok());
        reads.flat_map(|read| read.times.as_slice()).copied().collect()
    }
}

/// A request for the raw samples that replace the rollups of some series.
#[derive(Debug)]
pub(crate) struct RawRead {
    /// The series hashes, sorted.
    hashes: Vec<u64>,
    /// The two-hour periods in which any of the series needs raw samples.
    pub(crate) times: TimeRanges,
}

impl RawRead {
    pub(crate) fn new(mut hashes: Vec<u64>, times: TimeRanges) -> Self {
        // A stable sort merges the two sorted lists of a union in linear time.
        hashes.sort();
        hashes.dedup();
        hashes.shrink_to_fit();
        Self { hashes, times }
    }

    /// Returns a read for the series of both reads at the times of both reads.
    pub(crate) fn union(&self, other: &Self) -> Self {
        Self::new([&self.hashes[..], &other.hashes].concat(), self.times.union(&other.times))
    }

    /// Returns the number of series multiplied by the number of two-hour periods.
    pub(crate) fn rows(&self) -> u64 {
        let length: u64 = self.times.as_slice().iter().map(|t| t.end.abs_diff(t.start)).sum();
        self.hashes.len() as u64 * length.div_ceil(WINDOW_MS as u64)
    }

    /// Returns the sorted hashes of the series.
    pub(crate) fn hashes(&self) -> &[u64] {
        &self.hashes
    }
}
