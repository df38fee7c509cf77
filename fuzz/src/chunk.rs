//! Fuzz checks for the chunk codec. Arbitrary input must not panic, and decoded values must
//! round-trip bit for bit.

use varve_block::chunk::{
    decode_floats, decode_histograms, decode_increasing_times, decode_starts, decode_times,
    encode_floats, encode_histograms, encode_starts, encode_times,
};

use crate::seed::Seeds;

/// Interprets the input as little-endian 64-bit values, to test the encoders too.
fn raw(bytes: &[u8]) -> Vec<u64> {
    bytes.as_chunks::<8>().0.iter().map(|b| u64::from_le_bytes(*b)).collect()
}

/// Checks the codecs for timestamp and start timestamp columns.
pub(crate) fn times(bytes: &[u8]) {
    let check = |times: &[i64]| {
        let (mut encoded, mut decoded) = (Vec::new(), Vec::new());
        encode_times(times, &mut encoded);
        decode_times(&encoded, &mut decoded).expect("encoded timestamps decode");
        assert_eq!(decoded, times);
        let starts: Vec<i64> = times.iter().rev().copied().collect();
        let (mut encoded, mut decoded) = (Vec::new(), Vec::new());
        encode_starts(&starts, times, &mut encoded);
        decode_starts(&encoded, times, &mut decoded).expect("encoded start timestamps decode");
        assert_eq!(decoded, starts);
    };
    check(&raw(bytes).iter().map(|v| *v as i64).collect::<Vec<_>>());
    let mut times = Vec::new();
    if decode_times(bytes, &mut times).is_ok() {
        check(&times);
        // The second iteration uses the decoder's cache.
        for _ in 0..2 {
            let mut increasing = Vec::new();
            let result = decode_increasing_times(bytes, &mut increasing);
            assert_eq!(result.is_ok(), times.is_sorted_by(|a, b| a < b));
            assert!(result.is_err() || increasing == times);
        }
    }
    let _ = decode_starts(bytes, &times, &mut Vec::new());
}

/// Checks the codec for float columns.
pub(crate) fn floats(bytes: &[u8]) {
    let bits = |v: &[f64]| v.iter().map(|v| v.to_bits()).collect::<Vec<_>>();
    let check = |values: &[f64]| {
        let (mut encoded, mut decoded) = (Vec::new(), Vec::new());
        encode_floats(values, &mut encoded);
        decode_floats(&encoded, &mut decoded).expect("encoded floats decode");
        assert_eq!(bits(&decoded), bits(values));
    };
    check(&raw(bytes).iter().map(|v| f64::from_bits(*v)).collect::<Vec<_>>());
    let mut values = Vec::new();
    if decode_floats(bytes, &mut values).is_ok() {
        check(&values);
    }
}

/// Checks the codec for histogram columns. Reset hints are not compared, because the encoder
/// recomputes them.
pub(crate) fn histograms(bytes: &[u8]) {
    let mut values = Vec::new();
    if decode_histograms(bytes, &mut values).is_err() {
        return;
    }
    let (mut encoded, mut decoded) = (Vec::new(), Vec::new());
    encode_histograms(&values, &mut encoded);
    decode_histograms(&encoded, &mut decoded).expect("encoded histograms decode");
    assert_eq!(decoded.len(), values.len());
    for (decoded, value) in decoded.iter().zip(&values) {
        let mut value = value.as_ref().clone();
        value.reset_hint = decoded.reset_hint;
        assert_eq!(decoded.as_ref(), &value);
    }
}

pub(crate) fn times_seeds() -> Seeds {
    golden_chunks("times-")
}

pub(crate) fn floats_seeds() -> Seeds {
    golden_chunks("floats-")
}

pub(crate) fn histograms_seeds() -> Seeds {
    golden_chunks("histograms-")
}

fn golden_chunks(prefix: &str) -> Seeds {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/block/testdata/chunk");
    let files = std::fs::read_dir(dir).expect("failed to list the golden chunks").flatten();
    let files = files.filter(|file| {
        file.file_name().to_str().is_some_and(|n| n.starts_with(prefix) && n.ends_with(".bin"))
    });
    files.map(|file| std::fs::read(file.path()).expect("failed to read the chunk")).collect()
}
