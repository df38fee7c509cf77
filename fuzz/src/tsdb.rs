//! Fuzz checks for Prometheus TSDB chunks. Arbitrary input must not panic, and decoded samples must
//! round-trip.

use varve_model::{FloatSamples, HistogramSamples, ResetHint};
use varve_tsdb::{Chunk, DecodedChunk, Encoding, StartTimestamps, chunks};

use crate::seed::{Seeds, series};

/// Decodes the input as a chunk in every encoding.
pub(crate) fn chunk(bytes: &[u8]) {
    for encoding in Encoding::ALL {
        let chunk = Chunk { encoding, min_time: 0, max_time: 0, data: bytes.to_vec() };
        match chunk.decode() {
            Err(_) => {}
            Ok(DecodedChunk::Floats(floats)) => {
                assert_eq!(round_trip(&floats, &HistogramSamples::default()).0, floats);
            }
            Ok(DecodedChunk::Histograms(histograms)) => {
                let (_, decoded) = round_trip(&FloatSamples::default(), &histograms);
                assert_eq!(decoded.times, histograms.times);
                for (decoded, h) in decoded.values.iter().zip(&histograms.values) {
                    let gauge = |hint| hint == ResetHint::Gauge;
                    let mut h = h.as_ref().clone();
                    if !h.is_stale() {
                        assert_eq!(gauge(decoded.reset_hint), gauge(h.reset_hint));
                    }
                    h.reset_hint = decoded.reset_hint;
                    assert_eq!(decoded.as_ref(), &h);
                }
            }
        }
    }
}

fn round_trip(
    floats: &FloatSamples,
    histograms: &HistogramSamples,
) -> (FloatSamples, HistogramSamples) {
    let (mut f, mut h) = (FloatSamples::default(), HistogramSamples::default());
    for chunk in chunks(floats, histograms, StartTimestamps::Kept) {
        let chunk = chunk.expect("decoded samples encode");
        match chunk.decode().expect("encoded chunks decode") {
            DecodedChunk::Floats(part) => {
                (0..part.len()).for_each(|i| f.push(part.times[i], part.values[i], part.start(i)));
            }
            DecodedChunk::Histograms(part) => {
                part.times.iter().zip(part.values).for_each(|(t, v)| h.push(*t, v, 0));
            }
        }
    }
    (f, h)
}

pub(crate) fn seeds() -> Seeds {
    let series = series();
    let encode = |starts| chunks(&series.floats, &series.histograms, starts);
    let all = [StartTimestamps::Kept, StartTimestamps::Dropped].into_iter().flat_map(encode);
    all.map(|chunk| chunk.expect("valid samples encode").data).collect()
}
