//! Decides which requests count as use of a metric. The requests of built-in features never count.

use std::slice;

use varve_model::{Matcher, TenantId};
use varve_promql::ast::Expr;
use varve_promql::source::SourceLabel;

use super::terms::{Term, for_each_read, label_value_terms, selects_names, terms};
use crate::Service;

impl Service {
    /// Returns the label that federation adds to the local series of this request, if any.
    pub(crate) fn added_labels(&self) -> &[SourceLabel] {
        let label = self.own_label.as_deref().filter(|_| self.others.is_some());
        label.map_or(&[], slice::from_ref)
    }

    /// Records the reads of a query. `added` are the labels that the query adds to stored series.
    pub(crate) fn record_query(&self, tenant: &TenantId, query: &Expr, added: &[SourceLabel]) {
        for_each_read(query, self.engine.options(), |read| self.record_read(tenant, read, added));
    }

    /// Records the selectors of a request for series or exemplars. Dashboard variables depend on
    /// such requests.
    pub(crate) fn record_list(&self, tenant: &TenantId, selectors: &[Vec<Matcher>]) {
        for matchers in selectors.iter().filter(|matchers| !self.is_browsing(matchers)) {
            self.record_read(tenant, matchers, self.added_labels());
        }
    }

    /// Records the selectors of a request for the values of `label`. With an empty `label`, the
    /// request needs only one matching series.
    pub(crate) fn record_values(&self, tenant: &TenantId, label: &str, selectors: &[Vec<Matcher>]) {
        if self.caller.is_web_ui {
            return;
        }
        let (added, all_series) = (self.added_labels(), [Vec::new()]);
        for matchers in if selectors.is_empty() { &all_series[..] } else { selectors } {
            let is_browsing = self.is_browsing(matchers);
            if !is_browsing && matchers.iter().any(selects_names) {
                self.record_read(tenant, matchers, added);
            } else if !is_browsing || !label.is_empty() {
                self.record_terms(tenant, label_value_terms(label, matchers, added));
            }
        }
    }

    /// Records one selector for each tenant of the request.
    pub(crate) fn record_read(&self, tenant: &TenantId, read: &[Matcher], added: &[SourceLabel]) {
        self.record_terms(tenant, terms(read, added));
    }

    fn record_terms(&self, tenant: &TenantId, terms: Option<Vec<Term<'_>>>) {
        let is_builtin = self.caller.is_builtin || self.caller.is_remote_builtin;
        if let Some(terms) = terms.filter(|_| !is_builtin) {
            self.tenants_of(tenant).iter().for_each(|one| self.last_queried.record(one, &terms));
        }
    }

    /// Returns whether a list request only shows which data exists.
    fn is_browsing(&self, matchers: &[Matcher]) -> bool {
        // A restricted user's request for all series has only the user's matchers.
        self.caller.is_web_ui || matchers == self.caller.access_matchers.as_slice()
    }
}
