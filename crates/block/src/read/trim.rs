//! Shortens long rows of which a query needs only a small part.
//!
//! A query holds its chunks until it ends. Without trimming, a query for a few minutes would hold a
//! whole day of each series.

use varve_model::{DAY_MS, FloatSamples, TimeRange, TimeRanges, WINDOW_MS};

use crate::merge::Merger;
use crate::{ChunkKind, ChunkRef, Result, chunk};

/// A row is trimmed if its duration is at least this multiple of the needed duration. Encoding a
/// sample takes about as long as decoding this many.
const MIN_REDUCTION: i64 = 16;

/// The buffers for trimming the chunks of one read.
#[derive(Default)]
pub(super) struct Trimmer {
    merger: Merger,
    floats: FloatSamples,
    /// The timestamps of the last trimmed chunk, and their encoding.
    times: (Vec<i64>, Vec<u8>),
    values: Vec<u8>,
    starts: Vec<u8>,
}

impl Trimmer {
    /// Trims a float chunk that is much longer than its overlap with `times`. Returns other chunks unchanged.
    ///
    /// A trimmed chunk starts with the last sample before `times`, because the reset hint of a
    /// histogram depends on the previous sample of either kind.
    #[inline]
    pub(super) fn trim<'a>(
        &'a mut self,
        whole: ChunkRef<'a>,
        times: &TimeRanges,
    ) -> Result<ChunkRef<'a>> {
        let Some(needed) = small_part(&whole, times.as_slice()) else { return Ok(whole) };
        let Self { merger, floats, times: (last_times, times), values, starts } = self;
        merger.merge_into(&mut [whole], TimeRange::ALL, floats)?;
        let up_to = |time: i64| floats.times.partition_point(|t| *t <= time);
        let kept = up_to(needed.start).saturating_sub(1)..up_to(needed.end);
        if kept.is_empty() {
            return Ok(whole);
        }
        let kept_times = &floats.times[kept.clone()];
        if last_times != kept_times {
            kept_times.clone_into(last_times);
            times.clear();
            chunk::encode_times(kept_times, times);
        }
        starts.clear();
        chunk::encode_starts(
            floats.starts.get(kept.clone()).unwrap_or_default(),
            kept_times,
            starts,
        );
        values.clear();
        chunk::encode_floats(&floats.values[kept.clone()], values);
        let (min_time, max_time) = (floats.times[kept.start], floats.times[kept.end - 1]);
        Ok(ChunkRef {
            min_time,
            max_time,
            count: kept.len() as u32,
            times,
            values,
            starts,
            ..whole
        })
    }
}

/// Returns the time range of the samples that a select of `range` returns from day-long rows.
pub(super) fn returned_range(range: TimeRange) -> TimeRange {
    let days = range.whole(DAY_MS);
    let is_trimmed = |start: i64, end: i64| end.saturating_sub(start) <= DAY_MS / MIN_REDUCTION;
    let first_end = range.end.min(days.start.saturating_add(DAY_MS));
    let last_start = range.start.max(days.end.saturating_sub(DAY_MS));
    TimeRange::new(
        if is_trimmed(range.start, first_end) { range.start } else { days.start },
        if is_trimmed(last_start, range.end) { range.end } else { days.end },
    )
}

/// Returns the time range that covers the needed samples of a chunk, if the chunk should be trimmed.
fn small_part(chunk: &ChunkRef<'_>, times: &[TimeRange]) -> Option<TimeRange> {
    let duration = chunk.max_time.saturating_sub(chunk.min_time);
    if duration <= WINDOW_MS || chunk.kind != ChunkKind::Float || !chunk.time_mask.is_empty() {
        return None;
    }
    let first = times.get(times.partition_point(|range| range.end < chunk.min_time))?;
    let last = times[..times.partition_point(|range| range.start < chunk.max_time)].last()?;
    let needed = last.end.min(chunk.max_time).saturating_sub(first.start.max(chunk.min_time));
    (needed <= duration / MIN_REDUCTION).then(|| TimeRange::new(first.start, last.end))
}

#[cfg(test)]
mod tests {
    use varve_model::{Column, HistogramSamples, Labels};

    use super::*;
    use crate::EncodedSeries;

    fn trim(all: &mut [EncodedSeries], times: &TimeRanges) -> Result<()> {
        let mut trimmer = Trimmer::default();
        for chunk in all.iter_mut().flat_map(|series| &mut series.chunks) {
            *chunk = trimmer.trim(chunk.view(), times)?.to_chunk();
        }
        Ok(())
    }

    #[test]
    fn trimmed_row_has_the_requested_samples_and_few_others() {
        let mut floats = FloatSamples::default();
        (1..=1440).for_each(|n| floats.push(n * 60_000 - n % 7, (n * n % 1009) as f64 / 10.0, 0));
        let day = EncodedSeries::encode(Labels::empty(), &floats, &HistogramSamples::default());
        let minutes = |start: i64, end: i64| TimeRange::new(start * 60_000, end * 60_000);
        for (ranges, count) in [
            (vec![minutes(600, 605)], 6),
            (vec![minutes(-60, 10)], 10),
            (vec![minutes(1435, 3000)], 6),
            (
                vec![minutes(-90, -60), minutes(100, 110), minutes(120, 130), minutes(2000, 2001)],
                31,
            ),
            (vec![TimeRange::new(60_001, 60_002)], 1),
            (vec![minutes(100, 110), minutes(1000, 1010)], 1440),
            (vec![TimeRange::new(0, DAY_MS / 2)], 1440),
        ] {
            let times: TimeRanges = ranges.into_iter().collect();
            let mut all = [day.clone(), day.clone()];
            trim(&mut all, &times).expect("valid chunks");

            for one in &all {
                assert_eq!(one.chunks[0].count, count, "{times:?}");
                let (found, _) = one.decode(TimeRange::ALL).expect("valid chunks");
                assert_eq!(found.within(&times), floats.clone().within(&times), "{times:?}");
            }
        }
    }

    /// Returns a series with a sample and a start timestamp for each of `minutes`.
    fn with_starts(minutes: std::ops::Range<i64>) -> EncodedSeries {
        let mut floats = FloatSamples::default();
        minutes.for_each(|n| floats.push(n * 60_000, n as f64, n / 100 * 6_000_000));
        EncodedSeries::encode(Labels::empty(), &floats, &HistogramSamples::default())
    }

    #[test]
    fn trimmed_row_keeps_its_start_timestamps() {
        // The first 99 samples have no start timestamp.
        for minute in [10, 97, 597] {
            let range = TimeRange::new(minute * 60_000, (minute + 5) * 60_000);
            let mut all = [with_starts(1..1441)];
            let expected = all[0].decode(range).expect("valid chunks");
            trim(&mut all, &range.into()).expect("valid chunks");
            assert_eq!(all[0].chunks[0].count, 6);
            assert_eq!(all[0].decode(range).expect("valid chunks"), expected);
        }
    }
}
