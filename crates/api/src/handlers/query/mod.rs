//! Handlers of `/query`, `/query_range`, `/query_exemplars`, `/format_query` and `/parse_query`.

pub(crate) mod cost;
pub(crate) mod execute;
mod params;
mod plan;

use axum::response::{IntoResponse, Response};
use http::{HeaderMap, StatusCode};
use varve_model::{TenantId, TimeRange};
use varve_promql::print::{json, pretty};
use varve_promql::value::QueryValue;
use varve_service::{InstantQuery, QueryResponse, RangeQuery, SeriesExemplars, Stats};

use self::cost::Comparison;
use self::params::{QueryParams, deprecated_stats_warning, expression, query_error};
use self::plan::render;
use crate::request::form::Form;
use crate::request::tenant::Tenant;
use crate::response::envelope::{ApiError, query_success, success};
use crate::response::json::{
    Grid, push_float, push_labels, push_list, push_sample, push_scalar, push_series, push_string,
    push_text, push_time,
};
use crate::response::list::{TRUNCATED, stream_list};
use crate::response::offload::offload;
use crate::state::QueryState;

type Reply = Result<Response, ApiError>;

pub(crate) async fn instant(
    state: QueryState,
    Tenant(tenant): Tenant,
    headers: HeaderMap,
    form: Form,
) -> Reply {
    let limit = form.limit()?;
    let params = QueryParams { state: &state, tenant: &tenant, headers: &headers, form: &form };
    let query = params.instant().await?;
    run(params, query, limit).await
}

pub(crate) async fn range(
    state: QueryState,
    Tenant(tenant): Tenant,
    headers: HeaderMap,
    form: Form,
) -> Reply {
    let limit = form.limit()?;
    let params = QueryParams { state: &state, tenant: &tenant, headers: &headers, form: &form };
    let query = params.range().await?;
    run(params, query, limit).await
}

/// Evaluates a query, or returns its plan if `explain` is set.
async fn run(params: QueryParams<'_>, mut query: RangeQuery, limit: usize) -> Reply {
    let (form, querier, tenant) = (params.form, &params.state.querier, params.tenant.clone());
    if form.flag("explain")? && !query.query.analyze {
        return explain(params.state, tenant, query, form).await;
    }
    let comparison = match params.cost()? {
        true => Some(Comparison::begin(&params, &query).await),
        false => None,
    };
    if comparison.is_some() && query.query.stats == Stats::None {
        query.query.stats = Stats::Sums;
    }
    let result = match query.step {
        0 => querier.instant(tenant, InstantQuery { time: query.start, query: query.query }).await,
        _ => querier.range(tenant, query).await,
    };
    respond(result.map_err(query_error)?, limit, form, comparison).await
}

/// Returns the query plan without evaluating the query.
async fn explain(state: &QueryState, tenant: TenantId, query: RangeQuery, form: &Form) -> Reply {
    let plan = state.querier.explain(tenant, query).await.map_err(query_error)?;
    let rendered = form.scope.render(|| render(&plan.value).to_string()).await?;
    Ok(query_success(plan, |out, _| out.extend(["{\"explain\":", &rendered, "}"])))
}

async fn respond(
    mut result: QueryResponse<QueryValue>,
    limit: usize,
    form: &Form,
    comparison: Option<Comparison>,
) -> Reply {
    if limit > 0 && result.value.series() > limit {
        match &mut result.value {
            QueryValue::Vector(v) => v.truncate(limit),
            QueryValue::Matrix(m) => m.truncate(limit),
            QueryValue::Scalar { .. } | QueryValue::String { .. } => {}
        }
        result.warnings.push(TRUNCATED.to_owned());
    }
    result.warnings.extend(deprecated_stats_warning(form));
    let stats = result.stats.take();
    let cost = comparison.zip(stats.as_ref());
    let cost = cost.and_then(|(comparison, stats)| comparison.finish(stats, &mut result.warnings));
    let stats = stats.filter(|_| !form.get("stats").is_empty());
    let kind = result.value.value_type();
    let open = format!("{{\"resultType\":\"{}\",\"result\":", kind.as_str());
    let mut close = String::new();
    let analysis = match result.analysis.take() {
        Some(plan) => Some(form.scope.render(|| render(&plan)).await?),
        None => None,
    };
    for (name, value) in [("stats", stats), ("cost", cost), ("analysis", analysis)] {
        if let Some(value) = value {
            close.push_str(&format!(",\"{name}\":{value}"));
        }
    }
    close.push('}');
    let wrapper = (&*open, &*close);
    let (value, rest) = result.split();
    match value {
        QueryValue::Vector(v) => stream_list(rest.with_value(v), wrapper, push_sample).await,
        QueryValue::Matrix(m) => {
            let mut grid = Grid::default();
            let push = move |out: &mut String, series: &_| push_series(out, series, &mut grid);
            stream_list(rest.with_value(m), wrapper, push).await
        }
        QueryValue::Scalar { time_ms, value } => Ok(query_success(rest, |out, ()| {
            out.push_str(wrapper.0);
            push_scalar(out, time_ms, value);
            out.push_str(wrapper.1);
        })),
        QueryValue::String { time_ms, value } => Ok(query_success(rest, |out, ()| {
            out.push_str(wrapper.0);
            push_text(out, time_ms, &value);
            out.push_str(wrapper.1);
        })),
    }
}

pub(crate) async fn exemplars(state: QueryState, Tenant(tenant): Tenant, form: Form) -> Reply {
    let range = form.range()?.unwrap_or(TimeRange { start: i64::MIN, end: i64::MAX });
    // `range` is left-open, so the requested start is `range.start + 1`.
    if range.end < range.start.saturating_add(1) {
        return Err(ApiError::bad_data("end timestamp must not be before start timestamp"));
    }
    let expr = form.expression(&state.begin_parsing(&tenant, &form)).await?;
    let expr = expr.map_err(|e| ApiError::bad_data(e.to_string()))?;
    let selectors: Vec<_> = expr.selectors().iter().map(|s| s.matchers.clone()).collect();
    if selectors.is_empty() {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let result = state.querier.exemplars(tenant, selectors, range, form.clusters()?).await?;
    let render =
        async move { query_success(result, |out, all| push_list(out, &all, push_exemplars)) };
    Ok(offload(&form.scope.cpu_share(), render).await)
}

fn push_exemplars(out: &mut String, series: &SeriesExemplars) {
    out.push_str("{\"seriesLabels\":");
    push_labels(out, &series.labels);
    out.push_str(",\"exemplars\":");
    push_list(out, &series.exemplars, |out, e| {
        out.push_str("{\"labels\":");
        push_labels(out, &e.labels);
        out.push_str(",\"value\":");
        push_float(out, e.value);
        out.push_str(",\"timestamp\":");
        push_time(out, e.timestamp);
        out.push('}');
    });
    out.push('}');
}

pub(crate) async fn format(state: QueryState, form: Form) -> Reply {
    let expr = expression(&state, &form).await?;
    Ok(form.scope.render(|| success(|out| push_string(out, &pretty(&expr)))).await?)
}

pub(crate) async fn parse(state: QueryState, form: Form) -> Reply {
    let expr = expression(&state, &form).await?;
    Ok(form.scope.render(|| success(|out| out.push_str(&json(&expr).to_string()))).await?)
}
