//! Compares divided and undivided results for random queries over random floats and histograms.

use proptest::prelude::*;
use proptest::sample::select;
use varve_promql::engine::Query;

use super::clusters::Clusters;
use crate::sharding::random::{GROUPINGS, OPERATORS, SELECTORS, data};
use crate::store::{engine, series};

const MINUTE: i64 = 60_000;

/// Further operators. `X` is their input, and `G` is a grouping.
const GLOBAL_OPERATORS: &[&str] = &[
    "sum G (X)",
    "avg G (X)",
    "count G (X)",
    "group G (X)",
    "max G (X)",
    "quantile G (0.5, X)",
    "count G (count_values G (\"c\", round(X)))",
    "limit_ratio(0.5, X)",
    "(X) or vector(0)",
    "(X) or on (a) n",
    "(X) / ignoring (b) group_left () max without (b) (m)",
    "(X) + on (a, b) fill (1) n",
    "(X) - on (b) group_left (a) m{a=\"1\"}",
    "(X) * scalar(count(n{a=\"2\"}))",
    "absent(X)",
    "last_over_time((X)[3m:40s] @ end())",
    "histogram_quantile(0.5, label_join(X, \"le\", \"\", \"b\"))",
];

fn expression() -> impl Strategy<Value = String> {
    let selector = prop_oneof![3 => select(SELECTORS), 1 => select(&["m{a=\"1\"}", "rate(h{a!=\"0\"}[4m])"][..])];
    // The choice between tied series depends on their order.
    let local = select(OPERATORS).prop_filter("has ties", |operator| !operator.contains("topk"));
    let operator = (prop_oneof![local, select(GLOBAL_OPERATORS)], select(GROUPINGS));
    (selector, proptest::collection::vec(operator, 1..4)).prop_map(|(selector, operators)| {
        let apply =
            |x: String, (op, grouping): &(&str, &str)| op.replace('G', grouping).replace('X', &x);
        operators.iter().fold(selector.to_owned(), apply)
    })
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 0, ..ProptestConfig::with_cases(varve_testkit::cases(40, 1000) as u32) })]

    #[test]
    fn division_by_cluster_does_not_change_results(
        data in data(),
        texts in proptest::collection::vec(expression(), 25),
        delayed: bool,
    ) {
        let descriptions: Vec<&str> = data.iter().map(String::as_str).collect();
        let clusters = Clusters::new(&engine(delayed), series(&descriptions));
        for text in &texts {
            clusters.check(&Query::instant(text, 11 * MINUTE));
            clusters.check(&Query::range(text, 0, 25 * MINUTE, 97_000));
        }
        // The operands are separate parts, which often overlap.
        for pair in texts.windows(2).take(4) {
            let text = format!("count by (b) ({}) or max ({})", pair[0], pair[1]);
            clusters.check(&Query::range(text, 0, 25 * MINUTE, 97_000));
        }
    }
}
