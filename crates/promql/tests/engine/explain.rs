//! Tests for `explain` and `analyze`: every plan node appears once, estimates are upper bounds, and
//! profiling does not change the result.

use std::sync::Arc;

use futures::executor::block_on;
use futures::future::{BoxFuture, FutureExt, ready};
use futures::stream::{self, BoxStream, StreamExt};
use varve_model::{Error, Series};
use varve_promql::engine::{Cancel, Query};
use varve_promql::explain::PlanNode;
use varve_promql::source::{Estimate, SelectRequest, Selection, SeriesBatch, SeriesSource};

use crate::consistency::QUERIES;
use crate::store::{Budget, MemorySource, engine, run_query, series};

fn data() -> Vec<Series> {
    let of = |a, b| format!("m{{a=\"{a}\", b=\"{b}\"}} {a}+{b}x40");
    let all: Vec<String> = (0..3).flat_map(|a| (0..2).map(move |b| of(a, b))).collect();
    series(&all.iter().map(String::as_str).collect::<Vec<_>>())
}

fn memory(error: Option<Error>) -> MemorySource {
    MemorySource { series: data(), batch: 2, budget: Budget::new(usize::MAX), error }
}

fn explain(query: &Query) -> Result<PlanNode, Error> {
    block_on(engine(false).explain(query, Arc::new(memory(None))))
}

fn flatten<'a>(node: &'a PlanNode, out: &mut Vec<&'a PlanNode>) {
    out.push(node);
    node.children.iter().for_each(|child| flatten(child, out));
}

#[test]
fn measured_series_do_not_exceed_estimates() {
    for text in QUERIES {
        for query in
            [Query::instant(*text, 900_000), Query::range(*text, 600_000, 1_800_000, 45_000)]
        {
            let mut plain =
                run_query(&engine(false), memory(None), &query, Cancel::default()).unwrap();
            let analyzed = Query { analyze: true, ..query.clone() };
            let mut measured =
                run_query(&engine(false), memory(None), &analyzed, Cancel::default()).unwrap();
            let plan = measured.plan.take().expect("analyze returns a plan");
            // The peak sample count depends on thread scheduling.
            plain.stats.peak_samples = measured.stats.peak_samples;
            assert_eq!(plain, measured, "{text}");
            let (mut analyzed_nodes, mut expected) = (Vec::new(), Vec::new());
            flatten(&plan, &mut analyzed_nodes);
            let explained = explain(&query).unwrap();
            flatten(&explained, &mut expected);
            assert_eq!(analyzed_nodes.len(), expected.len());
            let mut read = 0;
            for (node, unmeasured) in analyzed_nodes.iter().zip(expected) {
                assert_eq!(node.estimated, unmeasured.estimated, "{text}: {}", node.text);
                assert_eq!(unmeasured.measured, None);
                let cost = node.measured.expect("analyze measures every node");
                assert!(cost.series <= node.estimated.series, "{text}: {node:?}");
                let leaf = node.estimated.requests > 0;
                assert!(!leaf || cost.samples > 0 && cost.seconds > 0.0, "{text}: {node:?}");
                read += if leaf { cost.series } else { 0 };
            }
            // Series of a reused subexpression are counted again in the statistics.
            let reused = analyzed_nodes.iter().any(|node| node.operator == "reuse");
            assert!(reused || read == measured.stats.series, "{text}");
            assert_eq!(plan.text, *text);
        }
    }
}

#[test]
fn plan_nodes_show_operator_and_expression() {
    let check = |text: &str, expected: &[&str]| {
        let plan = explain(&Query::range(text, 0, 600_000, 60_000)).unwrap();
        let (mut nodes, mut actual) = (Vec::new(), Vec::new());
        flatten(&plan, &mut nodes);
        nodes.iter().for_each(|n| actual.push(format!("{} {}", n.operator, n.text)));
        assert_eq!(actual, expected, "{text}");
    };
    check(
        "sum by (a) (rate(m[5m])) / 2",
        &[
            "/ sum by (a) (rate(m[5m])) / 2",
            "sum sum by (a) (rate(m[5m]))",
            "rate rate(m[5m])",
            "range m[5m]",
            "number 2",
        ],
    );
    check(
        "1 - (m + m @ 60)",
        &["- 1 - (m + m @ 60)", "number 1", "select m", "once m @ 60", "select m @ 60"],
    );
    check(
        "max_over_time(abs(m)[5m:1m])",
        &[
            "max_over_time max_over_time(abs(m)[5m:1m])",
            "subquery abs(m)[5m:1m]",
            "abs abs(m)",
            "select m",
        ],
    );
    check("topk(2, m)", &["topk topk(2, m)", "number 2", "select m"]);
}

#[test]
fn operator_chain_is_a_single_plan_node() {
    let text = vec!["m"; 1000].join(" + on (a, b) ");
    let plan = explain(&Query::instant(text, 600_000)).unwrap();
    assert_eq!(plan.children.len(), 1000);
}

#[test]
fn explain_returns_storage_errors() {
    let error =
        Error { kind: varve_model::ErrorKind::Unavailable, message: "storage is down".to_owned() };
    let source = Arc::new(memory(Some(error)));
    let failure = block_on(engine(false).explain(&Query::instant("m", 0), source)).unwrap_err();
    assert_eq!(failure.message, "storage is down");
}

/// A source with 80 series, whose estimate is the given number of series.
struct OverestimatingSource(u64);

impl SeriesSource for OverestimatingSource {
    fn select(&self, _: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        stream::empty().boxed()
    }

    fn count(&self, _: Selection) -> BoxFuture<'static, Result<u64, Error>> {
        ready(Ok(80)).boxed()
    }

    fn estimate(&self, _: Selection) -> BoxFuture<'static, Result<Estimate, Error>> {
        ready(Ok(Estimate { series: self.0, requests: 1, ..Estimate::default() })).boxed()
    }
}

#[test]
fn explain_counts_series_only_if_the_estimate_is_small() {
    for (estimate, exact_series_count, expected) in
        [(100_000, false, 80), (100_001, false, 100_001), (100_001, true, 80)]
    {
        let query = Query { exact_series_count, ..Query::instant("m", 0) };
        let source = Arc::new(OverestimatingSource(estimate));
        let plan = block_on(engine(false).explain(&query, source)).unwrap();
        assert_eq!(plan.estimated.series, expected, "{estimate}");
    }
}
