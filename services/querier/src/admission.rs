//! Admission of a read request: the check against `blocked_queries`, and the start of tracking.
//!
//! Every API reaches the querier through the `Querier` trait. Its methods admit a request before
//! they use the queue, the results cache or any data.

use std::slice;
use std::sync::Arc;

use varve_model::{Error, ErrorKind, Matcher, TENANT_LABEL, TenantId, TimeRange};
use varve_promql::print::{normalize, normalize_selector};
use varve_promql::source::SourceLabel;
use varve_query::{CostSink, Meter};
use varve_service::{Query, QueryIdentity, RangeQuery};
use varve_wire::v1::QueryRecord;

use crate::Service;
use crate::activity::Description;

/// Length at which the text of a tracked request is truncated, in bytes.
const MAX_TEXT_BYTES: usize = 4096;

/// The data that a request selects.
#[derive(Clone, Copy)]
pub(crate) enum Subject<'a> {
    /// A PromQL query with its start, end and step.
    Query(&'a Query, (i64, i64, i64)),
    /// Series selectors and a time range.
    Selectors(&'a [Vec<Matcher>], Option<TimeRange>),
}

impl<'a> Subject<'a> {
    pub(crate) fn range(request: &'a RangeQuery) -> Self {
        Self::Query(&request.query, (request.start, request.end, request.step))
    }

    /// Returns the normalized text without the matchers in `without`, followed by the text of each
    /// selector if there are several.
    fn normalized(self, without: &[Matcher]) -> Vec<String> {
        match self {
            Self::Query(query, _) => vec![normalize(&query.expr, without)],
            Self::Selectors(selectors, _) => {
                let mut texts: Vec<_> = selectors
                    .iter()
                    .map(|matchers| normalize_selector(matchers, without))
                    .collect();
                if texts.len() != 1 {
                    texts.insert(0, texts.join(" or "));
                }
                texts
            }
        }
    }

    /// Returns the start, end and step. A range that is unbounded on either side is omitted.
    fn times(self) -> (i64, i64, i64) {
        match self {
            Self::Query(_, times) => times,
            Self::Selectors(_, Some(TimeRange { start, end }))
                if start > i64::MIN && end < i64::MAX =>
            {
                (start + 1, end, 0)
            }
            Self::Selectors(..) => (0, 0, 0),
        }
    }
}

impl Service {
    /// Starts tracking a request, and returns the querier that must serve it. The request ends when
    /// that querier and all of its sessions have been dropped.
    ///
    /// # Errors
    /// Fails if the request is blocked for any of its tenants, or if the caller's matchers cannot be
    /// applied.
    pub(crate) fn admit(
        &self,
        call: &'static str,
        tenant: &TenantId,
        subject: Subject<'_>,
    ) -> Result<Self, Error> {
        if self.others.is_none() {
            self.check_access_to_stored_series()?;
        }
        if matches!(subject, Subject::Query(query, _) if query.analyze) {
            self.check_access_to_estimates()?;
        }
        let (read, caller) = (self.tenants_of(tenant), &*self.caller);
        // Only the series of a request for several tenants have the tenant label.
        if self.tenants.is_empty() && caller.access_matchers.rejects(TENANT_LABEL, tenant.as_str())
        {
            let text = format!("the user's matchers on {TENANT_LABEL} exclude tenant {tenant}");
            return Err(Error::new(ErrorKind::Forbidden, text));
        }
        let tenants = caller.owner.as_ref().map_or(read, slice::from_ref);
        // The first text is the query as the user wrote it, apart from formatting.
        let mut texts = subject.normalized(caller.access_matchers.as_slice());
        if !caller.access_matchers.is_unrestricted() {
            texts.extend(subject.normalized(&[]));
        }
        let sent = match subject {
            Subject::Query(query, _) => {
                texts.push(query.text.clone());
                &query.text
            }
            Subject::Selectors(..) => &texts[0],
        };
        let (start_ms, end_ms, step_ms) = subject.times();
        let record = QueryRecord {
            tenant: tenants.iter().map(TenantId::as_str).collect::<Vec<_>>().join("|"),
            call: call.to_owned(),
            query: truncated(sent),
            start_ms,
            end_ms,
            step_ms,
            address: caller.address.clone(),
            agent: caller.agent.clone(),
            user: caller.user.clone(),
            dashboard: caller.dashboard.clone(),
            panel: caller.panel.clone(),
            is_rule: caller.is_rule,
            is_builtin: caller.is_builtin,
            trace_id: varve_runtime::trace::current_trace_id().unwrap_or_default(),
            ..QueryRecord::default()
        };
        let mut existing = tenants.to_vec();
        existing.retain(|tenant| self.tenant_registry.exists(tenant));
        let has_unknown_tenant = existing.len() < tenants.len();
        let description =
            Description { record, normalized: truncated(&texts[0]), has_unknown_tenant };
        let identity = QueryIdentity { texts: &texts, caller };
        // The requests of built-in features are neither blocked nor charged to a tenant.
        let charged = if caller.is_builtin { &[][..] } else { &existing[..] };
        for tenant in caller.owner.iter().chain(read).filter(|_| !caller.is_builtin) {
            if let Some(block) = self.limits.find_block(tenant, &identity) {
                self.activity
                    .record_blocked(existing.contains(tenant).then_some(tenant), &description);
                let text = format!(
                    "query is blocked for tenant {tenant} by an administrator (blocked_queries): it \
                     matches {}",
                    block.describe()
                );
                return Err(Error::new(ErrorKind::Execution, text));
            }
        }
        let request = Arc::new(self.activity.begin(charged, description));
        let mut admitted = self.metered(Arc::clone(&request) as Arc<dyn CostSink>);
        admitted.request = Some(request);
        Ok(admitted)
    }

    /// Fails if the caller's matchers depend on the cluster label, which stored series do not have.
    pub(crate) fn check_access_to_stored_series(&self) -> Result<(), Error> {
        let Some(label) = &self.own_label else { return Ok(()) };
        let needs_label = |m: &Matcher| {
            label.moved() == Some(m.name())
                || (m.name() == label.name() && !(m.matches(label.value()) && m.matches("")))
        };
        if !self.caller.access_matchers.as_slice().iter().any(needs_label) {
            return Ok(());
        }
        let text = format!(
            "this request reads series without the cluster label {0:?} (federation.label), so it \
             is not available to users with matchers on that label or on original_{0}",
            label.name()
        );
        Err(Error::new(ErrorKind::Forbidden, text))
    }

    /// Fails if the caller's matchers depend on a label that the query adds. Estimates are made before
    /// such a label is added, so they would count hidden series.
    pub(crate) fn check_access_to_estimates(&self) -> Result<(), Error> {
        let tenant_label = (!self.tenants.is_empty()).then(|| SourceLabel::new(TENANT_LABEL, ""));
        let mut added = self.own_label.as_deref().into_iter().chain(&tenant_label);
        let access = &self.caller.access_matchers;
        let Some(label) = added.find(|label| access.depends_on(|name| label.sets(name))) else {
            return Ok(());
        };
        let text = format!(
            "query plans and cost estimates are not available to users with matchers on the label {:?}",
            label.name()
        );
        Err(Error::new(ErrorKind::Forbidden, text))
    }

    /// Returns a copy of this querier whose sessions report their costs to `sink`.
    pub(crate) fn metered(&self, sink: Arc<dyn CostSink>) -> Self {
        let mut copy = self.clone();
        copy.reader = copy.reader.with_meter(Meter::new(sink));
        copy
    }
}

fn truncated(text: &str) -> String {
    match text.len() <= MAX_TEXT_BYTES {
        true => text.to_owned(),
        false => format!("{}…", &text[..text.floor_char_boundary(MAX_TEXT_BYTES)]),
    }
}
