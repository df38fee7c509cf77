//! Tests for the queries that the parser accepts and rejects. Error messages and positions were
//! compared with the Go parser of Prometheus 3.16.

mod errors;
mod names;
mod printer;
mod scripts;
mod series;

use std::time::Instant;

use proptest::prelude::*;

use super::{Options, parse_duration, parse_expr, parse_metric_selector};
use crate::names::Names;
use crate::print::{equivalent, pretty};

/// Returns options that enable all features except the unquoted printing of UTF-8 names.
fn all() -> Options {
    Options { names: Names::Ascii, ..Options::all() }
}

fn parse(query: &str) -> Result<crate::ast::Expr, super::ParseError> {
    parse_expr(query, &all())
}

/// Asserts that the single-line and multi-line output both parse back to the same tree.
fn assert_round_trips(query: &str, expr: &crate::ast::Expr) {
    for printed in [expr.to_string(), pretty(expr)] {
        let reparsed = parse(&printed).unwrap_or_else(|e| panic!("{query}: {printed}: {e}"));
        assert!(equivalent(&reparsed, expr), "{query}: {printed}");
    }
}

/// Asserts that `query` parses and prints as `want`.
fn check_print(query: &str, want: &str) {
    let expr = parse(query).unwrap_or_else(|e| panic!("{query}: {e}"));
    assert_eq!(expr.to_string(), want, "{query}");
    assert_round_trips(query, &expr);
}

#[test]
fn queries_print_like_prometheus() {
    let cases = [
        // The printed text does not show how operators are grouped, so these cases add parentheses
        // where the grouping matters.
        ("-1^2", "-1 ^ 2"),
        ("1+2*3 ^ 2", "1 + 2 * 3 ^ 2"),
        ("0x1F+1_000+0755+.5e1", "31 + 1000 + 493 + 5"),
        ("+Inf - inf % NaN", "+Inf - +Inf % NaN"),
        ("90m * 2", "1h30m * 2"),
        ("foo { b = 'x' , a!=\"\" }", "foo{a!=\"\",b=\"x\"}"),
        ("{\"a.b\", 'c d'=~`\\d+`}", "{\"c d\"=~\"\\\\d+\",__name__=\"a.b\"}"),
        ("sum without()(foo)", "sum without () (foo)"),
        ("sum(foo)by(a,\"b.c\")", "sum by (a, \"b.c\") (foo)"),
        ("sum by () (foo)", "sum(foo)"),
        ("topk(3,foo)", "topk(3, foo)"),
        ("a+on(x)group_left b", "a + on (x) group_left () b"),
        ("a+ignoring()b", "a + b"),
        ("a==bool fill(1m)b", "a == bool fill (60) b"),
        ("a+fill_right(-2)fill_left(0)b", "a + fill_left (0) fill_right (-2) b"),
        ("foo[5m:]offset -1h@start()", "foo[5m:] @ start() offset -1h"),
        ("foo[300]@1.2345 offset 90", "foo[5m] @ 1.235 offset 1m30s"),
        ("foo offset (5m+step())", "foo offset (5m + step())"),
        ("foo offset 5m + bar", "foo offset 5m + bar"),
        ("foo offset -2^2", "foo offset -2s ^ 2"),
        ("foo[((1m))]", "foo[(1m)]"),
        ("foo[-step()+min_of(1m, 30)*2]", "foo[-step() + min_of(1m, 30) * 2]"),
        ("foo[1h] smoothed", "foo[1h] smoothed"),
        ("foo[range():60s]", "foo[range():1m]"),
        ("foo[step():]", "foo[step():]"),
        ("foo anchored", "foo anchored"),
        ("foo offset 0s", "foo"),
        ("foo </ 5 >/ bar", "foo </ 5 >/ bar"),
        ("sum + by + or + start", "sum + by + or + start"),
        ("fill + fill_left", "fill + fill_left"),
        ("info(foo, {data=~\".*\"})", "info(foo, {data=~\".*\"})"),
        ("foo # comment\n + bar", "foo + bar"),
        ("\"\\xff\\u00e9\"", "\"\\xffé\""),
        ("- - -foo", "---foo"),
        ("max_of(step(), 1)", "max_of(step(), 1)"),
        ("Inf^foo", "(+Inf) ^ foo"),
        ("1/-0s", "1 / -0s"),
        ("foo[0.0001]", "foo[0.0001]"),
        ("foo{a='\\ufffd'}", "foo{a=\"\\ufffd\"}"),
        // For the following queries, Varve's output differs from Prometheus. Prometheus drops the
        // unary plus and prints `@` before `offset`, which changes the meaning of the query. For
        // example, the first query would be read back as `foo offset ((5m) + 1)`.
        ("foo offset +(5m)+1", "foo offset +(5m) + 1"),
        ("foo offset +step()+1", "foo offset +step() + 1"),
        ("foo offset --5m+3m", "foo offset ++5m + 3m"),
        ("foo offset -+5m-3m", "foo offset +-5m - 3m"),
        ("foo offset +-step()^2", "foo offset +-step() ^ 2"),
        ("foo offset (5m)@0/bar", "foo offset (5m) @ 0.000 / bar"),
        ("foo offset (5m) smoothed/bar", "foo offset (5m) smoothed / bar"),
        ("foo offset -(5m)@0/bar", "foo @ 0.000 offset -(5m) / bar"),
        ("rate(foo[5m:]offset(5m)*2@0)", "rate(foo[5m:] offset (5m) * 2 @ 0.000)"),
    ];
    for (query, want) in cases {
        check_print(query, want);
    }
}

#[test]
fn operator_precedence_matches_prometheus() {
    let cases = [
        ("-foo ^ 2", "-(foo ^ 2)"),
        ("-foo * 2", "(-foo) * 2"),
        ("a ^ b ^ c", "a ^ (b ^ c)"),
        ("a ^ -b * c", "(a ^ (-b)) * c"),
        ("a - b - c", "(a - b) - c"),
        ("a or b and c", "a or (b and c)"),
        ("a and b unless c", "(a and b) unless c"),
        ("a == b and c", "(a == b) and c"),
        ("a + b == c", "(a + b) == c"),
        ("a </ b + c", "a </ (b + c)"),
        ("a * b atan2 c", "(a * b) atan2 c"),
        ("a ^ b offset 5m", "a ^ (b offset 5m)"),
    ];
    /// Formats an expression with its grouping made explicit, ignoring parentheses.
    fn bare(expr: &crate::ast::Expr) -> String {
        use crate::ast::ExprKind as K;
        match &expr.kind {
            K::Paren(e) => bare(e),
            K::Binary(b) => format!("[{} {} {}]", bare(&b.lhs), b.op.as_str(), bare(&b.rhs)),
            K::Unary(_, e) => format!("[-{}]", bare(e)),
            _ => expr.to_string(),
        }
    }
    for (plain, grouped) in cases {
        let shape = |q: &str| parse(q).map(|e| bare(&e)).map_err(|e| e.to_string());
        assert_eq!(shape(plain), shape(grouped), "{plain}");
    }
}

#[test]
fn experimental_features_are_disabled_by_default() {
    let cases = [
        (
            "limitk(1, foo)",
            "1:1: parse error: limitk() is experimental and must be enabled with --enable-feature=promql-experimental-functions",
        ),
        ("step()", "1:1: parse error: function \"step\" is not enabled"),
        (
            "a + fill(1) b",
            "1:1: parse error: binop fill modifiers are experimental and not enabled",
        ),
    ];
    for (query, want) in cases {
        let got = parse_expr(query, &Options::default()).map_err(|e| e.to_string());
        assert_eq!(got.err().as_deref(), Some(want), "{query}");
        assert!(parse(query).is_ok(), "{query}");
    }
    for query in ["foo[5m+1m]", "foo[step():]", "foo anchored", "foo[5m] smoothed"] {
        assert!(parse_expr(query, &Options::default()).is_ok(), "{query}");
    }
}

#[test]
fn match_parameter_accepts_only_plain_selectors() {
    for (input, want) in [("up", 1), ("{a=\"b\"}", 1), ("up{a=\"b\",}", 2), ("{}", 0)] {
        assert_eq!(parse_metric_selector(input, &all()).map(|m| m.len()), Ok(want), "{input}");
    }
    for input in ["", "up + 1", "up[5m]", "sum(up)", "1", "up offset 5m", "{a}"] {
        assert!(parse_metric_selector(input, &all()).is_err(), "{input}");
    }
}

#[test]
fn parse_duration_accepts_only_prometheus_durations() {
    assert_eq!(parse_duration("1h30m"), Some(5_400_000));
    assert_eq!(parse_duration("0"), Some(0));
    assert_eq!(parse_duration("-5m"), None);
    assert_eq!(parse_duration("5"), None);
}

#[test]
fn long_queries_are_broken_into_lines() {
    let long = "sum by (namespace) (rate(container_cpu_usage_seconds_total{container!=\"\",image!=\"\"}[5m])) / scalar(foo)";
    let want = "  sum by (namespace) (rate(container_cpu_usage_seconds_total{container!=\"\",image!=\"\"}[5m]))\n/\n  scalar(foo)";
    let expr = parse(long).unwrap_or_else(|e| panic!("{e}"));
    assert_eq!(pretty(&expr), want);
}

#[test]
fn deep_nesting_is_rejected_without_stack_overflow() {
    for unit in
        ["(", "-", "sum(", "1^", "foo[(", "foo offset -(", "abs(", "a or b and c == d + e * -("]
    {
        assert!(parse(&unit.repeat(100_000)).is_err(), "{unit}");
    }
    let chain = vec!["foo"; 100_000].join("+");
    assert!(parse(&chain).is_err());
    assert!(parse(&vec!["foo"; 1000].join("+")).is_ok());
    assert!(parse(&format!("{}1{}", "(".repeat(100), ")".repeat(100))).is_ok());
    let subqueries = format!("foo{}", "[5m:1m]".repeat(5000));
    assert!(parse(&subqueries).is_err());
    let durations =
        format!("foo[{}1{}]", "(".repeat(40), format!("{})", "+1".repeat(1000)).repeat(40));
    let result = parse(&durations).map_err(|e| e.to_string());
    assert_eq!(
        result.err().as_deref(),
        Some("1:302: parse error: duration expression exceeds the limit of 128 operators")
    );
}

/// In production, syntax trees are traversed on runtime threads that have a 2 MiB stack, so the
/// deepest accepted tree must fit in that size.
#[test]
fn deepest_allowed_trees_fit_in_a_2_mib_stack() {
    let walks = || {
        let nested = |inner: &str| format!("{}{inner}{}", "(".repeat(100), ")".repeat(100));
        let duration = nested(&format!("1{}", "+1".repeat(128)));
        for query in [
            format!("foo offset {duration} @ 0{}", "+foo".repeat(1000)),
            nested(&format!("foo{}", "+foo".repeat(900))),
        ] {
            let expr = parse(&query).unwrap_or_else(|e| panic!("{e}"));
            assert_round_trips(&query, &expr);
        }
    };
    let thread = std::thread::Builder::new().stack_size(2 << 20).spawn(walks).unwrap();
    thread.join().unwrap();
}

#[test]
fn parse_time_is_linear_in_query_length() {
    let query = |n: usize| format!("foo{{{}}}", vec!["a=\"b\""; n].join(","));
    // Use the fastest of several runs, because other programs share the machine.
    let seconds = |n: usize| {
        let query = query(n);
        let once = |_| {
            let start = Instant::now();
            assert!(parse(&query).is_ok());
            start.elapsed().as_secs_f64()
        };
        (0..5).map(once).fold(f64::INFINITY, f64::min)
    };
    let (small, large) = (seconds(2_000), seconds(200_000));
    // Linear time gives a factor of 100, and quadratic time a factor of 10,000.
    assert!(large < small * 1000.0, "{small} s and {large} s");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn arbitrary_text_does_not_panic(text in "\\PC{0,80}") {
        let _ = parse(&text);
        let _ = parse_expr(&text, &Options::all());
        let _ = parse_metric_selector(&text, &all());
        let _ = super::parse_series_desc(&text);
    }

    #[test]
    fn random_tokens_are_rejected_or_round_trip(
        parts in prop::collection::vec(prop::sample::select(TOKENS), 0..14),
    ) {
        let text = parts.join(" ");
        if let Ok(expr) = parse(&text) {
            assert_round_trips(&text, &expr);
        }
    }

    #[test]
    fn printed_offsets_round_trip(
        parts in prop::collection::vec(prop::sample::select(DURATION_TOKENS), 1..10),
    ) {
        let text = format!("foo offset {}", parts.join(" "));
        if let Ok(expr) = parse(&text) {
            assert_round_trips(&text, &expr);
        }
    }
}

const DURATION_TOKENS: &[&str] = &[
    "5m",
    "2",
    "-",
    "-",
    "+",
    "+",
    "*",
    "^",
    "(",
    "(",
    ")",
    ")",
    "(5m)",
    "step()",
    "@ 0",
    "anchored",
    "==",
    "min_of(-1, 2)",
    "bar",
];

const TOKENS: &[&str] = &[
    "foo",
    "{a=\"b\"}",
    "{",
    "}",
    "(",
    ")",
    "[",
    "]",
    "[5m]",
    "[5m:1m]",
    "offset",
    "5m",
    "-",
    "+",
    "*",
    "/",
    "^",
    "==",
    "bool",
    "and",
    "or",
    "unless",
    "on",
    "ignoring",
    "(a)",
    "group_left",
    "sum",
    "by",
    "without",
    "rate",
    "abs",
    "1",
    "0x1f",
    "\"s\"",
    "@",
    "start()",
    "end()",
    "step()",
    "range()",
    "anchored",
    "smoothed",
    "fill(1)",
    "min_of(1,2)",
    ",",
    ":",
    "topk(1,",
    "#c\n",
    "é",
    "Inf",
    "NaN",
    "info",
    "</",
    ">/",
    "=~",
    "`r`",
];
