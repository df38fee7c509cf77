//! Handlers of `/series`, `/labels`, `/label/{name}/values` and `/metadata`.

use axum::extract::FromRequestParts;
use axum::response::Response;
use http::request::Parts;
use percent_encoding::percent_decode_str;
use varve_promql::parse::{quote, quote_bytes};
use varve_service::{MetadataQuery, SeriesQuery};

use crate::request::form::Form;
use crate::request::params::{integer, label_name};
use crate::request::tenant::Tenant;
use crate::response::envelope::{ApiError, query_success, success};
use crate::response::json::{push_labels, push_list, push_string};
use crate::response::list::stream_batches;
use crate::state::QueryState;

type Reply = Result<Response, ApiError>;

/// Returns the querier request and the client's limit. The querier request has a limit that is one
/// higher, so that a truncated result can be detected.
fn series_query(state: &QueryState, form: &Form) -> Result<(SeriesQuery, usize), ApiError> {
    let limit = form.limit()?;
    let range = form.range()?;
    let options = state.querier.parse_options();
    let selectors = form.selectors(&options).map_err(ApiError::bad_data)?;
    let fetch_limit = if limit == 0 { 0 } else { limit.saturating_add(1) };
    let clusters = form.clusters()?;
    Ok((SeriesQuery { selectors, range, limit: fetch_limit, clusters }, limit))
}

pub(crate) async fn series(state: QueryState, Tenant(tenant): Tenant, form: Form) -> Reply {
    form.check_syntax()?;
    if form.all("match[]").next().is_none() {
        return Err(ApiError::bad_data("no match[] parameter provided"));
    }
    form.limit()?;
    form.range()?;
    let options = state.querier.parse_options();
    form.selectors(&options).map_err(|e| ApiError::parameter("match[]", e))?;
    let (query, limit) = series_query(&state, &form)?;
    stream_batches(state.querier.series(tenant, query).await?, limit, push_labels).await
}

pub(crate) async fn labels(state: QueryState, Tenant(tenant): Tenant, form: Form) -> Reply {
    let (query, limit) = series_query(&state, &form)?;
    let names = state.querier.labels(tenant, query).await?;
    stream_batches(names, limit, |out, name| push_string(out, name)).await
}

pub(crate) async fn label_values(
    state: QueryState,
    // `Label` must be extracted before `Tenant`, which fails with a different error if the path is
    // not valid UTF-8.
    Label(name): Label,
    Tenant(tenant): Tenant,
    form: Form,
) -> Reply {
    let (query, limit) = series_query(&state, &form)?;
    let values = state.querier.label_values(tenant, name, query).await?;
    stream_batches(values, limit, |out, value| push_string(out, value)).await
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
