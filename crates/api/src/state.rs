//! State shared by handlers: one type for each group of routes in the route table.
//!
//! The HTTP listener starts before the roles do, so a role's routes return 503 until it is ready.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use http::request::Parts;
use prometheus::Registry;
use varve_model::{AccessMatchers, Error, ErrorKind, TenantId};
use varve_promql::parse::Options;
use varve_runtime::{Clock, RateLimitedLog};
use varve_service::{Admin, PushStore, Querier, Rules, Senders, ServiceSlot, Tenants, Writer};
use varve_wire::federation::OWN_DATA_HEADER;

use crate::request::caller::caller_from_headers;
use crate::request::form::Form;
use crate::request::identity::access_matchers;
use crate::request::tenant::take_tenant_list;
use crate::response::envelope::ApiError;
use crate::restricted;
use crate::services::{AllowedOrigin, BuildInfo, ProcessInfo};

/// State of the routes that every process serves.
pub(crate) struct ProcessState {
    pub(crate) admin: Arc<dyn Admin>,
    pub(crate) registry: Registry,
    pub(crate) build: BuildInfo,
    pub(crate) process: ProcessInfo,
    pub(crate) federation_label: Option<(String, String)>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) started_ms: i64,
    pub(crate) cors_origins: Vec<AllowedOrigin>,
    /// Whether this process accepts remote write.
    pub(crate) accepts_writes: bool,
    pub(crate) querier: Option<ServiceSlot<dyn Querier>>,
    pub(crate) rules: Option<ServiceSlot<dyn Rules>>,
    pub(crate) pushes: Option<ServiceSlot<dyn PushStore>>,
    pub(crate) senders: Option<ServiceSlot<dyn Senders>>,
    pub(crate) tenants: ServiceSlot<dyn Tenants>,
}

impl ProcessState {
    /// Returns the federation label if `access` rejects its local value. A local alert or sender without
    /// that label is then hidden, as its series are.
    pub(crate) fn hidden_local_label(&self, access: &AccessMatchers) -> Option<&str> {
        let (name, value) = self.federation_label.as_ref()?;
        access.rejects(name, value).then_some(name)
    }

    /// Returns the PromQL parser options of the querier, or the defaults if none is running.
    pub(crate) fn parse_options(&self) -> Options {
        let querier = self.querier.as_ref().and_then(|slot| slot.get());
        querier.map(|querier| querier.parse_options()).unwrap_or_default()
    }

    /// Returns the rules service, or `None` if this process is neither a ruler nor a querier.
    pub(crate) fn optional_rules(&self) -> Result<Option<&Arc<dyn Rules>>, ApiError> {
        self.rules.is_some().then(|| self.rules()).transpose()
    }

    pub(crate) fn rules(&self) -> Result<&Arc<dyn Rules>, ApiError> {
        ruler_service(self.rules.as_ref())
    }

    pub(crate) fn pushes(&self) -> Result<&Arc<dyn PushStore>, ApiError> {
        ruler_service(self.pushes.as_ref())
    }

    pub(crate) fn tenants(&self) -> Result<&Arc<dyn Tenants>, ApiError> {
        Ok(self.tenants.get().ok_or_else(|| not_started("tenant manager"))?)
    }

    pub(crate) fn senders(&self) -> Result<&Arc<dyn Senders>, ApiError> {
        ruler_service(self.senders.as_ref())
    }
}

/// Returns a service of the ruler role. Fails with 404 if this process does not have the service,
/// and with 503 while it is starting.
fn ruler_service<T: ?Sized>(slot: Option<&ServiceSlot<T>>) -> Result<&Arc<T>, ApiError> {
    let message = "this process does not serve this route: send the request to a querier or ruler";
    let slot = slot.ok_or_else(|| Error::new(ErrorKind::NotFound, message))?;
    Ok(slot.get().ok_or_else(|| not_started("ruler"))?)
}

/// State of the query routes. Handlers extract a [`QueryState`] from it.
#[derive(Clone)]
pub(crate) struct QueryRole {
    pub(crate) querier: ServiceSlot<dyn Querier>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) admin: Arc<dyn Admin>,
}

/// The querier for one request, scoped to the request's tenants and the user's label matchers.
///
/// Extraction fails with 503 until the querier has started.
pub(crate) struct QueryState {
    pub(crate) querier: Arc<dyn Querier>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) admin: Arc<dyn Admin>,
}

impl QueryState {
    /// Applies the tenant's query timeout to the parsing of `form`, and returns the parser options.
    pub(crate) fn begin_parsing(&self, tenant: &TenantId, form: &Form) -> Options {
        form.scope.memory().set_timeout(self.querier.query_limits(tenant).duration);
        self.querier.parse_options()
    }
}

impl FromRequestParts<QueryRole> for QueryState {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, role: &QueryRole) -> Result<Self, ApiError> {
        let querier = role.querier.get().ok_or_else(|| not_started("querier"))?;
        let local = parts.headers.get(OWN_DATA_HEADER).and_then(|_| querier.local_querier());
        let mut querier = local.unwrap_or_else(|| Arc::clone(querier));
        if let Some(tenants) = take_tenant_list(parts).await? {
            querier = querier.for_tenants(tenants).unwrap_or(querier);
        }
        let (caller, access) = (caller_from_headers(&parts.headers), access_matchers(parts));
        let querier = restricted::querier_for(querier, caller, access);
        let QueryRole { clock, admin, .. } = role.clone();
        Ok(Self { querier, clock, admin })
    }
}

/// State of the write routes.
pub(crate) struct WriteState {
    pub(crate) writer: ServiceSlot<dyn Writer>,
    pub(crate) admin: Arc<dyn Admin>,
    pub(crate) max_body: usize,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) failures: RateLimitedLog,
}

impl WriteState {
    /// Returns the maximum size of a request body, and its setting for error messages.
    pub(crate) fn body_limit(&self) -> (usize, &'static str) {
        (self.max_body, " (server.max_write_body)")
    }
}

/// Returns the error for a request that arrives before `role` has started.
pub(crate) fn not_started(role: &str) -> Error {
    let message = format!("the {role} of this process has not started yet");
    Error::new(ErrorKind::Unavailable, message)
}
