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
    output.infos.iter().any(|info| info.contains("approximated"))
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
