//! Shortens long rows of which a query needs only a small part.
//!
//! A query holds its chunks until it ends. Without trimming, a query for a few minutes would hold a
//! whole day of each series.

use std::collections::HashMap;

use bytes::Bytes;
use foldhash::fast::RandomState;
use varve_model::{DAY_MS, TimeRange, TimeRanges, WINDOW_MS};

use crate::merge::Merger;
use crate::{ChunkKind, EncodedChunk, EncodedSeries, Result, chunk};

/// A row is trimmed if its duration is at least this multiple of the needed duration. Encoding a
/// sample takes about as long as decoding this many.
const MIN_REDUCTION: i64 = 16;

/// Trims the float chunks that are much longer than their overlap with `times`.
///
/// A trimmed chunk starts with the last sample before `times`, because the reset hint of a
/// histogram depends on the previous sample of either kind.
///
/// If any chunk is trimmed, the other chunks are copied. They share their buffers with the long
/// rows, and would keep these in memory although no query has reserved them.
pub(super) fn trim(series: &mut [EncodedSeries], times: &TimeRanges) -> Result<()> {
    let mut chunks = series.iter().flat_map(|series| &series.chunks);
    if chunks.all(|one| small_part(one, times.as_slice()).is_none()) {
        return Ok(());
    }
    let (mut merger, mut encoded) = (Merger::default(), Vec::new());
    // The trimmed timestamps, by their original encoding and the first and last of them.
    let mut trimmed_times: HashMap<(Bytes, i64, i64), Bytes, RandomState> = HashMap::default();
    for one in series.iter_mut().flat_map(|series| &mut series.chunks) {
        let Some(needed) = small_part(one, times.as_slice()) else {
            let key = (std::mem::take(&mut one.times), i64::MIN, i64::MAX);
            let copy = trimmed_times.entry(key).or_insert_with_key(|key| key.0.to_vec().into());
            one.times = copy.clone();
            (one.values, one.starts) = (one.values.to_vec().into(), one.starts.to_vec().into());
            continue;
        };
        let (floats, _) = merger.merge([&*one], TimeRange::ALL)?;
        let up_to = |time: i64| floats.times.partition_point(|t| *t <= time);
        let kept = up_to(needed.start).saturating_sub(1)..up_to(needed.end);
        if kept.is_empty() {
            continue;
        }
        (one.min_time, one.max_time) = (floats.times[kept.start], floats.times[kept.end - 1]);
        one.count = kept.len() as u32;
        let key = (std::mem::take(&mut one.times), one.min_time, one.max_time);
        let encode_times = || {
            encoded.clear();
            chunk::encode_times(&floats.times[kept.clone()], &mut encoded);
            Bytes::copy_from_slice(&encoded)
        };
        one.times = trimmed_times.entry(key).or_insert_with(encode_times).clone();
        encoded.clear();
        let starts = floats.starts.get(kept.clone()).unwrap_or_default();
        chunk::encode_starts(starts, &floats.times[kept.clone()], &mut encoded);
        one.starts = Bytes::copy_from_slice(&encoded);
        encoded.clear();
        chunk::encode_floats(&floats.values[kept], &mut encoded);
        one.values = Bytes::copy_from_slice(&encoded);
    }
    Ok(())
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
fn small_part(chunk: &EncodedChunk, times: &[TimeRange]) -> Option<TimeRange> {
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
    use varve_model::{Column, FloatSamples, HistogramSamples, Labels};

    use super::*;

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
            assert_eq!(all[0].chunks[0].times.as_ptr(), all[1].chunks[0].times.as_ptr());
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

    #[test]
    fn short_row_does_not_keep_the_pages_of_trimmed_rows() {
        let mut all = [with_starts(1..1441), with_starts(590..610)];
        let expected = all[1].clone();
        let short = &mut all[1].chunks[0];
        let pages = [&mut short.times, &mut short.values, &mut short.starts].map(|column| {
            let page = Bytes::from([&column[..], &[0; 1000]].concat());
            *column = page.slice(..column.len());
            page
        });
        trim(&mut all, &TimeRange::new(600 * 60_000, 605 * 60_000).into()).expect("valid chunks");
        assert_eq!(all[1], expected);
        assert!(pages.iter().all(Bytes::is_unique));
    }
}
