//! Tests that common subexpressions are evaluated once, with no observable effect except for fewer
//! reads.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::executor::block_on;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use varve_model::{Error, Matcher};
use varve_promql::engine::{Cancel, Query};
use varve_promql::source::{Estimate, SelectRequest, Selection, SeriesBatch, SeriesSource};
use varve_promql::value::QueryOutput;

use crate::store::{Budget, MemorySource, engine, series};

/// A source that counts the series it returns.
struct CountingSource {
    memory: MemorySource,
    read: AtomicUsize,
}

impl SeriesSource for CountingSource {
    fn select(&self, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        let is_match = |m: &Matcher, s: &varve_model::Series| m.matches(s.labels.get(m.name()));
        let all = self.memory.series.iter();
        let read =
            all.filter(|s| request.selection.matchers.iter().all(|m| is_match(m, s))).count();
        self.read.fetch_add(read, Ordering::SeqCst);
        self.memory.select(request)
    }

    fn count(&self, selection: Selection) -> BoxFuture<'static, Result<u64, Error>> {
        self.memory.count(selection)
    }

    fn estimate(&self, selection: Selection) -> BoxFuture<'static, Result<Estimate, Error>> {
        self.memory.estimate(selection)
    }
}

/// Returns series that trigger annotations: counters not named like counters, floats and histograms
/// with the same name, and an invalid bucket bound.
fn data() -> Vec<varve_model::Series> {
    series(&[
        "m{a=\"1\"} 1+1x40",
        "m{a=\"2\"} 5 4 3 _ 2 1 9+1x30",
        "h{a=\"1\"} {{schema:0 sum:1 count:4 buckets:[1 2 1]}}+{{schema:0 sum:1 count:4 buckets:[1 2 1]}}x40",
        "h{a=\"1\", b=\"2\"} 3x40",
        "c_bucket{le=\"1\"} 9+1x40",
        "c_bucket{le=\"2\"} 1+1x40",
        "c_bucket{le=\"none\"} 1+1x40",
        "c_bucket{le=\"+Inf\"} 20+1x40",
    ])
}

/// Returns the query output and the number of series read from the source.
fn run(query: &Query) -> (QueryOutput, usize) {
    let budget = Budget::new(usize::MAX);
    let memory =
        MemorySource { series: data(), batch: 2, budget: Arc::clone(&budget), error: None };
    let source = Arc::new(CountingSource { memory, read: AtomicUsize::new(0) });
    let engine = engine(false);
    let future = engine.run(query, Arc::clone(&source) as _, budget, Cancel::default());
    let output = block_on(future).unwrap_or_else(|e| panic!("{}: {}", query.text, e.message));
    (output, source.read.load(Ordering::SeqCst))
}

/// Asserts that the queries `text` and `other` produce the same output. `reads` holds the number of
/// series that each of them is expected to read.
///
/// `other` must be equivalent to `text`, but spell its repeated subexpressions differently, so that
/// they are evaluated separately.
fn check(text: &str, other: &str, reads: (usize, usize)) {
    assert_eq!(
        text.len(),
        other.len(),
        "queries must have equal length, because annotations contain positions"
    );
    for instant in [true, false] {
        let query = |text: &str| match instant {
            true => Query::instant(text, 1_200_000),
            false => Query::range(text, 600_000, 2_400_000, 90_000),
        };
        let ((mut shared, read), (separate, read_separate)) =
            (run(&query(text)), run(&query(other)));
        assert_eq!((read, read_separate), reads, "{text}");
        shared.stats.peak_samples = separate.stats.peak_samples;
        let notes = |o: &QueryOutput| [o.warnings(text), o.infos(text)];
        let renamed = notes(&separate).map(|all| all.join("\n").replace(other, text));
        assert_eq!(notes(&shared).map(|all| all.join("\n")), renamed, "{text}");
        assert_eq!((shared.value, shared.stats), (separate.value, separate.stats), "{text}");
    }
}

#[test]
fn identical_subexpressions_are_evaluated_once() {
    check("m{} / (m{} + m{})", "m{} /(m{ }+m{  })", (2, 6));
    check("rate(m[60s]) + rate(m[60s])", "rate(m[60s]) + rate(m[1m] )", (2, 4));
    check(
        "sum(rate(m[60s])) / sum(rate(m[60s])) + sum(rate(m[60s]) ^ 2)",
        "sum(rate(m[60s])) / sum(rate(m[1m] )) + sum(rate(m[ 1m]) ^ 2)",
        (2, 6),
    );
    check(
        "sum(rate(h[300s])) + sum(rate(h[300s]))",
        "sum(rate(h[300s])) + sum(rate(h[5m]  ))",
        (2, 4),
    );
    check(
        "histogram_quantile(0.9, c_bucket{}) + histogram_quantile(0.9, c_bucket{} )",
        "histogram_quantile(0.9, c_bucket{}) + histogram_quantile(0.9, c_bucket{ })",
        (4, 8),
    );
    check(
        "max_over_time(rate(m[60s])[9m:1m]) - max_over_time(rate(m[60s])[9m:1m])",
        "max_over_time(rate(m[60s])[9m:1m]) - max_over_time(rate(m[1m] )[9m:1m])",
        (2, 4),
    );
    check("m{} @ 600 + m{} @ 600", "m{} @ 600 + m{}@  600", (2, 4));
    // `absent` reads histograms without their buckets, so its selector cannot share a result with
    // the plain `m{}`.
    check("absent(m{}) or m{} or absent( m{} )", "absent(m{}) or m{ }or absent(m{  })", (4, 6));
}

#[test]
fn subexpressions_with_different_reads_are_not_shared() {
    check("m{} smoothed - m{}", "m{} smoothed -m{ }", (4, 4));
    check(
        "rate(m{}[2m] anchored) - rate(m{}[2m] )",
        "rate(m{}[2m] anchored) - rate(m{ }[2m])",
        (4, 4),
    );
    check("sum(m{}) by (a) or sum(m{} )", "sum(m{}) by (a) or sum(m{ })", (2, 4));
    check("m{} @ 600 or m{} @ 900", "m{} @ 600 or m{ }@ 900", (4, 4));
    check("m{} + m{} offset 1m", "m{} +m{ } offset 1m", (4, 4));
    check("m{} + sum_over_time(m{}[9m:1m])", "m{} +sum_over_time(m{ }[9m:1m])", (4, 4));
    check(
        "histogram_count(h{}) + histogram_quantile(0.5, h{} )",
        "histogram_count(h{}) + histogram_quantile(0.5, h{ })",
        (4, 4),
    );
}

#[test]
fn large_results_are_not_cached() {
    // Each result has two rows of 1.2 million steps.
    let run_range = |text: &str| run(&Query::range(text, 0, 2_400_000, 2));
    let ((shared, read), (separate, read_separate)) =
        (run_range("m{} + m{}"), run_range("m{} +m{ }"));
    assert_eq!((read, read_separate), (4, 4));
    assert!(shared.value == separate.value);
}

#[test]
fn annotation_of_a_repeated_subquery_points_to_the_start_of_the_query() {
    let text = "rate(m[5m:1m]) + rate(m[5m:1m])";
    let infos = run(&Query::instant(text, 1_200_000)).0.infos(text);
    assert!(infos.len() == 1 && infos[0].ends_with("(1:1)"), "{infos:?}");
}
