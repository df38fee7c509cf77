//! Deduplicates the samples of HA replicas into one series, by passing them to [`HaDedup`] in time
//! order.

use std::collections::BTreeMap;

use varve_block::merge::merge_chunks;
use varve_model::{FloatSamples, HaDedup, HistogramSamples, TimeRange, is_stale};

use crate::error::Result;
use crate::sorter::Fragment;

/// Length of the period at the start of the samples that is used to select the initial replica.
const SETTLE_TIME_MS: i64 = 10 * 60_000;

/// A sample's time, replica, staleness flag and position.
type Sample = (i64, u16, bool, SamplePosition);

/// The column and index of a sample within its replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SamplePosition {
    Float(usize),
    Histogram(usize),
}

/// Returns the deduplicated samples of one series from the fragments of several replicas.
pub(super) fn deduplicate(fragments: &[Fragment]) -> Result<(FloatSamples, HistogramSamples)> {
    let mut replicas = BTreeMap::new();
    for fragment in fragments {
        replicas.entry(fragment.replica).or_insert_with(Vec::new).extend(&fragment.chunks);
    }
    let mut columns = BTreeMap::new();
    let mut samples: Vec<Sample> = Vec::new();
    for (replica, chunks) in (1u16..).zip(replicas.into_values()) {
        let (floats, histograms) = merge_chunks(chunks, TimeRange::ALL)?;
        samples.extend(floats.times.iter().zip(&floats.values).enumerate().map(
            |(i, (time, value))| (*time, replica, is_stale(*value), SamplePosition::Float(i)),
        ));
        samples.extend(histograms.times.iter().zip(&histograms.values).enumerate().map(
            |(i, (time, value))| (*time, replica, value.is_stale(), SamplePosition::Histogram(i)),
        ));
        columns.insert(replica, (floats, histograms));
    }
    samples.sort_unstable();
    let (mut floats, mut histograms) = (FloatSamples::default(), HistogramSamples::default());
    let (mut dedup, begin) = initial_state(&samples);
    for (time, replica, is_marker, position) in samples {
        let is_new = time >= begin && time > dedup.newest();
        if !is_new || !dedup.accept(replica, time, is_marker) {
            continue;
        }
        let (f, h) = &columns[&replica];
        match position {
            SamplePosition::Float(i) => floats.push(time, f.values[i], f.start(i)),
            SamplePosition::Histogram(i) => histograms.push(time, h.values[i].clone(), h.start(i)),
        }
    }
    Ok((floats, histograms))
}

/// Returns the initial deduplication state and the time of the first sample to keep.
///
/// Each day is deduplicated separately. A day must start with the replica that was selected at the
/// end of the previous day, or a counter could appear to decrease at midnight. To find that
/// replica, this function runs deduplication over the first `SETTLE_TIME_MS` of the samples.
fn initial_state(samples: &[Sample]) -> (HaDedup, i64) {
    let mut dedup = HaDedup::default();
    let Some(&(begin, ..)) = samples.first() else { return (dedup, 0) };
    for (time, replica, is_marker, _) in
        samples.iter().take_while(|s| s.0 <= begin + SETTLE_TIME_MS)
    {
        dedup.accept(*replica, *time, *is_marker);
    }
    let (source, interval) = (dedup.source(), dedup.interval());
    let first_of_source = samples.iter().find(|s| s.1 == source).map_or(begin, |s| s.0);
    let begin = if first_of_source - begin < i64::from(interval) { first_of_source } else { begin };
    (HaDedup::resumed(source, begin - i64::from(interval), interval), begin)
}
