//! Handlers of `/admin/queries`, which lists and cancels the queries of this process.

use axum::response::Response;
use http::StatusCode;

use crate::request::form::Form;
use crate::request::params::unsigned;
use crate::request::tenant::OptionalTenant;
use crate::response::envelope::{ApiError, success_json};
use crate::state::QueryState;

/// Lists the queries of the request's tenant, or of all tenants if the request specifies none.
pub(crate) async fn list(state: QueryState, OptionalTenant(tenant): OptionalTenant) -> Response {
    success_json(&state.active_queries.snapshot(tenant.as_ref(), state.clock.now_ms()))
}

pub(crate) async fn cancel(
    state: QueryState,
    OptionalTenant(tenant): OptionalTenant,
    form: Form,
) -> Result<StatusCode, ApiError> {
    form.check_syntax()?;
    let id = unsigned(form.get("id")).map_err(|e| ApiError::parameter("id", e))?;
    state.active_queries.cancel(tenant.as_ref(), id)?;
    Ok(StatusCode::NO_CONTENT)
}
