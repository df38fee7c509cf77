//! Handler of `/admin/rules/backfill`, which evaluates rules over a past time range.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;

use crate::request::form::Form;
use crate::request::tenant::Tenant;
use crate::response::envelope::{ApiError, success_json};
use crate::state::ProcessState;

/// Maximum time range of one request, in milliseconds (31 days).
const MAX_RANGE: i64 = 31 * 86_400_000;

pub(crate) async fn backfill(
    State(state): State<Arc<ProcessState>>,
    Tenant(tenant): Tenant,
    form: Form,
) -> Result<Response, ApiError> {
    let range = form.range()?.filter(|range| range.start > i64::MIN && range.end < i64::MAX);
    let range = range.ok_or_else(|| ApiError::bad_data("start and end are required"))?;
    if range.is_empty() {
        return Err(ApiError::bad_data("end must not be before start"));
    }
    if range.end.saturating_sub(range.start) > MAX_RANGE {
        return Err(ApiError::bad_data("the time range must not exceed 31 days"));
    }
    let groups = form.all("rule_group[]").map(str::to_owned).collect();
    Ok(success_json(&state.rules()?.backfill(tenant, groups, range).await?))
}
