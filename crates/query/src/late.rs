//! Tracks the series with late samples. A late sample arrived after the rollup for its time range
//! was built. Until the rollup is rebuilt, these series are read from raw blocks in that range,
//! while all other series use the rollup.

use varve_block::EncodedSeries;
use varve_model::{TimeRange, TimeRanges};

use crate::resolution_plan::{ResolutionPlan, whole_rows};

/// Maximum number of series hashes in a request. With more late series, the raw samples of all
/// series are read instead.
const MAX_HASHES: usize = 1 << 14;

/// The series that have late samples.
#[derive(Debug, Default)]
pub(crate) struct LateSeries {
    /// The series hashes, sorted.
    hashes: Vec<u64>,
    /// The time ranges in which these series are read from raw blocks: every two-hour window in
    /// which any of them has a late sample.
    pub(crate) times: TimeRanges,
}

impl LateSeries {
    /// Finds the series that have raw samples at times for which the plan uses rollups.
    pub(crate) fn find<'a>(
        series: impl Iterator<Item = &'a EncodedSeries>,
        plan: &ResolutionPlan,
    ) -> Self {
        let replaced = &plan.replaced;
        let (mut hashes, mut times) = (Vec::new(), Vec::new());
        for one in series {
            // A day row of a week block may reach into a period that uses rollups. Its samples are
            // never late, because a week block with late samples disables the rollups of its week.
            let chunks = one.chunks.iter().filter(|chunk| !chunk.spans_windows());
            let spans = chunks.map(|c| TimeRange::between(c.min_time, c.max_time));
            let before = times.len();
            times.extend(spans.filter(|span| replaced.overlaps(*span)).map(whole_rows));
            if times.len() > before {
                hashes.push(one.labels.hash64());
                // Most series share the same few windows, so merge the duplicates.
                if times.len() > 1024 {
                    times = times.into_iter().collect::<TimeRanges>().as_slice().to_vec();
                }
            }
        }
        hashes.sort_unstable();
        hashes.dedup();
        Self { hashes, times: times.into_iter().collect::<TimeRanges>().intersection(replaced) }
    }

    /// Returns whether no series has late samples.
    pub(crate) fn is_empty(&self) -> bool {
        self.hashes.is_empty()
    }

    /// Returns whether the series with this hash has late samples.
    pub(crate) fn has(&self, hash: u64) -> bool {
        self.hashes.binary_search(&hash).is_ok()
    }

    /// Returns the hashes to send in the request for raw samples. An empty slice selects all
    /// series.
    pub(crate) fn hashes(&self) -> &[u64] {
        if self.hashes.len() > MAX_HASHES { &[] } else { &self.hashes }
    }
}
