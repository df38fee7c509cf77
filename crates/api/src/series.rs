//! `/series`, `/labels`, `/label/<name>/values`, `/metadata`.

use axum::extract::FromRequestParts;
use axum::response::Response;
use http::request::Parts;
use percent_encoding::percent_decode_str;
use varve_promql::parse::{quote, quote_bytes};

use crate::json::{push_labels, push_list, push_string};
use crate::list::answer_batches;
use crate::params::{Form, integer, label_name};
use crate::querier::{MetadataQuery, SeriesQuery};
use crate::reply::{ApiError, answer, success};
use crate::roles::QueryState;
use crate::tenant::Tenant;

type Reply = Result<Response, ApiError>;

/// What is asked of the querier: one more than the caller's limit, to know
/// whether something was cut off.
fn series_query(state: &QueryState, form: &Form) -> Result<(SeriesQuery, usize), ApiError> {
    let limit = form.limit()?;
    let range = form.range()?;
    let options = state.querier.parse_options();
    let selectors = form.selectors(&options).map_err(ApiError::bad_data)?;
    let asked = if limit == 0 { 0 } else { limit.saturating_add(1) };
    let clusters = form.clusters()?;
    Ok((SeriesQuery { selectors, range, limit: asked, clusters }, limit))
}

pub(crate) async fn series(state: QueryState, Tenant(tenant): Tenant, form: Form) -> Reply {
    form.whole()?;
    if form.all("match[]").next().is_none() {
        return Err(ApiError::bad_data("no match[] parameter provided"));
    }
    form.limit()?;
    form.range()?;
    let options = state.querier.parse_options();
    form.selectors(&options).map_err(|e| ApiError::parameter("match[]", e))?;
    let (query, limit) = series_query(&state, &form)?;
    answer_batches(state.querier.series(tenant, query).await?, limit, push_labels).await
}

pub(crate) async fn labels(state: QueryState, Tenant(tenant): Tenant, form: Form) -> Reply {
    let (query, limit) = series_query(&state, &form)?;
    let names = state.querier.labels(tenant, query).await?;
    answer_batches(names, limit, |out, name| push_string(out, name)).await
}

pub(crate) async fn label_values(
    state: QueryState,
    // Before the tenant, which cannot be read from a path that is not UTF-8.
    Label(name): Label,
    Tenant(tenant): Tenant,
    form: Form,
) -> Reply {
    let (query, limit) = series_query(&state, &form)?;
    let values = state.querier.label_values(tenant, name, query).await?;
    answer_batches(values, limit, |out, value| push_string(out, value)).await
}

/// The label of `…/label/<name>/values`.
pub(crate) struct Label(String);

impl<S: Sync> FromRequestParts<S> for Label {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        label_of(parts.uri.path())
            .map(Self)
            .map_err(|shown| ApiError::bad_data(format!("invalid label name: {shown}")))
    }
}

/// The name in such a path, or what is there instead of one.
fn label_of(path: &str) -> Result<String, String> {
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
        // Unlike elsewhere 0 means none at all here, as in Prometheus.
        return Ok(success(|out| out.push_str("{}")));
    }
    let metric = Some(form.get("metric").to_owned()).filter(|m| !m.is_empty());
    // Negative is no limit.
    let at_most = |n: i64| usize::try_from(n).unwrap_or(0);
    let limit = at_most(limit.unwrap_or(0));
    let limit_per_metric = at_most(per_metric);
    let query = MetadataQuery { metric, limit, limit_per_metric, clusters: form.clusters()? };
    let result = state.querier.metadata(tenant, query).await?;
    Ok(answer(result, |out, metrics| {
        let most = if limit == 0 { usize::MAX } else { limit };
        let each = if limit_per_metric == 0 { usize::MAX } else { limit_per_metric };
        out.push('{');
        for (i, (name, entries)) in metrics.iter().take(most).enumerate() {
            if i > 0 {
                out.push(',');
            }
            push_string(out, name);
            out.push(':');
            push_list(out, entries.iter().take(each), |out, m| {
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
