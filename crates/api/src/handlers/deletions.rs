//! Handlers for Prometheus' series deletion API, which requires `server.admin_api`, and for
//! deletion receipts.

use std::fmt::Write;
use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{HeaderName, StatusCode};
use varve_model::{TenantId, TimeRange};
use varve_service::DeletionReceipt;

use crate::request::form::Form;
use crate::request::tenant::Tenant;
use crate::response::envelope::{ApiError, success};
use crate::response::json::{push_list, push_string};
use crate::state::ProcessState;

/// Response header with the ID of the deletion receipt.
const RECEIPT: HeaderName = HeaderName::from_static("x-varve-deletion");

/// Fails with Prometheus' error message unless `server.admin_api` is enabled.
pub(super) fn require_admin_api(state: &ProcessState, tenant: &TenantId) -> Result<(), ApiError> {
    if state.admin.settings(tenant).admin_api {
        return Ok(());
    }
    let status = StatusCode::INTERNAL_SERVER_ERROR;
    Err(ApiError::new(status, "unavailable", "admin APIs disabled"))
}

pub(crate) async fn delete_series(
    State(state): State<Arc<ProcessState>>,
    Tenant(tenant): Tenant,
    form: Form,
) -> Result<Response, ApiError> {
    require_admin_api(&state, &tenant)?;
    form.check_syntax()?;
    if form.all("match[]").next().is_none() {
        return Err(ApiError::bad_data("no match[] parameter provided"));
    }
    let range = form.range()?.unwrap_or(TimeRange::ALL);
    let selectors = form.any_selectors(&state.parse_options()).await?;
    let selectors = selectors.map_err(ApiError::bad_data)?;
    let receipt = state.admin.delete_series(tenant, selectors, range).await?;
    Ok((StatusCode::NO_CONTENT, [(RECEIPT, receipt)]).into_response())
}

pub(crate) async fn clean_tombstones(
    State(state): State<Arc<ProcessState>>,
    Tenant(tenant): Tenant,
) -> Result<StatusCode, ApiError> {
    require_admin_api(&state, &tenant)?;
    state.admin.clean_tombstones(tenant).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) async fn snapshot(
    State(state): State<Arc<ProcessState>>,
    Tenant(tenant): Tenant,
) -> Result<(), ApiError> {
    require_admin_api(&state, &tenant)?;
    let text = "snapshots are not supported: run `varve backup`, or run `varve \
         tools export` to create Prometheus blocks";
    Err(ApiError::new(StatusCode::NOT_IMPLEMENTED, "unavailable", text))
}

pub(crate) async fn receipts(
    State(state): State<Arc<ProcessState>>,
    Tenant(tenant): Tenant,
) -> Result<Response, ApiError> {
    let receipts = state.admin.deletions(tenant).await?;
    Ok(success(|out| push_list(out, &receipts, push_receipt)))
}

fn push_receipt(out: &mut String, receipt: &DeletionReceipt) {
    let DeletionReceipt { id, selectors, times, deleted_ms, .. } = receipt;
    out.push_str("{\"id\":");
    push_string(out, id);
    out.push_str(",\"match\":");
    push_list(out, selectors, |out, selector| push_string(out, selector));
    let nullable = |ms: &Option<i64>| ms.map_or("null".to_owned(), |ms| ms.to_string());
    let (rewritten, erased) = (nullable(&receipt.rewritten_ms), nullable(&receipt.erased_ms));
    // Writing to a String cannot fail.
    let _ = write!(
        out,
        ",\"minTime\":{},\"maxTime\":{},\"deletedMs\":{deleted_ms},\"rewrittenMs\":{rewritten},\"erasedMs\":{erased}",
        times.0, times.1
    );
    out.push_str(",\"unreadable\":");
    push_list(out, &receipt.unreadable, |out, block| push_string(out, block));
    out.push('}');
}
