//! Checks the window tails of encoded rollups. Only timestamps are decoded, and series with the
//! same kept timestamps share one result.

use std::collections::HashMap;

use foldhash::fast::RandomState;
use varve_block::EncodedChunk;
use varve_block::merge::Merger;
use varve_model::{DAY_MS, Error, TimeRange, TimeRanges, WINDOW_MS, window_end};
use varve_promql::source::dense_tails;

/// Maximum number of cached results. A full cache is cleared.
const MAX_CACHED_RESULTS: usize = 1 << 12;

/// A set of the two-hour periods of a day. Bit 0 is the first period.
pub(super) type Periods = u16;

/// The start of each day that has dense tails, with the periods that contain them.
type DenseDays = Vec<(i64, Periods)>;

/// The fields that determine the timestamps of a chunk.
#[derive(PartialEq, Eq, Hash)]
struct TimesKey<'a> {
    /// The address and length of the encoded timestamps, which outlive the key.
    vector: (usize, usize),
    bounds: (i64, i64),
    mask: &'a [u8],
}

/// A check of the same tails in many series.
pub(super) struct TailCheck<'a> {
    tails: &'a TimeRanges,
    results: HashMap<TimesKey<'a>, DenseDays, RandomState>,
    merger: Merger,
    times: Vec<i64>,
}

impl<'a> TailCheck<'a> {
    pub(super) fn new(tails: &'a TimeRanges) -> Self {
        Self { tails, results: HashMap::default(), merger: Merger::default(), times: Vec::new() }
    }

    /// Returns the number of days that the chunks of a series cover between the first and last tail.
    pub(super) fn day_count(&self, chunks: &[EncodedChunk]) -> u64 {
        let tails = self.tails.as_slice();
        let first = chunks.first().zip(tails.first()).map(|(c, tail)| c.min_time.max(tail.start));
        let last = chunks.last().zip(tails.last()).map(|(c, tail)| c.max_time.min(tail.end));
        let length = first.zip(last).map_or(0, |(first, last)| last.saturating_sub(first));
        (length.max(0) as u64).div_ceil(DAY_MS as u64)
    }

    /// Returns the days on which the kept samples of one series have dense tails.
    pub(super) fn dense_days(&mut self, chunks: &'a [EncodedChunk]) -> Result<DenseDays, Error> {
        // A tail can have a float in one chunk and a histogram in another.
        if chunks.windows(2).any(|pair| pair[1].min_time <= window_end(pair[0].max_time)) {
            return self.decode_and_check(chunks);
        }
        let mut all = Vec::new();
        for chunk in chunks {
            let key = TimesKey {
                vector: (chunk.times.as_ptr().addr(), chunk.times.len()),
                bounds: (chunk.min_time, chunk.max_time),
                mask: &chunk.time_mask,
            };
            if let Some(days) = self.results.get(&key) {
                all.extend_from_slice(days);
                continue;
            }
            let days = self.decode_and_check(std::slice::from_ref(chunk))?;
            all.extend_from_slice(&days);
            if self.results.len() >= MAX_CACHED_RESULTS {
                self.results.clear();
            }
            self.results.insert(key, days);
        }
        Ok(all)
    }

    fn decode_and_check(&mut self, chunks: &[EncodedChunk]) -> Result<DenseDays, Error> {
        self.times.clear();
        for chunk in chunks {
            self.merger.append_times(chunk, &mut self.times)?;
        }
        if chunks.len() > 1 {
            self.times.sort();
        }
        let mut days = DenseDays::new();
        for tail in dense_tails(self.tails, &self.times) {
            let day = TimeRange::aligned(tail.end, DAY_MS).start;
            let period = 1 << ((tail.start - day) / WINDOW_MS);
            match days.last_mut() {
                Some((last, periods)) if *last == day => *periods |= period,
                _ => days.push((day, period)),
            }
        }
        Ok(days)
    }
}
