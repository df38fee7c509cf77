//! Tests the rewriting of parts and the conversion of annotations.

use varve_model::{AccessMatchers, Labels};
use varve_promql::annotations::Severity;
use varve_promql::engine::EngineOptions;
use varve_promql::parse::{Options, parse_expr};
use varve_promql::source::SourceLabel;

use super::*;

fn parse(text: &str) -> Expr {
    parse_expr(text, &Options::all()).expect(text)
}

fn rewritten(text: &str, dialect: &Dialect, labels: &[SourceLabel], is_shared: bool) -> String {
    let replica_labels = ["replica".to_owned()];
    let access = AccessMatchers::default();
    let rules = LabelRules::new(dialect, &replica_labels, labels, &access);
    rewrite::standard_text(&parse(text), &rules, is_shared, &EngineOptions::default())
        .unwrap_or_default()
}

#[test]
fn labels_are_replaced_around_each_read() {
    let labels = [SourceLabel::replacing("r", "$1")];
    for (text, expected) in [
        (r#"a{r="$1"}"#, r#"label_replace({__name__="a"}, "r", "$$1", "", "")"#),
        ("rate((a[1m]))", r#"label_replace(rate({__name__="a"}[1m]), "r", "$$1", "", "")"#),
        ("timestamp((a))", r#"label_replace(timestamp({__name__="a"}), "r", "$$1", "", "")"#),
        ("rate(a[5m:])", r#"rate(label_replace({__name__="a"}, "r", "$$1", "", "")[5m:1m])"#),
    ] {
        assert_eq!(rewritten(text, &Dialect::default(), &labels, false), expected);
    }
}

#[test]
fn matchers_on_constant_labels_are_applied_before_sending() {
    let external_labels = Labels::from_pairs([("replica", "a"), ("site", "x")]).unwrap();
    let dialect = Dialect { external_labels, may_have_replicas: true, ..Dialect::default() };
    for (text, selector) in [
        (r#"{site="x", replica=""}"#, r#"{__name__!=""}"#),
        (r#"a{site="y"}"#, r#"{__name__="a",site!="",site=""}"#),
        (r#"a{replica="a"}"#, r#"{__name__="a",replica!="",replica=""}"#),
    ] {
        let expected = format!(r#"label_replace({selector}, "site", "x", "", "")"#);
        assert_eq!(rewritten(text, &dialect, &[], false), expected);
    }
    let labels = [SourceLabel::new("r", "eu")];
    assert_eq!(rewritten(r#"a{original_r="x"}"#, &dialect, &labels, false), "");
}

#[test]
fn many_side_of_a_shared_join_is_never_empty() {
    let rewritten = |text| rewritten(text, &Dialect::default(), &[], true);
    let expected = r#"{__name__="a"} * on (r, __unmatched__) group_right () ({__name__="b"} or label_replace(vector(0), "__unmatched__", "1", "", ""))"#;
    assert_eq!(rewritten("a * on (r) group_right b"), expected);
    assert_eq!(rewritten("a and b"), r#"{__name__="a"} and {__name__="b"}"#);
}

#[test]
fn infos_get_their_original_positions() {
    let query = "rate(a[1m]) +\n rate(a[2m]) + quantile_over_time(1, b[1m])";
    let text = rewritten(query, &Dialect::default(), &[SourceLabel::new("r", "eu")], true);
    let restore = |message: &str, column: usize| {
        let all = annotations::restore(&[format!("{message} (1:{column})")], &parse(query), &text)?;
        all.render(query, Severity::Info)[0].strip_prefix(message).map(str::to_owned)
    };
    let counter = "PromQL info: metric might not be a counter, name does not end in \
                   _total/_sum/_count/_bucket: \"a\"";
    let column = |pattern| text.find(pattern).unwrap() + 1;
    assert_eq!(restore(counter, column(r#"{__name__="a"}[1m]"#)).as_deref(), Some(" (1:6)"));
    assert_eq!(restore(counter, column(r#"{__name__="a"}[2m]"#)).as_deref(), Some(" (2:7)"));
    assert_eq!(restore(counter, 1), None);
    let rollups = "PromQL info: raw samples have expired or max_source_resolution is set, so the \
                   result is approximated from the nearest 1h rollup windows for metric name \"b\"";
    assert_eq!(restore(rollups, 1).as_deref(), Some(" (2:35)"));
    assert_eq!(
        restore("PromQL warning: this native histogram metric is not a gauge: \"b\"", 1),
        None
    );
}

#[test]
fn older_engines_evaluate_only_unchanged_operators() {
    let (old, query) = (Dialect::default(), Query::instant("", 0));
    let current = Dialect { is_current: true, ..old.clone() };
    for (text, is_unchanged) in [
        ("histogram_quantile(0.9, sum by (le) (rate(a_bucket[5m])))", true),
        ("histogram_quantile(0.9, sum(rate(a[5m])))", false),
        ("sum(quantile_over_time(0.5, a[5m]))", false),
        ("sort(a)", false),
    ] {
        assert_eq!(old.supports(&query, &parse(text)), is_unchanged, "{text}");
        assert!(current.supports(&query, &parse(text)), "{text}");
    }
}
