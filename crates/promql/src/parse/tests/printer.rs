//! Tests that the parser reads back every printed name and value.

use proptest::prelude::*;
use varve_model::promql::{quote, selector};
use varve_model::{Labels, MatchOp, Matcher, literal_pattern};

use super::{Options, assert_round_trips, parse, parse_metric_selector};

/// Generates arbitrary text, text with PromQL's syntax and invisible characters, and keywords.
fn text() -> impl Strategy<Value = String> {
    prop_oneof![
        "(?s).{1,6}",
        "[a_:1./=!~,{}()#\"'`\\\\ \n\t\\x00\u{7f}\u{a0}\u{301}\u{200b}\u{feff}\u{fffd}é😀]{1,6}",
        "(?i-u)inf|nan|without|by|on|bool|offset|and|atan2|sum|group_left|start|fill|__name__",
    ]
}

fn matcher() -> impl Strategy<Value = Matcher> {
    let ops = vec![MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex];
    (text(), prop::sample::select(ops), text()).prop_map(|(name, op, value)| {
        let is_regex = matches!(op, MatchOp::Regex | MatchOp::NotRegex);
        let value = if is_regex { literal_pattern([&*value]) } else { value };
        Matcher::new(op, &name, &value).unwrap()
    })
}

proptest! {
    #[test]
    fn printed_selectors_round_trip(matchers in prop::collection::vec(matcher(), 1..4)) {
        let parsed = parse_metric_selector(&selector(&matchers), &Options::default());
        prop_assert_eq!(parsed.unwrap(), matchers);
    }

    #[test]
    fn printed_label_sets_round_trip(pairs in prop::collection::btree_map(text(), text(), 1..4)) {
        let printed = Labels::from_pairs(&pairs).unwrap().to_string();
        let matchers = Vec::from_iter(pairs.iter().map(|(name, value)| Matcher::equal(name, value)));
        prop_assert_eq!(parse_metric_selector(&printed, &Options::default()).unwrap(), matchers);
    }

    #[test]
    fn printed_expressions_round_trip(name in text(), other in text(), matcher in matcher()) {
        prop_assume!(name != other);
        let (name, other) = (quote(&name), quote(&other));
        let query = format!(
            "sum by ({name}) ({{{name}, {matcher}}}) * on ({name}) group_left ({other}) \
             label_join(a, {name}, {other})"
        );
        assert_round_trips(&query, &parse(&query).unwrap());
    }
}
