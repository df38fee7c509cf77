//! The `query-cost` feature: `/query_cost`, `/query_range_cost`, and the comparison of estimated
//! and actual cost that the `cost` parameter requests.

use axum::response::Response;
use http::HeaderMap;
use serde_json::{Value, json};
use varve_model::Error;
use varve_promql::value::ReadEstimate;
use varve_service::{QueryResponse, RangeQuery};

use super::params::{QueryParams, deprecated_stats_warning, query_error};
use crate::request::form::Form;
use crate::request::tenant::Tenant;
use crate::response::envelope::{ApiError, query_success};
use crate::state::QueryState;

type Reply = Result<Response, ApiError>;

pub(crate) async fn instant(
    state: QueryState,
    Tenant(tenant): Tenant,
    headers: HeaderMap,
    form: Form,
) -> Reply {
    let params = QueryParams { state: &state, tenant: &tenant, headers: &headers, form: &form };
    check(&params)?;
    let query = params.instant().await?;
    respond(state.querier.cost(tenant, query).await, &form)
}

pub(crate) async fn range(
    state: QueryState,
    Tenant(tenant): Tenant,
    headers: HeaderMap,
    form: Form,
) -> Reply {
    let params = QueryParams { state: &state, tenant: &tenant, headers: &headers, form: &form };
    check(&params)?;
    let query = params.range().await?;
    respond(state.querier.cost(tenant, query).await, &form)
}

/// Validates the `limit` and `cost` parameters, which Prometheus checks before the others. Fails
/// with 404 if the `query-cost` feature is disabled.
fn check(params: &QueryParams<'_>) -> Result<(), ApiError> {
    if !params.state.querier.engine_options().query_cost {
        return Err(ApiError::unknown_route());
    }
    params.form.limit()?;
    params.cost().map(drop)
}

fn respond(estimate: Result<QueryResponse<ReadEstimate>, Error>, form: &Form) -> Reply {
    let mut estimate = estimate.map_err(query_error)?;
    estimate.warnings.extend(deprecated_stats_warning(form));
    Ok(query_success(estimate, |out, e| {
        out.push_str(&json!({"estimate": estimate_json(e)}).to_string());
    }))
}

fn estimate_json(estimate: ReadEstimate) -> Value {
    json!({"seriesTouched": estimate.series, "samplesRead": estimate.samples})
}

/// A cost estimate to compare with the actual cost after evaluation.
pub(crate) struct Comparison(Result<QueryResponse<ReadEstimate>, Error>);

impl Comparison {
    /// Estimates the cost of a query. Call this before evaluating it.
    pub(crate) async fn begin(params: &QueryParams<'_>, query: &RangeQuery) -> Self {
        Self(params.state.querier.cost(params.tenant.clone(), query.clone()).await)
    }

    /// Returns the estimated cost and the actual cost from `stats`. If the estimate failed, adds a
    /// warning instead.
    pub(crate) fn finish(self, stats: &Value, warnings: &mut Vec<String>) -> Option<Value> {
        match self.0 {
            Ok(estimate) => {
                warnings.extend(estimate.warnings);
                let mut actual = json!({});
                for name in ["seriesTouched", "samplesRead", "peakSamples"] {
                    actual[name] = stats["samples"][name].clone();
                }
                Some(json!({"estimated": estimate_json(estimate.value), "actual": actual}))
            }
            Err(e) => {
                warnings.push(format!("cost estimation failed: {}", e.message));
                None
            }
        }
    }
}
