//! Handlers of `/status/usage`, which reports storage usage in a time range by label value, and of
//! `/status/unused_metrics`, which reports the usage of the metrics that are not read.

use axum::response::Response;
use serde_json::{Value, json};
use varve_model::{DAY_MS, METRIC_NAME, TenantId, TimeRange};
use varve_service::{
    BroadSelector, StorageUsage, UnusedMetrics, UnusedMetricsQuery, UsageQuery, ValueUsage,
};

use super::tsdb;
use crate::request::form::Form;
use crate::request::params::label_name;
use crate::request::tenant::Tenant;
use crate::request::time::parse_duration_ns;
use crate::response::envelope::{ApiError, query_success};
use crate::state::QueryState;

/// Length of the time range if `start` is omitted.
const DEFAULT_RANGE_MS: i64 = 3_600_000;
/// Length of the period without reads if `period` is omitted.
const DEFAULT_PERIOD_MS: i64 = 30 * DAY_MS;
/// Shortest duration that is accepted as a number of seconds. A smaller number means days or hours.
const MIN_PLAIN_DURATION_MS: i64 = 3_600_000;

pub(crate) async fn usage(
    state: QueryState,
    Tenant(tenant): Tenant,
    form: Form,
) -> Result<Response, ApiError> {
    form.check_syntax()?;
    let query = parse_query(&state, &tenant, &form).await?;
    let result = state.querier.usage(tenant, query).await?;
    Ok(query_success(result, |out, usage| out.push_str(&usage_json(usage).to_string())))
}

/// Handles `/status/unused_metrics`. The tenant is extracted first, which rejects a tenant list.
pub(crate) async fn unused_metrics(
    Tenant(tenant): Tenant,
    state: QueryState,
    form: Form,
) -> Result<Response, ApiError> {
    form.check_syntax()?;
    let usage =
        UsageQuery { by: METRIC_NAME.to_owned(), ..parse_query(&state, &tenant, &form).await? };
    let period_ms = positive_ms("period", form.get("period"))?.unwrap_or(DEFAULT_PERIOD_MS);
    let since_ms = state.clock.now_ms().saturating_sub(period_ms);
    let result = state.admin.unused_metrics(tenant, UnusedMetricsQuery { usage, since_ms }).await?;
    Ok(query_success(result, |out, unused| {
        let UnusedMetrics { usage, all_series, all_bytes, caveats, broad_selectors } = unused;
        let mut data = usage_json(usage);
        data["all"] = json!({"series": all_series, "bytes": all_bytes});
        data["complete"] = json!(caveats.is_empty());
        data["caveats"] = json!(caveats);
        let to_json = |one: &BroadSelector| json!({"selector": one.text, "metrics": one.metrics});
        data["broadSelectors"] = broad_selectors.iter().map(to_json).collect();
        out.push_str(&data.to_string());
    }))
}

/// Parses the duration in the parameter `name` into milliseconds. Returns `None` if it is empty.
fn positive_ms(name: &'static str, text: &str) -> Result<Option<i64>, ApiError> {
    if text.is_empty() {
        return Ok(None);
    }
    match parse_duration_ns(text).map(|ns| ns / 1_000_000) {
        Ok(1..MIN_PLAIN_DURATION_MS) if text.parse::<f64>().is_ok() => {
            Err(ApiError::parameter(name, "the unit is missing; append a unit such as d, h or s"))
        }
        Ok(ms) if ms > 0 => Ok(Some(ms)),
        Ok(_) => Err(ApiError::parameter(name, "must be positive")),
        Err(e) => Err(ApiError::parameter(name, e)),
    }
}

async fn parse_query(
    state: &QueryState,
    tenant: &TenantId,
    form: &Form,
) -> Result<UsageQuery, ApiError> {
    let limit = tsdb::limit(form)?;
    let end = form.time("end")?.unwrap_or_else(|| state.clock.now_ms());
    let start = form.time("start")?.unwrap_or_else(|| end.saturating_sub(DEFAULT_RANGE_MS));
    if start >= end {
        return Err(ApiError::parameter("end", "must be later than start"));
    }
    let offset = positive_ms("offset", form.get("offset"))?.unwrap_or(end.saturating_sub(start));
    let by = match form.get("by") {
        "" => METRIC_NAME.to_owned(),
        name => label_name(name),
    };
    let mut selectors = form.any_selectors(&state.begin_parsing(tenant, form)).await?;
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
