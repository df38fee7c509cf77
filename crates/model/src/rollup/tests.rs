//! Tests for kept samples, aggregate columns and incremental rollup construction.

use std::sync::Arc;

use proptest::prelude::*;

use super::*;
use crate::{Column, Counts, Histogram, ResetHint, Span, stale_nan};

const WINDOW: i64 = 300_000;

fn floats(values: &[f64]) -> FloatSamples {
    let mut samples = FloatSamples::default();
    values.iter().zip(1..).for_each(|(v, i)| samples.push(i * 1000, *v, 0));
    samples
}

fn rollup(floats: &FloatSamples, histograms: &HistogramSamples) -> Rollup {
    let mut rollup = Rollup::default();
    rollup.extend(Resolution::Hour, floats, histograms);
    rollup
}

#[test]
fn rollup_keeps_samples_around_resets_and_nans() {
    let (nan, stale) = (f64::NAN, stale_nan());
    let check = |values: &[f64], kept: &[i64]| {
        let got = rollup(&floats(values), &HistogramSamples::default()).floats.times;
        let got: Vec<i64> = got.iter().map(|t| t / 1000).collect();
        assert_eq!(got, kept, "{values:?}");
    };
    check(&[1.0], &[1]);
    check(&[1.0, 2.0, 2.0, 3.0, 4.0, 5.0], &[1, 5, 6]);
    check(&[1.0, 2.0, 3.0, 0.5, 1.0, 2.0, 3.0, 4.0], &[1, 3, 4, 7, 8]);
    check(&[1.0, 2.0, nan, nan, nan, 3.0, 4.0, 5.0, 6.0], &[1, 2, 3, 5, 6, 8, 9]);
    check(&[1.0, 2.0, 3.0, stale, 4.0, 5.0, 6.0, 7.0], &[1, 3, 4, 5, 7, 8]);
    check(&[stale, 1.0, 2.0, 3.0, 4.0, stale, stale], &[1, 2, 4, 5, 6, 7]);
    check(&[1.0, 2.0, 3.0, 4.0, stale], &[1, 3, 4, 5]);
    check(&[stale], &[1]);
}

#[test]
fn gap_without_stale_marker_keeps_all_samples() {
    let kept = |gap: i64, has_marker: bool| {
        let mut samples = floats(&[1.0; 10]);
        if has_marker {
            samples.push(11_000, stale_nan(), 0);
        }
        (0..10).for_each(|i| samples.push(10_000 + gap + i * 1000, 1.0, 0));
        rollup(&samples, &HistogramSamples::default()).floats.len()
    };
    assert_eq!(kept(WINDOW, false), 3);
    assert_eq!(kept(WINDOW + 1, false), 20);
    assert_eq!(kept(WINDOW + 1, true), 6);
}

#[test]
fn frequent_decreases_are_recorded_in_columns() {
    let check = |values: &[f64], kept: &[i64], (decreases, reset_corrections): (u32, f64)| {
        let got = rollup(&floats(values), &HistogramSamples::default());
        let times: Vec<i64> = got.floats.times.iter().map(|t| t / 1000).collect();
        assert_eq!(times, kept, "{values:?}");
        assert_eq!(
            (got.windows.decreases[0], got.windows.reset_corrections[0]),
            (decreases, reset_corrections),
            "{values:?}"
        );
    };
    check(&[1.0, 5.0, 2.0, 3.0, 9.0, 4.0, 6.0], &[1, 2, 3, 5, 6, 7], (0, 0.0));
    check(&[1.0, 5.0, 4.0, 3.0, 2.0, 3.0, 2.0, 3.0, 4.0], &[1, 8, 9], (4, 15.0));
    // The decrease from 7 is visible in the kept samples, so the columns exclude it.
    check(&[7.0, 5.0, 4.0, 3.0, 2.0, 3.0, 2.0, 3.0, 4.0], &[1, 8, 9], (4, 15.0));
    // The decrease across the stale marker is visible too.
    check(&[1.0, 5.0, 4.0, 6.0, stale_nan(), 3.0, 2.0, 3.0, 4.0], &[1, 4, 5, 6, 8, 9], (2, 8.0));
    let (nan, inf) = (f64::NAN, f64::INFINITY);
    check(&[7.0, 5.0, 4.0, 3.0, 2.0, nan, 1.0, 0.0, 4.0, 5.0], &[1, 5, 6, 7, 9, 10], (4, 13.0));
    check(&[7.0, inf, 4.0, 3.0, 2.0, 1.0, 1.0], &[1, 2, 3, 4, 5, 6, 7], (0, 0.0));
}

#[test]
fn samples_around_a_start_timestamp_change_are_kept() {
    let mut samples = FloatSamples::default();
    for (i, start) in [1, 1, 1, 4500, 4500, 4500, 4500].into_iter().enumerate() {
        samples.push(1000 * (i as i64 + 1), i as f64, start);
    }
    let kept = rollup(&samples, &HistogramSamples::default()).floats;
    assert_eq!(kept.times, [1000, 3000, 4000, 6000, 7000]);
    assert_eq!(kept.starts, [1, 1, 4500, 4500, 4500]);
}

#[test]
fn columns_aggregate_all_samples_of_a_window() {
    let hour = Resolution::Hour.ms();
    let windows = rollup(&floats(&[5.0, 2.0, 2.0, f64::NAN]), &Default::default()).windows;
    assert_eq!(windows.ranges, [TimeRange::new(0, hour)]);
    assert_eq!((&*windows.floats, &*windows.changes), (&[4][..], &[2][..]));
    assert_eq!((windows.min[0], windows.max[0]), (2.0, 5.0));
    assert!(windows.sum[0].is_nan() && windows.squares[0].is_nan());

    let windows = rollup(&floats(&[5.0, 2.0, 3.0, 2.0]), &Default::default()).windows;
    assert_eq!((windows.sum[0], windows.squares[0]), (4.0, 10.0));
    let ages: Vec<f64> = (1..=4).map(|i| (hour - i * 1000) as f64).collect();
    assert_eq!(windows.ages[0], ages.iter().sum::<f64>());
    assert_eq!(windows.age_squares[0], ages.iter().map(|a| a * a).sum::<f64>());
    assert_eq!(windows.products[0], 3.0 * ages[0] + ages[2]);

    let mut fine = Rollup::default();
    fine.extend(Resolution::FiveMinutes, &floats(&[5.0, 2.0]), &Default::default());
    assert_eq!((fine.windows.sum.len(), fine.windows.squares.len()), (1, 0));
}

fn histogram(buckets: &[u64]) -> Arc<Histogram> {
    Arc::new(Histogram {
        schema: 0,
        zero_threshold: 0.0,
        sum: buckets.len() as f64,
        reset_hint: ResetHint::Unknown,
        positive_spans: vec![Span { offset: 1, length: buckets.len() as u32 }],
        negative_spans: Vec::new(),
        custom_bounds: Vec::new(),
        counts: Counts::Int {
            count: buckets.iter().sum(),
            zero: 0,
            positive: buckets.to_vec(),
            negative: Vec::new(),
        },
    })
}

#[test]
fn omitted_histograms_are_summed() {
    let mut samples = HistogramSamples::default();
    let all: [&[u64]; 8] =
        [&[1], &[1, 1], &[2, 1], &[2, 0, 1], &[2, 0, 2], &[3, 0, 2], &[4, 0, 2], &[4, 1, 2]];
    all.iter().zip(1..).for_each(|(h, i)| samples.push(i * 1000, histogram(h), 0));
    let rollup = rollup(&FloatSamples::default(), &samples);
    // The second bucket decreases at the fourth sample.
    assert_eq!(rollup.histograms.times, [1000, 3000, 4000, 7000, 8000]);
    let sums = &rollup.windows.histogram_sums;
    assert_eq!(sums.times, [2000, 6000]);
    assert!(sums.values[0].same_observations(&histogram(&[1, 1])));
    let sum = Histogram { sum: 6.0, ..(*histogram(&[5, 0, 4])).clone() };
    assert!(sums.values[1].same_observations(&sum), "{:?}", sums.values[1]);
    assert_eq!((rollup.windows.histograms[0], rollup.windows.changes[0]), (8, 7));
}

/// Generates floats, stale markers and histograms across several five-minute windows.
fn samples() -> impl Strategy<Value = (FloatSamples, HistogramSamples)> {
    proptest::collection::vec((1..3 * WINDOW / 4, 0u8..12), 0..60).prop_map(|gaps| {
        let (mut floats, mut histograms) = <(FloatSamples, HistogramSamples)>::default();
        let mut time = 0;
        for (gap, value) in gaps {
            time += gap;
            match value {
                10.. => histograms.push(time, histogram(&[value.into()]), 0),
                9 => floats.push(time, stale_nan(), 0),
                _ => floats.push(time, f64::from(value) / 10.0, 0),
            }
        }
        (floats, histograms)
    })
}

proptest! {
    #[test]
    fn incremental_rollup_equals_single_pass_rollup((floats, histograms) in samples(), cut in 0..40i64) {
        let (mut whole, mut parts) = <(Rollup, Rollup)>::default();
        whole.extend(Resolution::FiveMinutes, &floats, &histograms);
        for (from, to) in [(0, cut * WINDOW), (cut * WINDOW, i64::MAX)] {
            let within = |t| from < t && t <= to;
            let (f, h) = (floats.clone().filter_times(within), histograms.clone().filter_times(within));
            parts.extend(Resolution::FiveMinutes, &f, &h);
        }
        prop_assert_eq!(whole, parts);
    }

    #[test]
    fn filling_missing_windows_equals_single_pass_rollup((floats, histograms) in samples(), first: u64) {
        let (mut whole, mut parts) = <(Rollup, Rollup)>::default();
        whole.extend(Resolution::FiveMinutes, &floats, &histograms);
        let is_first = |t: i64| first >> ((t - 1) / WINDOW) & 1 == 1;
        let (f, h) = (floats.clone().filter_times(is_first), histograms.clone().filter_times(is_first));
        parts.extend(Resolution::FiveMinutes, &f, &h);
        parts.fill(Resolution::FiveMinutes, &floats, &histograms);
        prop_assert_eq!(whole, parts);
    }
}
