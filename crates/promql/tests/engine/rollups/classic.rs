//! Tests for classic series that are converted from the rollups of native histograms.

use varve_model::Series;
use varve_model::rollup::Resolution;
use varve_promql::engine::Query;

use super::cases::run_query;
use super::compare::numbers;
use super::source::ResolutionChoice;
use crate::store::series;

const HOUR: i64 = 3_600_000;

/// Returns `count` samples of a growing histogram with the given bounds.
fn samples(bounds: &str, count: usize) -> String {
    let h = format!("{{{{schema:-53 count:4 sum:6 custom_values:[{bounds}] buckets:[1 2 1]}}}}");
    format!("{h}+{h}x{}", count - 1)
}

/// Like [`check_series`] for a histogram that is reset in the middle of a window.
fn check(text: &str, bounds_after_reset: &str, is_approximate: bool) {
    let samples = format!("h {} {}", samples("1 2", 91), samples(bounds_after_reset, 91));
    check_series(text, &series(&[&samples]), is_approximate);
}

/// Asserts that a result from rollups is annotated, or else equals the result from raw samples.
fn check_series(text: &str, series: &[Series], is_approximate: bool) {
    let query = Query::range(text, HOUR, 3 * HOUR, HOUR);
    let run = |choice| run_query(&query, false, series, choice).expect(text);
    let (raw, rolled_up) =
        (run(ResolutionChoice::Raw), run(ResolutionChoice::Only(Resolution::Hour)));
    assert_eq!(
        rolled_up.infos(text).iter().any(|info| info.contains("approximated")),
        is_approximate,
        "{text}"
    );
    let (expected, actual) = (numbers(&raw.value), numbers(&rolled_up.value));
    assert!(!expected.is_empty() && expected.keys().eq(actual.keys()), "{text}");
    for (a, b) in expected.values().zip(actual.values()) {
        assert!(is_approximate || (a - b).abs() <= 1e-12 * a.abs(), "{text}: {a} and {b}");
    }
}

#[test]
fn converted_rollups_match_raw_samples() {
    for metric in ["h_bucket", "h_count", "h_sum"] {
        check(metric, "1 2", false);
        for function in ["rate", "irate", "delta", "resets"] {
            check(&format!("{function}({metric}[1h])"), "1 2", false);
        }
        for prefix in ["count", "sum", "avg", "min", "max"] {
            check(&format!("{prefix}_over_time({metric}[2h])"), "1 2", false);
        }
    }
    check("rate(h_bucket{le='1.0'}[1h])", "1 3", false);
}

#[test]
fn bucket_that_ends_in_a_tail_is_exact_for_aligned_ranges() {
    // The samples are 30 s apart, and the last sample of the second hour has new bounds.
    let mut series = series(&[&format!("h {} {}", samples("1 2", 240), samples("1 3", 121))]);
    series[0].histograms.times.iter_mut().for_each(|time| *time /= 2);
    check_series("rate(h_bucket[1h])", &series, false);
}

#[test]
fn inexact_conversions_are_annotated() {
    check("changes(h_count[1h])", "1 2", true);
    check("stddev_over_time(h_count[1h])", "1 2", true);
    check("rate(h_bucket[1h])", "1 3", true);
    check("rate(h_sum[1h])", "-1 2", true);
}
