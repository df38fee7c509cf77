//! Compares sharded and unsharded results for random queries over random floats and histograms.

use proptest::prelude::*;
use proptest::sample::select;
use varve_model::{Error, ErrorKind};
use varve_promql::engine::Query;

use super::compare::{check, difference};
use super::fleet::Fleet;
use crate::consistency::QUERIES;
use crate::store::{engine, series};

const MINUTE: i64 = 60_000;

pub(crate) const SELECTORS: &[&str] = &[
    "m",
    "m",
    "m offset 90s",
    "m @ 600",
    "h",
    "{__name__=~\"m|n\"}",
    "{__name__=~\"m|h\"}",
    "rate(m[5m])",
    "rate(h[4m])",
    "increase(m[3m] anchored)",
    "max_over_time({__name__=~\"m|n\"}[2m])",
    "last_over_time({__name__=~\".+\"}[2m])",
    "timestamp(m)",
];

/// Operators that can occur below a sharded aggregation. `X` is their input.
pub(crate) const OPERATORS: &[&str] = &[
    "abs(X)",
    "-(X)",
    "(X) * 2 + time()",
    "(X) > 3",
    "2 < bool (X)",
    "clamp(X, 1, 9)",
    "histogram_count(X)",
    "sum_over_time((X)[4m:1m])",
    "label_replace(X, \"c\", \"$1\", \"b\", \"([12])\")",
    "label_replace(X, \"b\", \"0\", \"b\", \"1\")",
    "label_replace(X, \"__name__\", \"x\", \"a\", \"1\")",
    "label_join(X, \"a\", \"\", \"b\", \"a\")",
    "(X) * on (a) group_left (c) one",
    "(X) * on (a) group_left (b) topk by (a) (1, one)",
    "(X) > on (a) group_left () max by (a) (m)",
    "max by (a) (one) * on (a) group_right () (X)",
    "(X) and on (a) one",
    "(X) unless on (b) n > 5",
];

const AGGREGATIONS: &[&str] = &[
    "sum G (X)",
    "sum G (X)",
    "avg G (X)",
    "count G (X)",
    "group G (X)",
    "min G (X)",
    "max G (X)",
    "topk G (2, X)",
    "bottomk G (1, X)",
    "histogram_sum(sum G (X))",
    "count G (X) / max G (X)",
];

pub(crate) const GROUPINGS: &[&str] = &["", "by (a)", "by (b, c)", "by (__name__)", "without (b)"];

const FLOATS: &[&str] =
    &["0", "1", "1", "2", "2.5", "4", "7", "12", "_", "_", "stale", "3", "5", "NaN", "Inf"];

const EXPONENTIAL: &[&str] = &[
    "{{count:1 sum:0.5 buckets:[1]}}",
    "{{count:5 sum:8 buckets:[1 4]}}",
    "{{schema:1 count:9 sum:11 offset:1 buckets:[2 3 4]}}",
    "_",
];

const CUSTOM: &[&str] = &[
    "{{schema:-53 count:3 sum:2 custom_values:[1 2] buckets:[1 2]}}",
    "{{schema:-53 count:6 sum:7 custom_values:[2 4] buckets:[1 2 3]}}",
    "_",
];

/// Histograms and floats whose sums depend on their order.
const IRREGULAR: &[&str] = &[
    "{{count:5 sum:8 buckets:[1 4]}}",
    "{{schema:2 count:9 sum:3 z_bucket:4 z_bucket_w:1.3 offset:3 buckets:[2 3]}}",
    "{{schema:-53 count:3 sum:2 custom_values:[1 2] buckets:[1 2]}}",
    "1",
    "_",
    "_",
];

fn expression() -> impl Strategy<Value = String> {
    let operators = proptest::collection::vec(select(OPERATORS), 0..3);
    let parts = (select(SELECTORS), operators, select(AGGREGATIONS), select(GROUPINGS));
    parts.prop_map(|(selector, operators, aggregation, grouping)| {
        let input = operators.iter().fold(selector.to_owned(), |x, op| op.replace('X', &x));
        aggregation.replace('G', grouping).replace('X', &input)
    })
}

/// Generates one series per label set. Each series covers a part of the first 24 minutes.
fn metric(labels: Vec<String>, values: &'static [&str]) -> impl Strategy<Value = Vec<String>> {
    let samples = (0..12_usize, proptest::collection::vec(select(values), 1..13));
    proptest::collection::vec(samples, labels.len()).prop_map(move |all| {
        let line = |(labels, (gap, values)): (&String, (usize, Vec<&str>))| {
            format!("{labels} {}{}", "_ ".repeat(gap), values.join(" "))
        };
        labels.iter().zip(all).map(line).collect()
    })
}

/// Generates series descriptions.
pub(crate) fn data() -> impl Strategy<Value = Vec<String>> {
    let labels = |name: &str, other: &str, values: std::ops::Range<usize>| -> Vec<String> {
        values.map(|i| format!("{name}{{a=\"{}\", {other}=\"{}\"}}", i % 3, i / 3)).collect()
    };
    select(&[EXPONENTIAL, CUSTOM, IRREGULAR][..]).prop_flat_map(move |histograms| {
        // One label set of `n` is also a label set of `m`, and one value of `a` is repeated in `one`.
        let metrics = vec![
            metric(labels("m", "b", 0..12), FLOATS),
            metric(labels("n", "b", 11..15), FLOATS),
            metric(labels("h", "b", 15..21), histograms),
            metric(labels("one", "c", 0..4), &["1", "2", "_"]),
        ];
        metrics.prop_map(|all| all.concat())
    })
}

fn fleet(descriptions: &[String], delayed_name_removal: bool) -> Fleet {
    let descriptions: Vec<&str> = descriptions.iter().map(String::as_str).collect();
    Fleet::new(&engine(delayed_name_removal), series(&descriptions))
}

/// Returns whether the result can depend on ties that an unsharded join breaks by match group.
fn has_ties_after_join(text: &str) -> bool {
    text.contains("group_") && (text.starts_with("topk") || text.starts_with("bottomk"))
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 0, ..ProptestConfig::with_cases(24) })]

    #[test]
    fn hash_shards_do_not_change_results(
        data in data(),
        texts in proptest::collection::vec(expression(), 25),
        delayed: bool,
    ) {
        let fleet = fleet(&data, delayed);
        for text in &texts {
            for query in [Query::instant(text, 11 * MINUTE), Query::range(text, 0, 25 * MINUTE, 97_000)] {
                if has_ties_after_join(text) {
                    let [one, many] = [1, 16].map(|n| fleet.with_shards(n).run(&query));
                    if one.read_by_coordinator == many.read_by_coordinator {
                        prop_assert_eq!(difference(&one.result, &many.result, false), None, "{}", text);
                    }
                    continue;
                }
                for shards in [1, 2, 16] {
                    let run = check(&fleet.with_shards(shards), &query);
                    let is_valid = |e: &Error| e.kind == ErrorKind::Execution;
                    prop_assert!(run.result.as_ref().err().is_none_or(is_valid), "{:?}", run.result);
                }
            }
        }
    }

    #[test]
    fn series_that_shards_return_do_not_change_results(
        data in data(),
        operands in proptest::collection::vec((select(SELECTORS), select(OPERATORS)), 4),
        delayed: bool,
    ) {
        let fleet = fleet(&data, delayed).with_shards(4);
        for (selector, operator) in operands {
            // The aggregation overlaps every selector, and reads a longer time range.
            let all = "sum(last_over_time({a=~\".+\", b!=\"9\"}[2h]) > 0)";
            let text = format!("({}) or {all}", operator.replace('X', selector));
            check(&fleet, &Query::instant(&text, 11 * MINUTE));
            check(&fleet, &Query::range(&text, 0, 25 * MINUTE, 97_000));
        }
    }

    #[test]
    fn day_splits_do_not_change_results(
        data in data(),
        texts in proptest::collection::vec(expression(), 10),
        others in proptest::collection::vec(select(QUERIES), 10),
        (start, step) in (0..3 * MINUTE, select(&[47_000, MINUTE, 4 * MINUTE][..])),
        interval in select(&[MINUTE, 5 * MINUTE, 12 * MINUTE][..]),
        lookback_ms in select(&[None, None, Some(0), Some(30_000)][..]),
        delayed: bool,
    ) {
        let fleet = fleet(&data, delayed).with_split_interval(interval);
        let texts = texts.iter().map(String::as_str).chain(others);
        for text in texts.filter(|text| !has_ties_after_join(text)) {
            let query = Query { lookback_ms, ..Query::range(text, start, 25 * MINUTE, step) };
            let is_ok = fleet.run(&query).result.is_ok();
            for shards in [2, 16] {
                // A query with several errors may report any of them.
                match is_ok {
                    true => drop(check(&fleet.with_shards(shards), &query)),
                    false => prop_assert!(fleet.with_shards(shards).run(&query).result.is_err(), "{}", text),
                }
            }
        }
    }
}
