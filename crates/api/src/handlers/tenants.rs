//! Handlers that list tenants with their usage, and delete and restore tenants.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::response::Response;
use http::StatusCode;
use varve_model::TenantId;
use varve_runtime::config::HumanDuration;

use super::deletions::require_admin_api;
use crate::request::form::Form;
use crate::request::tenant::Tenant;
use crate::response::envelope::{ApiError, success_json};
use crate::state::ProcessState;

pub(crate) async fn list(State(state): State<Arc<ProcessState>>) -> Result<Response, ApiError> {
    Ok(success_json(&state.tenants()?.list().await?))
}

pub(crate) async fn show(
    State(state): State<Arc<ProcessState>>,
    Path(name): Path<String>,
) -> Result<Response, ApiError> {
    Ok(success_json(&state.tenants()?.describe(parse_tenant(&name)?).await?))
}

/// Returns the usage and limits of the request's tenant.
pub(crate) async fn own(
    State(state): State<Arc<ProcessState>>,
    Tenant(tenant): Tenant,
) -> Result<Response, ApiError> {
    Ok(success_json(&state.tenants()?.describe(tenant).await?))
}

pub(crate) async fn delete(
    State(state): State<Arc<ProcessState>>,
    Path(name): Path<String>,
    form: Form,
) -> Result<Response, ApiError> {
    let tenant = parse_tenant(&name)?;
    require_admin_api(&state, &tenant)?;
    form.check_syntax()?;
    if form.get("confirm") != name {
        let why = format!("to delete all data of the tenant, set it to {name:?}");
        return Err(ApiError::parameter("confirm", why));
    }
    let grace_period = parse_grace_period(form.get("grace_period"));
    let grace_period = grace_period.map_err(|why| ApiError::parameter("grace_period", why))?;
    Ok(success_json(&state.tenants()?.delete(tenant, grace_period).await?))
}

pub(crate) async fn restore(
    State(state): State<Arc<ProcessState>>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    state.tenants()?.restore(parse_tenant(&name)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn parse_tenant(name: &str) -> Result<TenantId, ApiError> {
    TenantId::new(name).map_err(|e| ApiError::bad_data(format!("invalid tenant in the path: {e}")))
}

fn parse_grace_period(text: &str) -> Result<Option<Duration>, String> {
    if text.is_empty() {
        return Ok(None);
    }
    Ok(Some(text.parse::<HumanDuration>()?.0))
}
