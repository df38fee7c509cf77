//! Handlers for the cluster status and for the operations that change the cluster table.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use varve_model::TenantId;

use crate::request::form::Form;
use crate::request::params::unsigned;
use crate::response::envelope::{ApiError, success, success_json};
use crate::state::ProcessState;

pub(crate) async fn status(State(state): State<Arc<ProcessState>>) -> Result<Response, ApiError> {
    let status = state.admin.cluster().await?;
    // Serializing strings and numbers cannot fail.
    let json = serde_json::to_string(&status).unwrap_or_default();
    Ok(success(|out| out.push_str(&json)))
}

pub(crate) async fn nodes(State(state): State<Arc<ProcessState>>) -> Result<Response, ApiError> {
    Ok(success_json(&state.admin.resources().await?))
}

pub(crate) async fn drain(
    State(state): State<Arc<ProcessState>>,
    form: Form,
) -> Result<StatusCode, ApiError> {
    form.check_syntax()?;
    state.admin.drain(node(&state, &form).await?, form.flag("cancel")?).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) async fn forget(
    State(state): State<Arc<ProcessState>>,
    form: Form,
) -> Result<StatusCode, ApiError> {
    form.check_syntax()?;
    state.admin.forget(node(&state, &form).await?).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) async fn acknowledge_loss(
    State(state): State<Arc<ProcessState>>,
    form: Form,
) -> Result<StatusCode, ApiError> {
    form.check_syntax()?;
    let nodes = form.all("node").map(unsigned).collect::<Result<Vec<_>, _>>();
    let nodes = nodes.map_err(|e| ApiError::parameter("node", e))?;
    let tenant = form.all("tenant").next().map(TenantId::new).transpose();
    let tenant = tenant.map_err(|e| ApiError::parameter("tenant", e.to_string()))?;
    if nodes.is_empty() && tenant.is_none() {
        return Err(ApiError::bad_data("the parameter \"node\" or \"tenant\" is required"));
    }
    state.admin.acknowledge_loss(nodes, tenant).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) async fn set_replication(
    State(state): State<Arc<ProcessState>>,
    form: Form,
) -> Result<StatusCode, ApiError> {
    form.check_syntax()?;
    state.admin.set_replication_factor(number(&form, "factor")?).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns the ID of the node that the `node` parameter identifies by its ID or name.
async fn node(state: &ProcessState, form: &Form) -> Result<u64, ApiError> {
    let name = form.get("node");
    if name.bytes().all(|byte| byte.is_ascii_digit()) {
        return number(form, "node");
    }
    let status = state.admin.cluster().await?;
    let node = status.find_node(name);
    Ok(node.map_err(|e| ApiError::bad_data(format!("invalid parameter \"node\": {e}")))?.node)
}

fn number(form: &Form, name: &str) -> Result<u64, ApiError> {
    let number = unsigned(form.get(name));
    number.map_err(|e| ApiError::bad_data(format!("invalid parameter {name:?}: {e}")))
}
