//! Tests for ranges that start in the last minute of a rollup window.

use proptest::prelude::*;
use varve_model::rollup::Resolution;
use varve_model::{FloatSamples, Labels, Series};
use varve_promql::engine::Query;
use varve_promql::value::QueryOutput;

use super::cases::{RANGES, case, expand, run_query};
use super::compare::{self, numbers};
use super::source::ResolutionChoice;

const ROLLUPS: [Resolution; 2] = [Resolution::FiveMinutes, Resolution::Hour];

fn is_approximate(output: &QueryOutput) -> bool {
    output.infos("").iter().any(|info| info.contains("approximated"))
}

/// Returns a query whose range is longer than its step by `tail_ms`.
fn query(template: &str, step: i64, tail_ms: i64) -> Query {
    Query::range(expand(template, step + tail_ms, ""), step, 8 * step, step)
}

#[test]
fn tail_is_exact_unless_it_has_two_samples() {
    // Each window has hidden resets, and samples 10 and 25 seconds before its end.
    let mut floats = FloatSamples::default();
    (1..2000).for_each(|i| floats.push(i * 15_000 - 10_000, (i * i % 7) as f64, 0));
    let labels = Labels::from_pairs([("__name__", "m_total")]).expect("valid labels");
    let series = [Series { labels, floats, ..Series::default() }];
    for resolution in ROLLUPS {
        for template in
            ["rate(R)", "resets(R)", "changes(R)", "count_over_time(R)", "sum_over_time(R)"]
        {
            for tail_ms in [1, 10_000, 10_001, 25_000, 25_001, 60_000] {
                let query = query(template, resolution.ms(), tail_ms);
                let [raw, rolled_up] = [ResolutionChoice::Raw, ResolutionChoice::Only(resolution)]
                    .map(|choice| run_query(&query, false, &series, choice).expect("a result"));
                assert_eq!(is_approximate(&rolled_up), tail_ms > 25_000, "{}", query.text);
                if tail_ms <= 25_000 {
                    assert_eq!(numbers(&rolled_up.value), numbers(&raw.value), "{}", query.text);
                }
            }
        }
    }
}

#[test]
fn error_reports_that_its_input_was_approximated() {
    let mut floats = FloatSamples::default();
    (1..2000).for_each(|i| floats.push(i * 15_000 - 10_000, (i % 7) as f64, 0));
    let labels = Labels::from_pairs([("__name__", "m_total")]).expect("valid labels");
    let (series, hour) = ([Series { labels, floats, ..Series::default() }], Resolution::Hour);
    for (tail_ms, is_dense) in [(10_000, false), (60_000, true)] {
        let query = query("topk(scalar(sum_over_time(R)) * 1e30, S)", hour.ms(), tail_ms);
        let result = run_query(&query, false, &series, ResolutionChoice::Only(hour));
        let message = result.expect_err("the parameter overflows").to_string();
        assert_eq!(message.contains("approximated"), is_dense, "{message}");
    }
}

#[test]
fn prediction_for_a_short_series_has_the_rounding_of_prometheus() {
    let mut floats = FloatSamples::default();
    for (time, value) in
        [(7_925_039, 10.0), (7_987_557, 20.0), (8_042_577, 25.0), (8_107_473, 35.0)]
    {
        floats.push(time, value, 0);
    }
    let labels = Labels::from_pairs([("__name__", "m_total")]).expect("valid labels");
    let series = [Series { labels, floats, ..Series::default() }];
    for range in ["4h", "4h15s"] {
        // The constant is the result of Prometheus 3.17. The exact value is 1352.1845727682166.
        let text = format!("predict_linear(m_total[{range}], 3600) == 1352.1845727668087");
        let query = Query::instant(text, 4 * Resolution::Hour.ms());
        for choice in (0..16).map(ResolutionChoice::Allowed) {
            let output = run_query(&query, false, &series, choice).expect("a result");
            assert_eq!(output.value.series(), 1, "{range}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(varve_testkit::cases(1000, 5000) as u32))]

    #[test]
    fn results_without_annotation_match_raw_results(
        mut case in case(),
        template in proptest::sample::select(RANGES),
        resolution in proptest::sample::select(&ROLLUPS[..]),
        tail_ms in 1i64..=60_000,
    ) {
        case.query = query(template, resolution.ms(), tail_ms);
        case.series.truncate(1);
        let choice = ResolutionChoice::Only(resolution);
        let rolled_up = run_query(&case.query, case.start_timestamps, &case.series, choice);
        if !rolled_up.as_ref().is_ok_and(is_approximate) {
            let raw = case.run_query(&case.series, false);
            let comparison = compare::outputs(&case, &raw, &rolled_up);
            prop_assert!(comparison.is_ok(), "{}: {}", case.query.text, comparison.unwrap_err());
        }
    }
}
