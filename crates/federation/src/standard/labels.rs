//! The difference between the labels that a remote engine sees and the labels that a part sees.

use varve_model::{AccessMatchers, Matcher};
use varve_promql::label_match::allows_label;
use varve_promql::source::SourceLabel;

use super::Dialect;
use crate::selector::{has_label, non_empty};

/// The labels that several operators of Prometheus drop since version 3.16.
const METADATA_LABELS: [&str; 2] = ["__type__", "__unit__"];

/// The rules that derive the labels of a part's series from the stored labels.
pub(super) struct LabelRules<'a> {
    dialect: &'a Dialect,
    /// The labels that are removed after the external labels are added.
    replica_labels: &'a [String],
    /// The labels that are added last, in this order.
    member_labels: &'a [SourceLabel],
    access: &'a AccessMatchers,
}

/// The arguments of a `label_replace` call after the vector: destination, replacement, source and
/// regular expression.
pub(super) type Replacement = [String; 4];

/// Returns the replacement that sets a label to a constant.
pub(super) fn constant(name: &str, value: &str) -> Replacement {
    [name, &value.replace('$', "$$"), "", ""].map(str::to_owned)
}

impl<'a> LabelRules<'a> {
    pub(super) fn new(
        dialect: &'a Dialect,
        replica_labels: &'a [String],
        member_labels: &'a [SourceLabel],
        access: &'a AccessMatchers,
    ) -> Self {
        let replica_labels = if dialect.may_have_replicas { replica_labels } else { &[] };
        Self { dialect, replica_labels, member_labels, access }
    }

    /// Returns the external labels that are not replica labels.
    fn external_labels(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let all = self.dialect.external_labels.iter();
        all.filter(|(name, _)| !self.replica_labels.iter().any(|replica| replica == name))
    }

    /// Returns the labels that have the same value in all series, provided that no series stores
    /// them. A replica label has the empty value.
    fn constant_labels(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.external_labels().chain(self.replica_labels.iter().map(|name| (name.as_str(), "")))
    }

    /// Returns the labels that no selected series may store. Such a series might have to be merged
    /// with another series, which PromQL cannot express.
    pub(super) fn absent_labels(&self) -> Vec<&'a str> {
        let metadata = METADATA_LABELS.into_iter().filter(|_| !self.dialect.is_current);
        self.constant_labels().map(|(name, _)| name).chain(metadata).collect()
    }

    /// Returns the replacements that turn the stored labels into the part's labels, in order.
    pub(super) fn replacements(&self) -> Vec<Replacement> {
        let mut all: Vec<_> = self.external_labels().map(|(n, value)| constant(n, value)).collect();
        for label in self.member_labels {
            let copy = |moved| [moved, "$1", label.name(), "(.+)"].map(str::to_owned);
            all.extend(label.moved().map(copy));
            all.push(constant(label.name(), label.value()));
        }
        all
    }

    /// Returns the matchers for the stored series that `matchers` select and the user may read, or
    /// `None` if there is no such selector.
    pub(super) fn stored_matchers(&self, matchers: &[Matcher]) -> Option<Vec<Matcher>> {
        // The remote engine may not see a replica label, and its result cannot be checked.
        if self.access.depends_on(|name| self.replica_labels.iter().any(|label| label == name)) {
            return None;
        }
        let mut stored = Vec::new();
        for matcher in &self.access.restrict(matchers) {
            let name = matcher.name();
            let value = match self.member_labels.iter().rfind(|label| label.sets(name)) {
                Some(label) if label.name() == name => Some(label.value()),
                // The value comes from one of two stored labels.
                Some(_) => return None,
                None => self.constant_labels().find(|(n, _)| *n == name).map(|(_, value)| value),
            };
            match value {
                None => stored.push(matcher.clone()),
                Some(value) if allows_label(std::slice::from_ref(matcher), name, value) => {}
                Some(_) => stored.extend([has_label(name), Matcher::equal(name, "")]),
            }
        }
        Some([non_empty(stored), self.dialect.required_matchers.clone()].concat())
    }
}
