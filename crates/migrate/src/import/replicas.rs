//! One series from those of several replicas, which scrape the same targets: of
//! their samples those are kept that [`HaDedup`] takes in order of time.

use std::collections::BTreeMap;

use varve_block::merge::merge_chunks;
use varve_model::{FloatSamples, HaDedup, HistogramSamples, TimeRange, is_stale};

use crate::error::Result;
use crate::sorter::Piece;

/// The time after which it is clear which replica a series settles on.
const SETTLING: i64 = 10 * 60_000;

/// A sample: its time, its replica, whether it is a marker, and where it is.
type Sample = (i64, u16, bool, Place);

/// Which column of a replica has a sample, and at which index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Float(usize),
    Histogram(usize),
}

/// The samples of a series that are kept, out of pieces of several replicas.
pub(super) fn choose(pieces: &[Piece]) -> Result<(FloatSamples, HistogramSamples)> {
    let mut replicas = BTreeMap::new();
    for piece in pieces {
        replicas.entry(piece.replica).or_insert_with(Vec::new).extend(&piece.chunks);
    }
    let mut columns = BTreeMap::new();
    let mut samples: Vec<Sample> = Vec::new();
    for (replica, chunks) in (1u16..).zip(replicas.into_values()) {
        let (floats, histograms) = merge_chunks(chunks, TimeRange::ALL)?;
        samples.extend(
            floats
                .times
                .iter()
                .zip(&floats.values)
                .enumerate()
                .map(|(i, (time, value))| (*time, replica, is_stale(*value), Place::Float(i))),
        );
        samples.extend(
            histograms
                .times
                .iter()
                .zip(&histograms.values)
                .enumerate()
                .map(|(i, (time, value))| (*time, replica, value.is_stale(), Place::Histogram(i))),
        );
        columns.insert(replica, (floats, histograms));
    }
    samples.sort_unstable();
    let (mut floats, mut histograms) = (FloatSamples::default(), HistogramSamples::default());
    let (mut dedup, begin) = settled(&samples);
    for (time, replica, is_marker, place) in samples {
        let is_new = time >= begin && time > dedup.newest();
        if !is_new || !dedup.takes(replica, time, is_marker) {
            continue;
        }
        let (f, h) = &columns[&replica];
        match place {
            Place::Float(i) => floats.push(time, f.values[i], f.start(i)),
            Place::Histogram(i) => histograms.push(time, h.values[i].clone(), h.start(i)),
        }
    }
    Ok((floats, histograms))
}

/// What is known at the beginning, and the time of the first sample that counts.
///
/// The samples are those of a day, and the day before ended with the replica
/// that the series had settled on. This one begins with the same: else a
/// counter might seem to fall in between.
fn settled(samples: &[Sample]) -> (HaDedup, i64) {
    let mut dedup = HaDedup::default();
    let Some(&(begin, ..)) = samples.first() else { return (dedup, 0) };
    for (time, replica, is_marker, _) in samples.iter().take_while(|s| s.0 <= begin + SETTLING) {
        dedup.takes(*replica, *time, *is_marker);
    }
    let (source, interval) = (dedup.source(), dedup.interval());
    let its_first = samples.iter().find(|s| s.1 == source).map_or(begin, |s| s.0);
    let begin = if its_first - begin < i64::from(interval) { its_first } else { begin };
    (HaDedup::resumed(source, begin - i64::from(interval), interval), begin)
}
