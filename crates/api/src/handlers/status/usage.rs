//! Handler of `/status/usage`, which reports storage usage in a time range by label value.

use axum::response::Response;
use serde_json::{Value, json};
use varve_model::{METRIC_NAME, TimeRange};
use varve_service::{StorageUsage, UsageQuery, ValueUsage};

use super::tsdb;
use crate::request::form::Form;
use crate::request::params::label_name;
use crate::request::tenant::Tenant;
use crate::request::time::parse_duration_ns;
use crate::response::envelope::{ApiError, query_success};
use crate::state::QueryState;

/// Length of the time range if `start` is omitted.
const DEFAULT_RANGE_MS: i64 = 3_600_000;

pub(crate) async fn usage(
    state: QueryState,
    Tenant(tenant): Tenant,
    form: Form,
) -> Result<Response, ApiError> {
    form.check_syntax()?;
    let query = parse_query(&state, &form).await?;
    let result = state.querier.usage(tenant, query).await?;
    Ok(query_success(result, |out, usage| out.push_str(&usage_json(usage).to_string())))
}

async fn parse_query(state: &QueryState, form: &Form) -> Result<UsageQuery, ApiError> {
    let limit = tsdb::limit(form)?;
    let end = form.time("end")?.unwrap_or_else(|| state.clock.now_ms());
    let start = form.time("start")?.unwrap_or_else(|| end.saturating_sub(DEFAULT_RANGE_MS));
    if start >= end {
        return Err(ApiError::parameter("end", "must be later than start"));
    }
    let offset = match form.get("offset") {
        "" => end.saturating_sub(start),
        text => match parse_duration_ns(text).map(|ns| ns / 1_000_000) {
            Ok(offset) if offset > 0 => offset,
            Ok(_) => return Err(ApiError::parameter("offset", "must be positive")),
            Err(e) => return Err(ApiError::parameter("offset", e)),
        },
    };
    let by = match form.get("by") {
        "" => METRIC_NAME.to_owned(),
        name => label_name(name),
    };
    let mut selectors = form.any_selectors(&state.querier.parse_options()).await?;
    let matchers = match &mut selectors {
        Ok(all) if all.len() > 1 => {
            return Err(ApiError::parameter("match[]", "at most one selector is allowed"));
        }
        Ok(all) => all.pop().unwrap_or_default(),
        Err(e) => return Err(ApiError::parameter("match[]", &*e)),
    };
    let range = TimeRange::new(start, end);
    let before = TimeRange::new(start.saturating_sub(offset), end.saturating_sub(offset));
    Ok(UsageQuery { matchers, by, range, before, limit })
}

fn usage_json(usage: StorageUsage) -> Value {
    let sums = |usage: &ValueUsage| {
        json!({
            "series": usage.series,
            "seriesBefore": usage.series_before,
            "samples": usage.samples,
            "bytes": usage.bytes,
        })
    };
    let value = |usage: &ValueUsage| {
        let mut row = sums(usage);
        row["value"] = json!(usage.value);
        if let Some(time) = usage.last_queried {
            row["lastQueriedMs"] = json!(time);
        }
        row
    };
    json!({
        "total": sums(&usage.total),
        "count": usage.count,
        "values": usage.values.iter().map(value).collect::<Vec<_>>(),
        "queriesTrackedSinceMs": usage.queries_tracked_since,
    })
}
