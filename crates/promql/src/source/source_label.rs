//! The label that identifies the source of a series.

use serde::{Deserialize, Serialize};
use varve_model::{Labels, Matcher};

use crate::label_match::allows_label;

/// A label that is added to all series of a source before any other processing. An existing value
/// is either moved to `original_<name>` or overwritten. With an empty value, the series lack the label.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceLabel {
    name: Box<str>,
    value: Box<str>,
    moved: Option<Box<str>>,
}

/// A selector rewritten for one source, whose stored series do not have the source label.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SourceSelector {
    /// Matchers that the source can evaluate.
    pub matchers: Vec<Matcher>,
    /// Matchers that can be evaluated only after the source label is added.
    pub deferred: Vec<Matcher>,
}

impl SourceLabel {
    /// Creates a label that moves an existing value to `original_<name>`.
    pub fn new(name: &str, value: &str) -> Self {
        let moved = Some(format!("original_{name}").into());
        Self { moved, ..Self::replacing(name, value) }
    }

    /// Creates a label that overwrites an existing value, like external labels in Thanos.
    pub fn replacing(name: &str, value: &str) -> Self {
        Self { name: name.into(), value: value.into(), moved: None }
    }

    /// Returns the label name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the label value.
    pub fn value(&self) -> &str {
        &self.value
    }

    /// Returns the label name that an existing value is moved to, or `None` if it is overwritten.
    pub fn moved(&self) -> Option<&str> {
        self.moved.as_deref()
    }

    /// Returns whether adding this label can change the label `name`.
    pub fn sets(&self, name: &str) -> bool {
        name == self.name() || Some(name) == self.moved()
    }

    /// Returns whether the label's value satisfies the matchers on its name.
    pub fn can_match(&self, matchers: &[Matcher]) -> bool {
        allows_label(matchers, &self.name, &self.value)
    }

    /// Rewrites a selector for the source. Returns `None` if none of its series can match.
    pub fn rewrite(&self, matchers: &[Matcher]) -> Option<SourceSelector> {
        if !self.can_match(matchers) {
            return None;
        }
        let mut rewritten = SourceSelector::default();
        for matcher in matchers {
            if self.moved() == Some(matcher.name()) {
                rewritten.deferred.push(matcher.clone());
            } else if matcher.name() != &*self.name {
                rewritten.matchers.push(matcher.clone());
            }
        }
        Some(rewritten)
    }

    /// Returns `labels` with the source label added.
    pub fn add(&self, labels: &Labels) -> Labels {
        let existing = Some(labels.get(&self.name)).filter(|value| !value.is_empty());
        let moved = self.moved().zip(existing);
        let stays = |(name, _): &(&str, &str)| {
            *name != &*self.name && moved.is_none_or(|(moved, _)| *name != moved)
        };
        let mut pairs: Vec<(&str, &str)> = labels.iter().filter(stays).chain(moved).collect();
        pairs.extend((!self.value.is_empty()).then_some((&*self.name, &*self.value)));
        pairs.sort_unstable();
        Labels::from_sorted(pairs.into_iter())
    }
}

impl SourceSelector {
    /// Returns whether there are deferred matchers. If so, the source may return series that do not
    /// match the original selector.
    pub fn has_deferred(&self) -> bool {
        !self.deferred.is_empty()
    }

    /// Returns the matchers that a returned series must satisfy after the source label is added.
    pub fn deferred(&self) -> &[Matcher] {
        &self.deferred
    }

    /// Returns whether a returned series, with the source label added, passes the deferred
    /// matchers.
    ///
    /// # Errors
    /// Fails soon after `interrupt` is triggered.
    pub fn matches_deferred(
        &self,
        labels: &Labels,
        interrupt: &varve_runtime::Interrupt,
    ) -> Result<bool, varve_runtime::Interrupted> {
        Matcher::try_all(&self.deferred, |name| labels.get(name), |_| interrupt.check())
    }
}

#[cfg(test)]
mod tests {
    use varve_model::MatchOp;

    use super::*;

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        Labels::from_pairs(pairs.iter().copied()).expect("labels")
    }

    #[test]
    fn slow_matcher_on_the_source_label_occupies_no_worker() {
        let label = SourceLabel::new("region", &"1".repeat(100));
        let slow = [Matcher::new(MatchOp::Regex, "region", ".*1.{1000}x").unwrap()];
        varve_testkit::assert_frees_worker(move || assert_eq!(label.rewrite(&slow), None));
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
            rewritten.matches_deferred(&seen, &Default::default()).unwrap()
                && !rewritten
                    .matches_deferred(&label.add(&labels(&[("job", "a")])), &Default::default())
                    .unwrap()
        );
    }
}
