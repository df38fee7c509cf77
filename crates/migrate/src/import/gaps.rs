//! Selects the imported samples that fill gaps in a series, by the rule that also deduplicates live
//! writes ([`varve_block::ha`]).

use std::cmp::{Ordering, min_by};

use varve_block::ha::{self, Columns};
use varve_block::merge::merge_chunks;
use varve_model::{Column, FloatSamples, TimeRange, WINDOW_MS};
use varve_tsdb::Chunk;
use varve_tsdb::block::BlockSeries;

use crate::error::Result;
use crate::sorter::Fragment;

/// How far the stored samples are read beyond the imported ones. It is twice the longest scrape
/// interval that deduplication supports.
pub(super) const CONTEXT_MS: i64 = WINDOW_MS;

/// Returns the samples of `imported` that fill gaps in `stored`. All fragments belong to one series.
/// `imported` is sorted by replica, and earlier replicas are preferred. Stored samples outside
/// `context` are ignored.
pub(super) fn new_samples(
    stored: &[Fragment],
    imported: Vec<Fragment<Chunk>>,
    context: TimeRange,
) -> Result<Columns> {
    let replicas = decode_replicas(imported)?;
    let stored = merge_chunks(stored.iter().flat_map(|one| &one.chunks), context)?;
    Ok(ha::new_samples(&stored, replicas))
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

#[cfg(test)]
mod tests {
    use varve_block::EncodedSeries;
    use varve_model::{HistogramSamples, Labels, Series, is_stale, stale_nan};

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
