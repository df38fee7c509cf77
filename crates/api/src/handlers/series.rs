//! Handlers of `/series`, `/labels`, `/label/{name}/values` and `/metadata`.

use axum::extract::FromRequestParts;
use axum::response::Response;
use http::request::Parts;
use percent_encoding::percent_decode_str;
use varve_model::{TenantId, TimeRange};
use varve_promql::parse::{quote, quote_bytes};
use varve_service::{Batches, MetadataQuery, QueryResponse, SeriesQuery};

use crate::request::form::Form;
use crate::request::params::{integer, label_name};
use crate::request::tenant::Tenant;
use crate::response::envelope::{ApiError, query_success, success};
use crate::response::json::{push_labels, push_list, push_string, push_utc};
use crate::response::list::stream_batches;
use crate::state::QueryState;

type Reply = Result<Response, ApiError>;

/// The parts of a list request that apply to the response.
struct ListOptions {
    /// The client's limit. 0 means no limit.
    limit: usize,
    range_warning: Option<String>,
}

impl ListOptions {
    async fn respond<T: Send + 'static>(
        self,
        mut result: QueryResponse<Batches<T>>,
        push: impl FnMut(&mut String, &T) + Send + 'static,
    ) -> Reply {
        result.warnings.extend(self.range_warning);
        stream_batches(result, self.limit, push).await
    }
}

/// Parses a list request. The querier request has a limit that is one higher than the client's, so
/// that a truncated result can be detected. `invalid` converts the message for an invalid selector.
async fn series_query(
    state: &QueryState,
    tenant: &TenantId,
    form: &Form,
    invalid: fn(String) -> ApiError,
) -> Result<(SeriesQuery, ListOptions), ApiError> {
    let limit = form.limit()?;
    let (range, range_warning) = default_range(state, tenant, form)?.unzip();
    let range = range.or(form.range()?);
    let options = state.begin_parsing(tenant, form);
    let selectors = form.selectors(&options).await?.map_err(invalid)?;
    let fetch_limit = if limit == 0 { 0 } else { limit.saturating_add(1) };
    let query = SeriesQuery { selectors, range, limit: fetch_limit, clusters: form.clusters()? };
    Ok((query, ListOptions { limit, range_warning }))
}

/// Returns the time range and the warning for a request that omits `start` or `end`, if a default
/// time range is enabled.
fn default_range(
    state: &QueryState,
    tenant: &TenantId,
    form: &Form,
) -> Result<Option<(TimeRange, String)>, ApiError> {
    let (start, end) = (form.time("start")?, form.time("end")?);
    let length = state.admin.settings(tenant).metadata_default_range;
    let Some(length) = length.filter(|_| start.is_none() || end.is_none()) else { return Ok(None) };
    let length_ms = i64::try_from(length.as_millis()).unwrap_or(i64::MAX);
    let end = end.unwrap_or_else(|| state.clock.now_ms());
    let start = start.unwrap_or(end.saturating_sub(length_ms));
    let [from, to] = [start, end].map(shortest_rfc3339);
    let warning = format!("start or end not given, applied a default: start={from}, end={to}");
    Ok(Some((TimeRange { start: start.saturating_sub(1), end }, warning)))
}

/// Formats a time without trailing zeros in the fraction, like Go's `RFC3339Nano`.
fn shortest_rfc3339(ms: i64) -> String {
    let mut text = String::new();
    push_utc(&mut text, ms);
    format!("{}Z", text.trim_end_matches(['Z', '0']).trim_end_matches('.'))
}

pub(crate) async fn series(state: QueryState, Tenant(tenant): Tenant, form: Form) -> Reply {
    form.check_syntax()?;
    if form.all("match[]").next().is_none() {
        return Err(ApiError::bad_data("no match[] parameter provided"));
    }
    let invalid = |message: String| ApiError::parameter("match[]", message);
    let (query, list) = series_query(&state, &tenant, &form, invalid).await?;
    list.respond(state.querier.series(tenant, query).await?, push_labels).await
}

pub(crate) async fn labels(state: QueryState, Tenant(tenant): Tenant, form: Form) -> Reply {
    let (query, list) = series_query(&state, &tenant, &form, ApiError::bad_data).await?;
    let names = state.querier.labels(tenant, query).await?;
    list.respond(names, |out, name| push_string(out, name)).await
}

pub(crate) async fn label_values(
    state: QueryState,
    // `Label` must be extracted before `Tenant`, which fails with a different error if the path is
    // not valid UTF-8.
    Label(name): Label,
    Tenant(tenant): Tenant,
    form: Form,
) -> Reply {
    let (query, list) = series_query(&state, &tenant, &form, ApiError::bad_data).await?;
    let values = state.querier.label_values(tenant, name, query).await?;
    list.respond(values, |out, value| push_string(out, value)).await
}

/// The label name in the path `/label/{name}/values`.
pub(crate) struct Label(String);

impl<S: Sync> FromRequestParts<S> for Label {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        label_from_path(parts.uri.path())
            .map(Self)
            .map_err(|quoted| ApiError::bad_data(format!("invalid label name: {quoted}")))
    }
}

/// Extracts the label name from the path. If the name is invalid, the error contains the name in
/// quotes.
fn label_from_path(path: &str) -> Result<String, String> {
    let name = path.strip_suffix("/values").and_then(|p| p.rsplit('/').next()).unwrap_or("");
    let name = String::from_utf8(percent_decode_str(name).collect())
        .map_err(|e| quote_bytes(e.as_bytes()))?;
    let name = label_name(&name);
    if name.is_empty() { Err(quote(&name)) } else { Ok(name) }
}

pub(crate) async fn metadata(state: QueryState, Tenant(tenant): Tenant, form: Form) -> Reply {
    let number = |name: &str| match form.get(name) {
        "" => Ok(None),
        text => integer(text)
            .map(Some)
            .map_err(|_| ApiError::bad_data(format!("{name} must be a number"))),
    };
    let limit = number("limit")?;
    let per_metric = number("limit_per_metric")?.unwrap_or(0);
    if limit == Some(0) {
        // As in Prometheus, a limit of 0 returns nothing on this route.
        return Ok(success(|out| out.push_str("{}")));
    }
    let metric = Some(form.get("metric").to_owned()).filter(|m| !m.is_empty());
    // A negative value means no limit.
    let to_limit = |n: i64| usize::try_from(n).unwrap_or(0);
    let limit = to_limit(limit.unwrap_or(0));
    let limit_per_metric = to_limit(per_metric);
    let query = MetadataQuery { metric, limit, limit_per_metric, clusters: form.clusters()? };
    let result = state.querier.metadata(tenant, query).await?;
    Ok(query_success(result, |out, metrics| {
        let max_metrics = if limit == 0 { usize::MAX } else { limit };
        let max_entries = if limit_per_metric == 0 { usize::MAX } else { limit_per_metric };
        out.push('{');
        for (i, (name, entries)) in metrics.iter().take(max_metrics).enumerate() {
            if i > 0 {
                out.push(',');
            }
            push_string(out, name);
            out.push(':');
            push_list(out, entries.iter().take(max_entries), |out, m| {
                out.push_str("{\"type\":");
                push_string(out, m.kind.as_str());
                out.push_str(",\"unit\":");
                push_string(out, &m.unit);
                out.push_str(",\"help\":");
                push_string(out, &m.help);
                out.push('}');
            });
        }
        out.push('}');
    }))
}
