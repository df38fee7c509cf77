//! The label that identifies the source of a series.

use std::sync::Arc;

use varve_model::{Labels, Matcher};

/// A label that is added to all series of a source before any other processing. An existing value
/// is either moved to `original_<name>` or overwritten.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceLabel {
    name: Arc<str>,
    value: Arc<str>,
    moved: Option<Arc<str>>,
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

    /// Rewrites a selector for the source. Returns `None` if none of its series can match.
    pub fn rewrite(&self, matchers: &[Matcher]) -> Option<SourceSelector> {
        let mut rewritten = SourceSelector::default();
        for matcher in matchers {
            if self.moved() == Some(matcher.name()) {
                rewritten.deferred.push(matcher.clone());
            } else if matcher.name() != &*self.name {
                rewritten.matchers.push(matcher.clone());
            } else if !matcher.matches(&self.value) {
                return None;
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
        pairs.push((&self.name, &self.value));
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

    /// Returns whether a returned series, with the source label added, passes the deferred
    /// matchers.
    pub fn matches_deferred(&self, labels: &Labels) -> bool {
        self.deferred.iter().all(|matcher| matcher.matches(labels.get(matcher.name())))
    }
}
