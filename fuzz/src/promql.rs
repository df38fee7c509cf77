//! Fuzz checks for PromQL. No input may cause a panic or a stack overflow.
//!
//! Printing a parsed query, on one line or on several, and parsing it again must produce the same
//! syntax tree.

use varve_promql::parse::{Options, parse_expr, parse_metric_selector};
use varve_promql::print::{equivalent, pretty};

use crate::seed::{Seeds, each};

pub(crate) const KEYWORDS: &str = "
    and or unless atan2 bool by without on ignoring group_left group_right offset @ start() end()
    step() sum topk count_values quantile rate label_replace histogram_quantile =~ !~ Inf NaN 1h5m
";

/// Parses the input as a query and as a selector.
pub(crate) fn text(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let options = Options::all();
    if let Ok(expr) = parse_expr(text, &options) {
        for printed in [expr.to_string(), pretty(&expr)] {
            let reparsed = parse_expr(&printed, &options).expect("the printed query parses");
            assert!(equivalent(&reparsed, &expr), "{printed}");
        }
    }
    let _ = parse_expr(text, &Options::default());
    let _ = parse_metric_selector(text, &options);
}

/// Checks regex matchers. The first line of the input is the pattern, and the rest is the value to
/// match.
///
/// For any accepted pattern, `=~` and `!~` must give opposite results.
pub(crate) fn regex(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let (pattern, value) = text.split_once('\n').unwrap_or((text, ""));
    let make = |op| varve_model::Matcher::new(op, "a", pattern);
    let (yes, no) = (make(varve_model::MatchOp::Regex), make(varve_model::MatchOp::NotRegex));
    assert_eq!(yes.is_ok(), no.is_ok());
    if let (Ok(yes), Ok(no)) = (yes, no) {
        assert_ne!(yes.matches(value), no.matches(value));
        // The fast paths for simple patterns must agree with the regex engine.
        let Ok(engine) = varve_model::compile_regex(pattern) else {
            // An unterminated `\Q` also quotes the anchor that `compile_regex` appends.
            assert!(
                pattern.contains(r"\Q"),
                "the matcher accepted a pattern that does not compile"
            );
            return;
        };
        assert_eq!(yes.matches(value), engine.is_match(value.as_bytes()));
    }
}

pub(crate) fn text_seeds() -> Seeds {
    each([
        r#"sum by (a) (rate(m{b=~"c.*", "d.e"!=""}[5m] offset -1h)) > bool 0x1f"#,
        "max_over_time((a / on (b) group_left (c) -d @ end())[1h:1m]) ^ 2",
        r#"m{a="b"}"#,
    ])
}

pub(crate) fn regex_seeds() -> Seeds {
    each(["a|b.*\nbc", "(?i:a+)[^b]{1,2}\\d\nAc1", ".*\\Qa.b\\E.+\na.bc"])
}
