//! Tests for query limits, cancellation and the propagation of source errors.

use std::sync::Arc;
use std::time::Duration;

use futures::executor::block_on;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use varve_model::{Error, ErrorKind};
use varve_promql::engine::{Cancel, Engine, EngineOptions, Query, is_query_error};
use varve_promql::source::{Estimate, SelectRequest, Selection, SeriesBatch, SeriesSource};

use crate::store::{Budget, MemorySource, engine, run_query, run_unlimited, series};

fn memory(limit: usize) -> MemorySource {
    let series = series(&["a{x=\"1\"} 0+1x60", "a{x=\"2\"} 0+2x60", "a{x=\"3\"} 5x60"]);
    MemorySource { series, batch: 1, budget: Budget::new(limit), error: None }
}

#[test]
fn query_over_its_memory_limit_fails() {
    let query = Query::range("a + on (x) a", 0, 3_600_000, 1000);
    let error = run_query(&engine(false), memory(20_000), &query, Cancel::default()).unwrap_err();
    assert_eq!(error.kind, ErrorKind::ExecutionLimit);
    assert!(error.message.contains("memory limit of 20000 bytes would be exceeded"), "{error}");
    assert!(run_query(&engine(false), memory(10_000_000), &query, Cancel::default()).is_ok());
}

#[test]
fn subqueries_with_huge_step_counts_fail_before_allocating_memory() {
    let check = |text: &str| {
        let query = Query::instant(text, 4_000_000_000_000);
        let error =
            run_query(&engine(false), memory(1 << 30), &query, Cancel::default()).unwrap_err();
        assert!(error.message.contains("memory limit"), "{text}: {error}");
    };
    check("count_over_time(vector(1)[100y:1ms])");
    check("sum_over_time(time()[100y:1ms])".replace("time()", "vector(time())").as_str());
    check("max_over_time(hour()[100y:1ms])");
    check("max_over_time(absent(nothing)[100y:1ms])");
    check("max_over_time(absent_over_time(nothing[1m])[100y:1ms])");
    check("max_over_time((a @ 0)[100y:1ms])");
    check("count_over_time(rate(a[2h] @ 3600)[100y:1ms])");
    check("count_over_time(a[100y:1ms])");
}

#[test]
fn window_bounds_of_rates_count_toward_the_memory_limit() {
    // The subquery has a million steps, and all of them have samples.
    let run = |function: &str| {
        let text = format!("count_over_time({function}(a{{x=\"1\"}}[5m])[1000s:1ms])");
        let query = Query::instant(&text, 3_600_000);
        run_query(&engine(false), memory(56_000_000), &query, Cancel::default())
    };
    assert!(run("last_over_time").is_ok());
    let error = run("rate").unwrap_err();
    assert!(error.message.contains("memory limit"), "{error}");
}

#[test]
fn max_samples_is_enforced() {
    let options = EngineOptions { max_samples: 100, ..EngineOptions::default() };
    let query = Query::range("a", 0, 3_600_000, 60_000);
    let limited = Engine::new(options);
    let error = run_query(&limited, memory(usize::MAX), &query, Cancel::default()).unwrap_err();
    let message = "query processing would load too many samples into memory in query execution";
    assert_eq!((error.kind, error.message.as_str()), (ErrorKind::ExecutionLimit, message));
}

#[test]
fn promql_error_that_quotes_the_message_of_a_limit_is_not_a_limit() {
    for text in [
        "the query memory limit of 1 bytes would be exceeded",
        "query processing would load too many samples into memory in query execution",
    ] {
        let [first, second] = [1, 2].map(|i| format!("a{{i=\"{i}\", x=\"{text}\"}} 1"));
        let query = Query::instant("a + on (x) a", 0);
        let error = run_unlimited(&engine(false), series(&[&first, &second]), &query).unwrap_err();
        assert!(error.message.contains(text) && is_query_error(&error), "{error:?}");
    }
}

#[test]
fn canceled_or_expired_query_fails() {
    let query = Query::instant("sum(a)", 60_000);
    let end = |f: fn(&Cancel)| {
        let cancel = Cancel::default();
        f(&cancel);
        run_query(&engine(false), memory(usize::MAX), &query, cancel).unwrap_err()
    };
    assert_eq!(end(Cancel::cancel).kind, ErrorKind::Canceled);
    let timeout = end(Cancel::expire);
    assert_eq!(timeout.kind, ErrorKind::Timeout);
    assert!(timeout.message.starts_with("query timed out"), "{timeout}");
}

/// A source whose requests never complete.
struct PendingSource;

impl SeriesSource for PendingSource {
    fn select(&self, _: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        futures::stream::pending().boxed()
    }

    fn count(&self, _: Selection) -> BoxFuture<'static, Result<u64, Error>> {
        std::future::pending().boxed()
    }

    fn estimate(&self, _: Selection) -> BoxFuture<'static, Result<Estimate, Error>> {
        std::future::pending().boxed()
    }
}

#[test]
fn timeout_interrupts_query_waiting_for_source() {
    for text in ["a", "sum(rate(a[1m]))", "a or b", "topk(1, a)", "scalar(a)", "a[1m]"] {
        let cancel = Cancel::default();
        let token = cancel.clone();
        let canceler = std::thread::spawn(move || {
            std::thread::sleep(Duration::from_millis(10));
            token.expire();
        });
        let query = Query::instant(text, 60_000);
        let (engine, budget) = (engine(false), Budget::new(1 << 20));
        let result = block_on(engine.run(&query, Arc::new(PendingSource), budget, cancel));
        assert_eq!(result.unwrap_err().kind, ErrorKind::Timeout, "{text}");
        canceler.join().expect("the canceling thread does not panic");
    }
}

#[test]
fn source_errors_are_propagated() {
    let kinds = [ErrorKind::Unavailable, ErrorKind::TooLarge, ErrorKind::Corrupt];
    for kind in kinds {
        for text in ["a", "rate(a[5m])", "sum(a)", "a or b", "absent(a)", "info(a)", "a[5m]"] {
            let error = Some(Error { kind, message: "injected".to_owned() });
            let source = MemorySource { error, ..memory(usize::MAX) };
            let query = Query::instant(text, 60_000);
            let error = run_query(&engine(false), source, &query, Cancel::default()).unwrap_err();
            assert_eq!((error.kind, error.message.as_str()), (kind, "injected"), "{text}");
        }
    }
}

#[test]
fn invalid_queries_return_invalid_error() {
    let check = |query: Query, message: &str| {
        let error = run_unlimited(&engine(false), vec![], &query).unwrap_err();
        assert_eq!((error.kind, error.message.as_str()), (ErrorKind::Invalid, message));
    };
    let range = |text: &str| Query::range(text, 0, 60_000, 60_000);
    check(
        range("a[5m]"),
        "invalid expression type \"range vector\" for range query, must be Scalar or instant Vector",
    );
    check(
        range("\"a\""),
        "invalid expression type \"string\" for range query, must be Scalar or instant Vector",
    );
    check(Query::instant("a[step()]", 0), "2:8: duration must be greater than 0");
    let error = run_unlimited(&engine(false), vec![], &range("a +")).unwrap_err();
    assert_eq!(error.kind, ErrorKind::Invalid);
}

#[test]
fn deep_queries_do_not_overflow_the_stack() {
    let chain = |operand: &str, operator: &str| vec![operand; 1000].join(operator);
    let nest =
        |open: &str, close: &str, n: usize| format!("{}a{}", open.repeat(n), close.repeat(n));
    let run = |text: &str| {
        for query in [Query::instant(text, 600_000), Query::range(text, 0, 600_000, 60_000)] {
            run_query(&engine(true), memory(usize::MAX), &query, Cancel::default())?;
        }
        Ok::<_, varve_model::Error>(())
    };
    let chains = [
        chain("1", " + "),
        chain("time()", " + "),
        chain("sum(a)", " + "),
        chain("a", " or "),
        format!("a{}", " + 1".repeat(1000)),
        format!("a{}", " + 1 + on () group_left sum(a)".repeat(400)),
    ];
    for text in chains {
        assert_eq!(run(&text), Ok(()), "{} …", &text[..20]);
    }
    let nested = [
        ("abs(", ")"),
        ("sum(", ")"),
        ("topk(1, ", ")"),
        ("quantile(0.5, ", ")"),
        ("count_values(\"v\", ", ")"),
        ("max_over_time(", "[1m:1m])"),
        ("absent_over_time(", "[1m:1m])"),
        ("-(", ")"),
        ("(a or ", ")"),
        ("(1 + ", ")"),
        ("vector(scalar(", "))"),
        ("label_replace(", ", \"b\", \"$1\", \"x\", \"(.*)\")"),
        ("histogram_quantile(0.5, ", ")"),
        ("clamp(", ", 0, 1)"),
        ("info(", ")"),
        ("sort(", ")"),
        ("absent(", ")"),
        ("hour(", ")"),
    ];
    for (open, close) in nested {
        assert_eq!(run(&nest(open, close, 25)), Ok(()), "{open}");
        for deep in [31, 62, 100, 120] {
            // The query may succeed or be rejected, but must not overflow the stack.
            if let Err(e) = run(&nest(open, close, deep)) {
                assert_eq!(e.kind, ErrorKind::Invalid, "{open}: {e}");
            }
        }
    }
}
