//! Decides which requests count as use of a metric. The requests of built-in features never count.

use std::slice;

use varve_model::{Matcher, TenantId};
use varve_promql::ast::Expr;
use varve_promql::source::SourceLabel;

use super::terms::{for_each_read, terms};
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

    /// Records the selectors of a request for series, label values or exemplars. Dashboard variables
    /// depend on such requests.
    pub(crate) fn record_list(&self, tenant: &TenantId, selectors: &[Vec<Matcher>]) {
        // A restricted user's request for all series has only the user's matchers.
        let all_series = self.caller.access_matchers.as_slice();
        for matchers in selectors {
            if !self.caller.is_web_ui && matchers.as_slice() != all_series {
                self.record_read(tenant, matchers, self.added_labels());
            }
        }
    }

    /// Records one selector for each tenant of the request.
    pub(crate) fn record_read(&self, tenant: &TenantId, read: &[Matcher], added: &[SourceLabel]) {
        if let Some(terms) = terms(read, added).filter(|_| !self.caller.is_builtin) {
            self.tenants_of(tenant).iter().for_each(|one| self.last_queried.record(one, &terms));
        }
    }
}
