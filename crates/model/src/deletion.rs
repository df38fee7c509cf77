//! Deletion requests, which hide matching samples from all reads.

use crate::matcher::MAX_STEP_COST;
use crate::{Labels, MAX_PRUNING_MATCHERS, Matcher, TimeRange};

/// A request to delete samples. It applies only to samples that existed at the time of the request.
/// Samples written later are kept.
#[derive(Clone, Debug, PartialEq)]
pub struct Deletion {
    /// The catalog version that added the deletion. Blocks built from this version or a later one
    /// contain none of the deleted samples.
    pub version: u64,
    /// The series selectors. A series is affected if it matches all matchers of any selector.
    pub selectors: Vec<Vec<Matcher>>,
    /// The time range to delete.
    pub range: TimeRange,
}

impl Deletion {
    /// Returns whether the deletion applies to the series with the given labels.
    pub fn matches(&self, labels: &Labels) -> bool {
        let is_match = |m: &Matcher| m.matches(labels.get(m.name()));
        self.selectors.iter().any(|matchers| matchers.iter().all(is_match))
    }

    /// Returns the [cost](Matcher::cost) of [`Self::matches`].
    pub fn cost(&self, labels: &Labels) -> usize {
        let costs = self.selectors.iter().flatten().map(|m| m.cost(labels.get(m.name())));
        costs.fold(0, usize::saturating_add)
    }

    /// Returns whether the deletion may apply to a series that matches all `matchers`.
    ///
    /// The check is conservative. It returns `false` only if a matcher with a known set of values
    /// quickly proves that the selectors are disjoint.
    pub fn may_match(&self, matchers: &[Matcher]) -> bool {
        let matchers = &matchers[..matchers.len().min(MAX_PRUNING_MATCHERS)];
        let excludes = |a: &Matcher, b: &Matcher| {
            let mut cost: usize = 0;
            let mut may_match = |value: &String| {
                cost = cost.saturating_add(b.cost(value));
                cost > MAX_STEP_COST || b.matches(value)
            };
            let values = a.set_matches().filter(|_| a.name() == b.name());
            values.is_some_and(|values| !values.iter().any(&mut may_match))
        };
        let is_disjoint = |a: &Matcher| matchers.iter().any(|b| excludes(a, b) || excludes(b, a));
        self.selectors.iter().any(|selector| !selector.iter().any(is_disjoint))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MatchOp;

    fn matcher(op: MatchOp, name: &str, value: &str) -> Matcher {
        Matcher::new(op, name, value).expect("valid matcher")
    }

    #[test]
    fn deletion_matches_series_of_any_selector() {
        let selectors = vec![
            vec![Matcher::equal("job", "a"), matcher(MatchOp::Regex, "env", "dev|test")],
            vec![Matcher::equal("job", "b")],
        ];
        let deletion = Deletion { version: 1, selectors, range: TimeRange::ALL };
        let check = |pairs: &[(&str, &str)], expected: bool| {
            let labels = Labels::from_pairs(pairs.iter().copied()).expect("labels");
            assert_eq!(deletion.matches(&labels), expected, "{labels}");
            let exactly: Vec<Matcher> = pairs.iter().map(|(n, v)| Matcher::equal(n, v)).collect();
            assert!(!expected || deletion.may_match(&exactly), "{labels}");
        };
        check(&[("job", "a"), ("env", "dev")], true);
        check(&[("job", "a"), ("env", "prod")], false);
        check(&[("job", "a")], false);
        check(&[("job", "b"), ("env", "prod")], true);
        check(&[], false);
    }

    #[test]
    fn may_match_is_false_for_disjoint_selectors() {
        let selectors =
            vec![vec![Matcher::equal("__name__", "up"), matcher(MatchOp::NotEqual, "env", "prod")]];
        let deletion = Deletion { version: 1, selectors, range: TimeRange::ALL };
        let check = |matchers: &[Matcher], may: bool| {
            assert_eq!(deletion.may_match(matchers), may, "{matchers:?}");
        };
        check(&[], true);
        check(&[Matcher::equal("job", "a")], true);
        check(&[Matcher::equal("__name__", "down")], false);
        check(&[matcher(MatchOp::Regex, "__name__", "down|left")], false);
        check(&[matcher(MatchOp::Regex, "__name__", "u.*")], true);
        check(&[matcher(MatchOp::NotRegex, "__name__", "u.*")], false);
        check(&[Matcher::equal("env", "prod")], false);
        check(&[Matcher::equal("env", "dev")], true);
    }
}
