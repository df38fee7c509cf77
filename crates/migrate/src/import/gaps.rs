//! Selects the imported samples that fill gaps in a series, by the rule that also deduplicates live
//! writes ([`varve_block::ha`]).
//!
//! The stored samples come first, followed by each replica of the source in turn. Stale markers come
//! last, so that one replica's failed scrape does not interrupt a series that another replica has.

use std::cmp::{Ordering, min_by};
use std::sync::Arc;

use varve_block::ha::{Point, fill_gaps, fill_gaps_with_scrapes};
use varve_block::merge::merge_chunks;
use varve_model::{
    Column, FloatSamples, Histogram, HistogramSamples, ResetHint, TimeRange, WINDOW_MS, is_stale,
};
use varve_tsdb::Chunk;
use varve_tsdb::block::BlockSeries;

use crate::error::Result;
use crate::sorter::Fragment;

/// Prometheus' default lookback in milliseconds. A sample cannot replace a more distant one.
const LOOKBACK_MS: i64 = 300_000;

/// How far the stored samples are read beyond the imported ones. It is twice the longest scrape
/// interval that deduplication supports.
pub(super) const CONTEXT_MS: i64 = WINDOW_MS;

pub(crate) type Columns = (FloatSamples, HistogramSamples);

/// The column and index of a sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    Float(usize),
    Histogram(usize),
}

/// Returns the samples of `imported` that fill gaps in `stored`. All fragments belong to one series.
/// `imported` is sorted by replica, and earlier replicas are preferred. Stored samples outside
/// `context` are ignored.
pub(super) fn new_samples(
    stored: &[Fragment],
    imported: Vec<Fragment<Chunk>>,
    context: TimeRange,
) -> Result<Columns> {
    let mut replicas = decode_replicas(imported)?;
    let stored = points(&merge_chunks(stored.iter().flat_map(|one| &one.chunks), context)?);
    if stored.is_empty() && replicas.len() == 1 {
        return Ok(replicas.swap_remove(0));
    }
    let mut known: Vec<Point> = stored.into_iter().map(|(point, _)| point).collect();
    let samples: Vec<_> = replicas.iter().map(points).collect();
    let mut selected = Vec::with_capacity(samples.first().map_or(0, Vec::len));
    let mut candidates = Vec::with_capacity(selected.capacity());
    known.reserve(selected.capacity());
    for markers in [false, true] {
        for (replica, samples) in samples.iter().enumerate() {
            let offered = || samples.iter().filter(|(point, _)| is_stale(point.value) == markers);
            candidates.clear();
            candidates.extend(offered().map(|(point, _)| *point));
            if candidates.is_empty() {
                continue;
            }
            known.sort_by_key(|point| point.time);
            let rule = if markers { fill_gaps } else { fill_gaps_with_scrapes };
            let fills = rule(&known, &candidates);
            for ((point, position), _) in offered().zip(fills).filter(|(_, fills)| *fills) {
                known.push(*point);
                selected.push((point.time, replica, *position));
            }
        }
    }
    selected.sort_by_key(|(time, ..)| *time);
    Ok(gather(&replicas, &selected))
}

/// Returns the samples of `earlier`, an earlier state of one series, that `stored` lacks. Omits the
/// samples of the periods that other samples have filled since.
pub(crate) fn lost_samples(earlier: Columns, stored: &Columns) -> Columns {
    let has = |all: &[(Point, Position)], time: i64| {
        all.binary_search_by_key(&time, |(point, _)| point.time).is_ok()
    };
    let (all, stored) = (points(&earlier), points(stored));
    let mut lost: Vec<_> = all.iter().filter(|(point, _)| !has(&stored, point.time)).collect();
    let span = lost.first().zip(lost.last()).map(|(first, last)| first.0.time..=last.0.time);
    let is_new = |point: &Point| {
        span.as_ref().is_some_and(|span| span.contains(&point.time)) && !has(&all, point.time)
    };
    let new: Vec<Point> = stored.iter().map(|(point, _)| *point).filter(is_new).collect();
    let mut fills =
        fill_gaps(&new, &Vec::from_iter(lost.iter().map(|(point, _)| *point))).into_iter();
    let is_isolated = |time: i64| {
        let next = new.partition_point(|point| point.time < time - LOOKBACK_MS);
        new.get(next).is_none_or(|point| point.time > time + LOOKBACK_MS)
    };
    lost.retain(|(point, _)| fills.next() == Some(true) || is_isolated(point.time));
    gather(
        &[earlier],
        &Vec::from_iter(lost.iter().map(|(point, position)| (point.time, 0, *position))),
    )
}

/// Returns the samples of each replica. The fragments of one replica may overlap.
fn decode_replicas(fragments: Vec<Fragment<Chunk>>) -> Result<Vec<Columns>> {
    let (mut replicas, mut previous) = (Vec::<Columns>::new(), None);
    for Fragment { labels, replica, chunks, .. } in fragments {
        let series = BlockSeries { labels, chunks, deleted: Vec::new() };
        let mut samples = series.decode(TimeRange::ALL)?;
        if previous.replace(replica) == Some(replica)
            && let Some((floats, histograms)) = replicas.pop()
        {
            samples = (merge_floats(floats, samples.0), histograms.merge(samples.1));
        }
        replicas.push(samples);
    }
    Ok(replicas)
}

/// Merges two fragments. The value of a repeated timestamp does not depend on their order.
fn merge_floats(mut first: FloatSamples, second: FloatSamples) -> FloatSamples {
    let last = first.times.last().copied();
    let overlap = second.times.iter().zip(&second.values).take_while(|(t, _)| Some(**t) <= last);
    for (time, value) in overlap {
        if let Ok(at) = first.times.binary_search(time) {
            first.values[at] = min_by(first.values[at], *value, |a, b| preference(*a, *b));
        }
    }
    first.merge(second)
}

/// Orders the values of one timestamp from the most to the least preferred: the greatest number comes
/// first, as in VictoriaMetrics' deduplication.
pub(crate) fn preference(a: f64, b: f64) -> Ordering {
    a.is_nan().cmp(&b.is_nan()).then_with(|| b.total_cmp(&a))
}

/// Returns the samples of both columns in time order.
fn points((floats, histograms): &Columns) -> Vec<(Point, Position)> {
    let float = |i: usize| {
        let point = Point::float(floats.times[i], floats.values[i]);
        (point.with_start(floats.start(i)), Position::Float(i))
    };
    let histogram = |i: usize| {
        let point = Point::histogram(histograms.times[i], &histograms.values[i]);
        (point.with_start(histograms.start(i)), Position::Histogram(i))
    };
    let all = (0..floats.len()).map(float).chain((0..histograms.len()).map(histogram));
    let mut all: Vec<_> = all.collect();
    all.sort_by_key(|(point, _)| point.time);
    all
}

/// Copies the `selected` samples, each given by its time, replica and position.
fn gather(replicas: &[Columns], selected: &[(i64, usize, Position)]) -> Columns {
    let (mut floats, mut histograms) = Columns::default();
    floats.times.reserve(selected.len());
    floats.values.reserve(selected.len());
    let mut successor = None;
    for &(time, replica, position) in selected {
        let (f, h) = &replicas[replica];
        match position {
            Position::Float(i) => floats.push(time, f.values[i], f.start(i)),
            Position::Histogram(i) => {
                let mut value = Arc::clone(&h.values[i]);
                // A counter reset hint refers to the previous sample of the same replica.
                if successor != Some((replica, i)) && value.reset_hint != ResetHint::Gauge {
                    let reset_hint = ResetHint::Unknown;
                    value = Arc::new(Histogram { reset_hint, ..Histogram::clone(&value) });
                }
                histograms.push(time, value, h.start(i));
                successor = Some((replica, i + 1));
            }
        }
    }
    (floats, histograms)
}

#[cfg(test)]
mod tests {
    use varve_block::EncodedSeries;
    use varve_model::{Labels, Series, stale_nan};

    use super::*;
    use crate::import::server::encode;

    fn fragment(replica: u32, samples: impl IntoIterator<Item = (i64, f64)>) -> Fragment {
        let mut floats = FloatSamples::default();
        samples.into_iter().for_each(|(time, value)| floats.push(time, value, 0));
        let series = EncodedSeries::encode(Labels::empty(), &floats, &HistogramSamples::default());
        Fragment { part: 0, labels: series.labels, replica, chunks: series.chunks }
    }

    fn new_floats(stored: &[Fragment], imported: &[Fragment]) -> FloatSamples {
        let recode = |Fragment { part, labels, replica, chunks }: Fragment| {
            let (floats, histograms) = merge_chunks(&chunks, TimeRange::ALL).expect("valid chunks");
            let series = Series { labels: labels.clone(), floats, histograms };
            Fragment {
                part,
                labels,
                replica,
                chunks: encode(series).expect("valid samples").chunks,
            }
        };
        let imported = imported.iter().cloned().map(recode).collect();
        new_samples(stored, imported, TimeRange::ALL).expect("valid chunks").0
    }

    #[test]
    fn two_replicas_fill_a_stored_gap_once_at_any_interval() {
        for interval in [1_000, 30_000, 300_000, 3_600_000] {
            let scrapes = |replica, offset: i64, missing: std::ops::Range<i64>| {
                let numbers = (0..60).filter(|n| !missing.contains(n));
                fragment(replica, numbers.map(|n| (n * interval + offset, n as f64)))
            };
            let imported = [scrapes(0, interval / 10, 25..30), scrapes(1, -interval / 5, 0..0)];
            let new = new_floats(&[scrapes(0, 0, 20..40)], &imported);
            assert_eq!(new.values, Vec::from_iter((20..40).map(f64::from)), "{interval} ms");
        }
    }

    #[test]
    fn stale_marker_is_kept_only_when_all_replicas_have_lost_the_series() {
        let scrapes = |replica, offset: i64, failed: [i64; 2]| {
            let value = |n| if failed.contains(&n) { stale_nan() } else { n as f64 };
            fragment(replica, (0..=20).map(|n| (n * 15_000 + offset, value(n))))
        };
        let new = new_floats(&[], &[scrapes(0, 0, [8, 20]), scrapes(1, 2_000, [12, 20])]);
        assert_eq!(new.values[..20], Vec::from_iter((0..20).map(f64::from)));
        assert!(matches!(new.values[20..], [marker] if is_stale(marker)));
    }

    #[test]
    fn deltas_that_are_not_stored_yet_are_all_kept() {
        let deltas = |periods: &[(i64, i64)]| {
            let mut floats = FloatSamples::default();
            periods.iter().for_each(|(start, end)| floats.push(end * 1_000, 1.0, start * 1_000));
            let histograms = HistogramSamples::default();
            let series = EncodedSeries::encode(Labels::empty(), &floats, &histograms);
            Fragment { chunks: series.chunks, ..fragment(0, [(0, 0.0)]) }
        };
        let stored = deltas(&[(10, 20), (20, 30), (31, 40), (40, 50)]);
        let imported = deltas(&[(10, 20), (20, 30), (30, 31), (31, 40), (40, 50), (50, 51)]);
        assert_eq!(new_floats(&[stored], &[imported]).times, [31_000, 51_000]);
    }

    #[test]
    fn irregular_samples_of_a_new_series_are_all_kept() {
        let times = [0, 1, 2, 60_000, 120_000, 120_001];
        assert_eq!(new_floats(&[], &[fragment(0, times.map(|time| (time, 1.0)))]).times, times);
    }
}
