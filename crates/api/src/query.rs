//! `/query`, `/query_range`, `/query_exemplars`, `/format_query`.

use axum::response::{IntoResponse, Response};
use http::{HeaderMap, StatusCode};
use varve_model::{Error, ErrorKind, TenantId, TimeRange};
use varve_promql::ast::Expr;
use varve_promql::parse::{parse_expr, quote};
use varve_promql::print::{json, pretty};
use varve_promql::value::QueryValue;

use crate::asked::Asked;
use crate::cost::Comparison;
use crate::json::{
    Grid, push_float, push_labels, push_list, push_sample, push_scalar, push_series, push_string,
    push_text, push_time,
};
use crate::list::answer_list;
use crate::params::Form;
use crate::plan::render;
use crate::querier::{Answer, InstantQuery, RangeQuery, Stats};
use crate::reply::{ApiError, answer, success};
use crate::roles::QueryState;
use crate::tenant::Tenant;

pub(crate) const TRUNCATED: &str = "results truncated due to limit";

type Reply = Result<Response, ApiError>;

pub(crate) async fn instant(
    state: QueryState,
    Tenant(tenant): Tenant,
    headers: HeaderMap,
    form: Form,
) -> Reply {
    let limit = form.limit()?;
    let asked = Asked { state: &state, tenant: &tenant, headers: &headers, form: &form };
    let query = asked.instant()?;
    run(asked, query, limit).await
}

pub(crate) async fn range(
    state: QueryState,
    Tenant(tenant): Tenant,
    headers: HeaderMap,
    form: Form,
) -> Reply {
    let limit = form.limit()?;
    let asked = Asked { state: &state, tenant: &tenant, headers: &headers, form: &form };
    let query = asked.range()?;
    run(asked, query, limit).await
}

/// Answers a query, or says what it would take.
async fn run(asked: Asked<'_>, mut query: RangeQuery, limit: usize) -> Reply {
    let (form, querier, tenant) = (asked.form, &asked.state.querier, asked.tenant.clone());
    if form.flag("explain")? && !query.query.analyze {
        return explain(asked.state, tenant, query).await;
    }
    let compared = match asked.cost()? {
        true => Some(Comparison::begin(&asked, &query).await),
        false => None,
    };
    if compared.is_some() && query.query.stats == Stats::None {
        query.query.stats = Stats::Sums;
    }
    let whose = (asked.tenant, asked.headers, &*asked.state.clock);
    let result = match query.step {
        0 => {
            let instant = InstantQuery { time: query.start, query: query.query.clone() };
            asked.state.running.run(whose, &query, querier.instant(tenant, instant)).await
        }
        _ => {
            let work = querier.range(tenant, query.clone());
            asked.state.running.run(whose, &query, work).await
        }
    };
    respond(result.map_err(refused)?, limit, form, compared).await
}

/// The plan in place of an answer. (`analyze` shows it beside one.)
async fn explain(state: &QueryState, tenant: TenantId, query: RangeQuery) -> Reply {
    let plan = state.querier.explain(tenant, query).await.map_err(refused)?;
    Ok(answer(plan, |out, plan| {
        out.push_str("{\"explain\":");
        out.push_str(&render(&plan).to_string());
        out.push('}');
    }))
}

/// What the engine finds wrong with an expression is said of the parameter.
pub(crate) fn refused(e: Error) -> ApiError {
    match e.kind {
        ErrorKind::Invalid => ApiError::parameter("query", e.message),
        _ => e.into(),
    }
}

/// What is to be said when `stats` has a value that it should not have.
pub(crate) fn odd_stats(form: &Form) -> Option<String> {
    let stats = form.get("stats");
    let odd = !matches!(stats, "" | "true" | "all");
    odd.then(|| {
        format!(
            "value {} for parameter \"stats\" is deprecated and will be rejected in the next major release, use \"true\" or \"all\"",
            quote(stats)
        )
    })
}

async fn respond(
    mut result: Answer<QueryValue>,
    limit: usize,
    form: &Form,
    compared: Option<Comparison>,
) -> Reply {
    if limit > 0 && result.value.series() > limit {
        match &mut result.value {
            QueryValue::Vector(v) => v.truncate(limit),
            QueryValue::Matrix(m) => m.truncate(limit),
            QueryValue::Scalar { .. } | QueryValue::String { .. } => {}
        }
        result.warnings.push(TRUNCATED.to_owned());
    }
    result.warnings.extend(odd_stats(form));
    let stats = result.stats.take();
    let cost = compared.zip(stats.as_ref());
    let cost = cost.and_then(|(compared, stats)| compared.finish(stats, &mut result.warnings));
    let stats = stats.filter(|_| !form.get("stats").is_empty());
    let kind = result.value.value_type();
    let open = format!("{{\"resultType\":\"{}\",\"result\":", kind.as_str());
    let mut close = String::new();
    let analysis = result.analysis.take().map(|plan| render(&plan));
    for (name, value) in [("stats", stats), ("cost", cost), ("analysis", analysis)] {
        if let Some(value) = value {
            close.push_str(&format!(",\"{name}\":{value}"));
        }
    }
    close.push('}');
    let around = (&*open, &*close);
    let (value, rest) = result.take();
    match value {
        QueryValue::Vector(v) => answer_list(rest.with(v), around, push_sample).await,
        QueryValue::Matrix(m) => {
            let mut grid = Grid::default();
            let push = move |out: &mut String, series: &_| push_series(out, series, &mut grid);
            answer_list(rest.with(m), around, push).await
        }
        QueryValue::Scalar { time_ms, value } => Ok(answer(rest, |out, ()| {
            out.push_str(around.0);
            push_scalar(out, time_ms, value);
            out.push_str(around.1);
        })),
        QueryValue::String { time_ms, value } => Ok(answer(rest, |out, ()| {
            out.push_str(around.0);
            push_text(out, time_ms, &value);
            out.push_str(around.1);
        })),
    }
}

pub(crate) async fn exemplars(state: QueryState, Tenant(tenant): Tenant, form: Form) -> Reply {
    let range = form.range()?.unwrap_or(TimeRange { start: i64::MIN, end: i64::MAX });
    // The range is left-open: start itself belongs to it.
    if range.end < range.start.saturating_add(1) {
        return Err(ApiError::bad_data("end timestamp must not be before start timestamp"));
    }
    let expr = parse_expr(form.get("query"), &state.querier.parse_options())
        .map_err(|e| ApiError::bad_data(e.to_string()))?;
    let selectors: Vec<_> = expr.selectors().iter().map(|s| s.matchers.clone()).collect();
    if selectors.is_empty() {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let result = state.querier.exemplars(tenant, selectors, range, form.clusters()?).await?;
    Ok(answer(result, |out, series| {
        push_list(out, &series, |out, s| {
            out.push_str("{\"seriesLabels\":");
            push_labels(out, &s.labels);
            out.push_str(",\"exemplars\":");
            push_list(out, &s.exemplars, |out, e| {
                out.push_str("{\"labels\":");
                push_labels(out, &e.labels);
                out.push_str(",\"value\":");
                push_float(out, e.value);
                out.push_str(",\"timestamp\":");
                push_time(out, e.timestamp);
                out.push('}');
            });
            out.push('}');
        });
    }))
}

pub(crate) async fn format(state: QueryState, form: Form) -> Reply {
    let expr = expression(&state, &form)?;
    Ok(success(|out| push_string(out, &pretty(&expr))))
}

pub(crate) async fn parse(state: QueryState, form: Form) -> Reply {
    let expr = expression(&state, &form)?;
    Ok(success(|out| out.push_str(&json(&expr).to_string())))
}

fn expression(state: &QueryState, form: &Form) -> Result<Expr, ApiError> {
    parse_expr(form.get("query"), &state.querier.parse_options())
        .map_err(|e| ApiError::parameter("query", e))
}
