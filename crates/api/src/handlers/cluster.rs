//! Handlers for the cluster status and for draining and forgetting nodes.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use http::StatusCode;

use crate::request::form::Form;
use crate::request::params::unsigned;
use crate::response::envelope::{ApiError, success};
use crate::state::ProcessState;

pub(crate) async fn status(State(state): State<Arc<ProcessState>>) -> Result<Response, ApiError> {
    let status = state.admin.cluster().await?;
    // Serializing strings and numbers cannot fail.
    let json = serde_json::to_string(&status).unwrap_or_default();
    Ok(success(|out| out.push_str(&json)))
}

pub(crate) async fn drain(
    State(state): State<Arc<ProcessState>>,
    form: Form,
) -> Result<StatusCode, ApiError> {
    form.check_syntax()?;
    state.admin.drain(node(&form)?, form.flag("cancel")?).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) async fn forget(
    State(state): State<Arc<ProcessState>>,
    form: Form,
) -> Result<StatusCode, ApiError> {
    form.check_syntax()?;
    state.admin.forget(node(&form)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Parses the `node` parameter.
fn node(form: &Form) -> Result<u64, ApiError> {
    let number = unsigned(form.get("node"));
    number.map_err(|e| ApiError::bad_data(format!("invalid parameter \"node\": {e}")))
}
