//! Applies the deduplication rule to all float and histogram samples of a series.

use std::sync::Arc;

use varve_model::{FloatSamples, Histogram, HistogramSamples, ResetHint, is_stale};

use super::{Point, fill_gaps, fill_gaps_with_scrapes};

/// Prometheus' default lookback in milliseconds. A sample cannot replace a more distant one.
const LOOKBACK_MS: i64 = 300_000;

/// The float and histogram samples of one series.
pub type Columns = (FloatSamples, HistogramSamples);

/// The column and index of a sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    Float(usize),
    Histogram(usize),
}

/// Returns the samples of `replicas` that fill gaps in `stored`.
///
/// The stored samples come first, followed by each replica in turn. Stale markers come last, so that
/// one replica's failed scrape does not interrupt a series that another replica has.
pub fn new_samples(stored: &Columns, mut replicas: Vec<Columns>) -> Columns {
    let stored = points(stored);
    if stored.is_empty() && replicas.len() == 1 {
        return replicas.swap_remove(0);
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
    gather(&replicas, &selected)
}

/// Returns the samples of `earlier`, an earlier state of one series, that `stored` lacks. Omits the
/// samples of the periods that other samples have filled since.
pub fn lost_samples(earlier: Columns, stored: &Columns) -> Columns {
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
