//! Handlers of `/admin/queries`, which lists and cancels the queries of the whole cluster.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use http::StatusCode;

use crate::request::form::Form;
use crate::request::params::unsigned;
use crate::request::tenant::OptionalTenant;
use crate::response::envelope::{ApiError, success_json};
use crate::state::ProcessState;

/// Number of minutes that the load covers if the request specifies none.
const DEFAULT_MINUTES: u64 = 5;

/// Lists the queries of the request's tenant, or of all tenants if the request specifies none.
pub(crate) async fn list(
    State(state): State<Arc<ProcessState>>,
    OptionalTenant(tenant): OptionalTenant,
    form: Form,
) -> Result<Response, ApiError> {
    let minutes = match form.get("minutes") {
        "" => DEFAULT_MINUTES,
        text => unsigned(text).map_err(|e| ApiError::parameter("minutes", e))?,
    };
    Ok(success_json(&state.admin.queries(tenant, minutes).await?))
}

pub(crate) async fn cancel(
    State(state): State<Arc<ProcessState>>,
    OptionalTenant(tenant): OptionalTenant,
    form: Form,
) -> Result<StatusCode, ApiError> {
    form.check_syntax()?;
    state.admin.cancel_query(tenant, form.get("id")).await?;
    Ok(StatusCode::NO_CONTENT)
}
