//! Tests for source labels and selector rewriting.

use varve_model::{Labels, MatchOp, Matcher};

use crate::SourceLabel;

fn labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::from_pairs(pairs.iter().copied()).expect("labels")
}

#[test]
fn source_label_is_applied_before_matchers() {
    let label = SourceLabel::new("region", "eu");
    let with = |pairs: &[(&str, &str)]| label.add(&labels(pairs)).to_string();
    assert_eq!(with(&[("a", "b")]), r#"{a="b", region="eu"}"#);
    assert_eq!(with(&[("region", "x")]), r#"{original_region="x", region="eu"}"#);
    let both = [("original_region", "y"), ("region", "x"), ("z", "1")];
    assert_eq!(with(&both), r#"{original_region="x", region="eu", z="1"}"#);

    let matcher = |op, name, value| Matcher::new(op, name, value).expect("matcher is valid");
    let job = Matcher::equal("job", "a");
    for (op, value, can_match) in [
        (MatchOp::Equal, "eu", true),
        (MatchOp::Equal, "us", false),
        (MatchOp::NotEqual, "eu", false),
        (MatchOp::Regex, "e.|us", true),
        (MatchOp::NotRegex, "e.", false),
        (MatchOp::Equal, "", false),
    ] {
        let rewritten = label.rewrite(&[matcher(op, "region", value), job.clone()]);
        let expected = can_match.then(|| vec![job.clone()]);
        assert_eq!(rewritten.map(|rewritten| rewritten.matchers), expected, "{op:?} {value:?}");
    }
    let rewritten = label
        .rewrite(&[Matcher::equal("original_region", "x"), job])
        .expect("the source can match");
    assert_eq!(rewritten.matchers.len(), 1);
    let seen = label.add(&labels(&[("region", "x")]));
    assert!(
        rewritten.matches_deferred(&seen)
            && !rewritten.matches_deferred(&label.add(&labels(&[("job", "a")])))
    );
}
