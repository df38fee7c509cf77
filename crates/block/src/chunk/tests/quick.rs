//! Tests for the size of the quick encoder's output. The other tests check its round trips.

use super::*;

/// The ingester's disk reserve assumes that sealed samples are no larger than open samples.
#[test]
fn outliers_do_not_make_a_chunk_larger_than_its_open_samples() {
    let columns: [fn(i64) -> f64; 6] = [
        |_| 1.0,
        |i| if i == 60 { 1e15 } else { 0.0 },
        |i| if i < 60 { 1e12 + i as f64 } else { i as f64 },
        |i| if i == 119 { varve_model::stale_nan() } else { (i * 7 % 100) as f64 },
        |i| if i == 60 { 0.1 + 0.2 } else { 1.0 },
        |i| (1000 + i * i) as f64 / 100.0,
    ];
    let times: Vec<i64> = (0..120).map(|i| 15_000 * i + 3_600_000 * i64::from(i > 30)).collect();
    for (case, column) in columns.into_iter().enumerate() {
        let values: Vec<f64> = (0..120).map(column).collect();
        let (mut encoder, mut bytes) = (QuickEncoder::default(), Vec::new());
        encoder.times(&times, &mut bytes);
        encoder.floats(&values, &mut bytes);
        let mut open = FloatStream::default();
        times.iter().zip(&values).for_each(|(time, value)| open.push(*time, *value, 0));
        assert!(bytes.len() <= open.as_bytes().len(), "case {case}: {} bytes", bytes.len());
    }
}
