//! An ordered list of rules that keep or drop series.

use crate::{Labels, Matcher};

/// A filter that keeps or drops each series according to the first rule that matches it. A series
/// that matches no rule is kept.
#[derive(Clone, Debug, Default)]
pub struct SeriesFilter(Vec<(Vec<Matcher>, bool)>);

impl SeriesFilter {
    /// Creates a filter from ordered rules. Each rule has matchers and a flag that is `true` to
    /// keep the matching series. A rule without matchers matches every series.
    pub fn new(rules: Vec<(Vec<Matcher>, bool)>) -> Self {
        Self(rules)
    }

    /// Returns whether the series with the given labels is kept.
    pub fn keeps(&self, labels: &Labels) -> bool {
        let matches_all =
            |matchers: &[Matcher]| matchers.iter().all(|m| m.matches(labels.get(m.name())));
        self.0.iter().find(|(matchers, _)| matches_all(matchers)).is_none_or(|(_, keep)| *keep)
    }

    /// Returns the selectors of the drop rules. They match every dropped series, and may also match
    /// series that an earlier rule keeps.
    pub fn dropped(&self) -> impl Iterator<Item = &[Matcher]> {
        self.0.iter().filter(|(_, keep)| !keep).map(|(matchers, _)| matchers.as_slice())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MatchOp;

    #[test]
    fn first_matching_rule_wins() {
        let is = |name: &str, value: &str| {
            vec![Matcher::new(MatchOp::Equal, name, value).expect("valid matcher")]
        };
        let rules = vec![(is("env", "dev"), false), (is("slo", "1"), true), (Vec::new(), false)];
        let check = |rules: &[(Vec<Matcher>, bool)], pairs: &[(&str, &str)], keep: bool| {
            let labels = Labels::from_pairs(pairs.iter().copied()).expect("labels");
            assert_eq!(SeriesFilter::new(rules.to_vec()).keeps(&labels), keep, "{labels}");
        };
        check(&rules, &[("env", "dev"), ("slo", "1")], false);
        check(&rules, &[("env", "prod"), ("slo", "1")], true);
        check(&rules, &[("env", "prod")], false);
        check(&rules[..2], &[("env", "prod")], true);
        check(&rules[..0], &[("env", "dev")], true);
    }
}
