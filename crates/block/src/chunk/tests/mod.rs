//! Tests for the codec's guarantees: bit-exact round trips, no panics or excessive allocation when
//! decoding, and compact encodings of regular data.

mod corruption;
mod floats;
mod golden;
mod quick;
mod times;

use proptest::prelude::*;

use super::*;

/// Checks that `values` are unchanged after decoding the output of both encoders, and that decoding preserves the
/// existing contents of the output vector. Returns the encoded length.
fn check_floats(values: &[f64]) -> usize {
    let (mut bytes, mut quick) = (Vec::new(), Vec::new());
    encode_floats(values, &mut bytes);
    QuickEncoder::default().floats(values, &mut quick);
    for bytes in [&bytes, &quick] {
        let mut decoded = vec![7.5];
        decode_floats(bytes, &mut decoded).expect("decode the encoded column");
        let bits = |v: &[f64]| v.iter().map(|v| v.to_bits()).collect::<Vec<_>>();
        assert_eq!(decoded[0], 7.5);
        assert_eq!(bits(&decoded[1..]), bits(values));
    }
    bytes.len()
}

fn check_times(times: &[i64]) -> usize {
    let (mut bytes, mut quick) = (Vec::new(), Vec::new());
    encode_times(times, &mut bytes);
    QuickEncoder::default().times(times, &mut quick);
    for bytes in [&bytes, &quick] {
        let mut decoded = vec![7];
        decode_times(bytes, &mut decoded).expect("decode the encoded column");
        assert_eq!(decoded[0], 7);
        assert_eq!(&decoded[1..], times);
    }
    bytes.len()
}

fn check_starts(starts: &[i64], times: &[i64]) -> usize {
    let mut bytes = Vec::new();
    encode_starts(starts, times, &mut bytes);
    let mut decoded = Vec::new();
    decode_starts(&bytes, times, &mut decoded).expect("decode the encoded column");
    assert_eq!(decoded, starts);
    bytes.len()
}

/// Generates integer sequences with a variety of magnitudes and patterns.
fn integers() -> impl Strategy<Value = Vec<i64>> {
    let magnitude = || (0u32..64, any::<i64>()).prop_map(|(shift, v)| v >> shift);
    prop_oneof![
        prop::collection::vec(magnitude(), 0..400),
        (magnitude(), magnitude(), 0usize..400).prop_map(|(first, step, n)| {
            (0..n as i64).map(|i| first.wrapping_add(step.wrapping_mul(i))).collect()
        }),
        (magnitude(), magnitude(), prop::collection::vec(-20i64..20, 0..400)).prop_map(
            |(first, step, jitter)| {
                let at = |(i, j): (usize, &i64)| {
                    first.wrapping_add(step.wrapping_mul(i as i64)).wrapping_add(*j)
                };
                jitter.iter().enumerate().map(at).collect()
            }
        ),
        // Cumulative sums of small steps and rare large ones, multiplied by a factor.
        (magnitude(), 1i64..5000, prop::collection::vec((-3i64..50, 0u8..60), 0..400)).prop_map(
            |(first, factor, steps)| {
                let mut at = first;
                let step = |(step, rare): &(i64, u8)| {
                    let big = if *rare == 0 { -1_000_000 } else { 1 };
                    at = at.wrapping_add(step.wrapping_mul(big).wrapping_mul(factor));
                    at
                };
                steps.iter().map(step).collect()
            }
        ),
    ]
}
