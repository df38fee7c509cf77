//! The label matchers with which access control restricts a reader.

use std::sync::Arc;

use crate::{Labels, Matcher};

/// The matchers that every series must satisfy before a user may read it. The default allows all series.
///
/// These matchers travel beside the selectors of a request, because sources rewrite selectors and may
/// remove matchers from them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AccessMatchers(Arc<[Matcher]>);

impl AccessMatchers {
    /// Returns the matchers.
    pub fn as_slice(&self) -> &[Matcher] {
        &self.0
    }

    /// Returns whether the user may read all series.
    pub fn is_unrestricted(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether a matcher refers to a label whose name satisfies `is_label`.
    pub fn depends_on(&self, is_label: impl Fn(&str) -> bool) -> bool {
        self.0.iter().any(|matcher| is_label(matcher.name()))
    }

    /// Returns whether the labels in `names` alone determine which series the user may read.
    pub fn depends_only_on(&self, names: &[&str]) -> bool {
        !self.depends_on(|name| !names.contains(&name))
    }

    /// Returns whether the matchers for the label `name` reject `value`.
    pub fn rejects(&self, name: &str, value: &str) -> bool {
        self.0.iter().any(|matcher| matcher.name() == name && !matcher.matches(value))
    }

    /// Returns whether the user may read a label set. `label` looks up a value by label name.
    pub fn allows<'a>(&self, label: impl Fn(&str) -> Option<&'a String>) -> bool {
        self.0.iter().all(|m| m.matches(label(m.name()).map_or("", String::as_str)))
    }

    /// Returns whether the user may read a series.
    pub fn allows_series(&self, series: &Labels) -> bool {
        self.0.iter().all(|matcher| matcher.matches(series.get(matcher.name())))
    }

    /// Returns `selector` with the access matchers that it lacks.
    pub fn restrict(&self, selector: &[Matcher]) -> Vec<Matcher> {
        let missing = self.0.iter().filter(|matcher| !selector.contains(matcher));
        selector.iter().chain(missing).cloned().collect()
    }
}

impl FromIterator<Matcher> for AccessMatchers {
    fn from_iter<I: IntoIterator<Item = Matcher>>(matchers: I) -> Self {
        Self(matchers.into_iter().collect())
    }
}
