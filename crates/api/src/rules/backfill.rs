//! `/admin/rules/backfill`: rules over a time in the past.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;

use super::RulesState;
use super::list::json;
use crate::params::Form;
use crate::reply::ApiError;
use crate::tenant::Tenant;

/// The longest time, in milliseconds, that one request may be about: 31 days.
const MAX_RANGE: i64 = 31 * 86_400_000;

pub(super) async fn backfill(
    State(state): State<Arc<RulesState>>,
    Tenant(tenant): Tenant,
    form: Form,
) -> Result<Response, ApiError> {
    let range = form.range()?.filter(|range| range.start > i64::MIN && range.end < i64::MAX);
    let range = range.ok_or_else(|| ApiError::bad_data("start and end are needed"))?;
    if range.is_empty() {
        return Err(ApiError::bad_data("end must not be before start"));
    }
    if range.end.saturating_sub(range.start) > MAX_RANGE {
        return Err(ApiError::bad_data("at most 31 days can be evaluated at once"));
    }
    let groups = form.all("rule_group[]").map(str::to_owned).collect();
    Ok(json(&state.uploads()?.backfill(tenant, groups, range).await?))
}
