//! Mimir-compatible handlers of `/cardinality/label_names`, `/cardinality/label_values` and
//! `/cardinality/active_series`.
//!
//! As in Mimir, results have no envelope, and invalid parameters are reported as plain text with
//! Mimir's wording.

use std::collections::BTreeSet;

use axum::response::Response;
use http::StatusCode;
use serde::Serialize;
use varve_model::{Error, ErrorKind, Matcher, RequestMemory, TenantId, TimeRange};
use varve_promql::parse::parse_metric_selector_within;
use varve_service::{CardinalityQuery, QueryResponse};

use crate::request::form::Form;
use crate::request::params::integer;
use crate::request::tenant::Tenant;
use crate::response::envelope::{ApiError, json, with_coverage};
use crate::response::json::push_labels;
use crate::response::list::stream_bare_batches;
use crate::state::QueryState;

/// Maximum age of the newest sample of an active series, in milliseconds.
const ACTIVE_MS: i64 = 20 * 60_000;
const DEFAULT_LIMIT: usize = 20;
const MAX_LIMIT: usize = 500;
/// Maximum number of labels in one `label_values` request.
const MAX_LABEL_NAMES: usize = 100;

type Reply = Result<Response, ApiError>;
/// The matchers of the optional `selector` parameter, or the message for an invalid parameter.
type Selector = Result<Option<Vec<Matcher>>, String>;

pub(crate) async fn label_names(state: QueryState, Tenant(tenant): Tenant, form: Form) -> Reply {
    let selector = parse_selector(&state, &tenant, &form).await?;
    match parse_query(&state, &form, selector) {
        Ok(query) => respond(&state.querier.label_names_cardinality(tenant, query).await?),
        Err(message) => Ok(invalid(message)),
    }
}

pub(crate) async fn label_values(state: QueryState, Tenant(tenant): Tenant, form: Form) -> Reply {
    let selector = parse_selector(&state, &tenant, &form).await?;
    match parse_names(&form).and_then(|names| Ok((names, parse_query(&state, &form, selector)?))) {
        Ok((names, query)) => {
            respond(&state.querier.label_values_cardinality(tenant, names, query).await?)
        }
        Err(message) => Ok(invalid(message)),
    }
}

pub(crate) async fn active_series(state: QueryState, Tenant(tenant): Tenant, form: Form) -> Reply {
    match parse_selector(&state, &tenant, &form).await? {
        Ok(Some(matchers)) => {
            let series =
                state.querier.active_series(tenant, matchers, active_range(&state)).await?;
            stream_bare_batches(series, push_labels).await
        }
        Ok(None) => Ok(invalid("missing 'selector' parameter".to_owned())),
        Err(message) => Ok(invalid(message)),
    }
}

fn invalid(message: String) -> Response {
    ApiError::bad_data(message).into_text()
}

/// Returns the result as JSON. Warnings about missing data, if any, are an additional field.
fn respond<T: Serialize>(result: &QueryResponse<T>) -> Reply {
    #[derive(Serialize)]
    struct Body<'a, T> {
        #[serde(flatten)]
        value: &'a T,
        #[serde(skip_serializing_if = "<[String]>::is_empty")]
        warnings: &'a [String],
    }
    let body = serde_json::to_string(&Body { value: &result.value, warnings: &result.warnings })
        .map_err(|e| Error::new(ErrorKind::Internal, format!("failed to encode response: {e}")))?;
    Ok(with_coverage(json(StatusCode::OK, body), result.coverage.clone()))
}

fn active_range(state: &QueryState) -> TimeRange {
    TimeRange { start: state.clock.now_ms().saturating_sub(ACTIVE_MS), ..TimeRange::ALL }
}

fn parse_query(
    state: &QueryState,
    form: &Form,
    selector: Selector,
) -> Result<CardinalityQuery, String> {
    let selector = selector?.unwrap_or_default();
    let limit = at_most_one("limit", form.all("limit"))?.map_or(Ok(DEFAULT_LIMIT), parse_limit)?;
    let range = match form.all("count_method").next() {
        None | Some("inmemory") => TimeRange::ALL,
        Some("active") => active_range(state),
        Some(other) => {
            return Err(format!(
                "invalid 'count_method' param '{other}'. valid options are: [active,inmemory]"
            ));
        }
    };
    Ok(CardinalityQuery { selector, access: Vec::new(), range, limit })
}

async fn parse_selector(
    state: &QueryState,
    tenant: &TenantId,
    form: &Form,
) -> Result<Selector, Error> {
    let options = state.begin_parsing(tenant, form);
    let parse = |memory: &RequestMemory| {
        form.check_syntax().map_err(|error| error.message)?;
        let text = at_most_one("selector", form.all("selector"))?;
        let matchers = text.map(|text| parse_metric_selector_within(text, &options, memory));
        matchers.transpose().map_err(|error| format!("failed to parse selector: {error}"))
    };
    form.scope.parse(parse).await
}

fn parse_limit(text: &str) -> Result<usize, String> {
    match usize::try_from(integer(text)?) {
        Ok(limit @ ..=MAX_LIMIT) => Ok(limit),
        Ok(_) => Err(format!("'limit' param cannot be greater than '{MAX_LIMIT}'")),
        Err(_) => Err("'limit' param cannot be less than '0'".to_owned()),
    }
}

/// Returns the distinct values of `label_names[]`.
fn parse_names(form: &Form) -> Result<Vec<String>, String> {
    let names: BTreeSet<&str> = form.all("label_names[]").collect();
    match names.len() {
        0 => Err("'label_names[]' param is required".to_owned()),
        _ if names.contains("") => Err("invalid 'label_names' param ''".to_owned()),
        1..=MAX_LABEL_NAMES => Ok(names.into_iter().map(str::to_owned).collect()),
        count => Err(format!(
            "label values cardinality request label names limit (limit: {MAX_LABEL_NAMES} actual: \
             {count}) exceeded"
        )),
    }
}

/// Returns the value of the parameter `name`, which must not be repeated.
fn at_most_one<'a>(
    name: &str,
    mut values: impl Iterator<Item = &'a str>,
) -> Result<Option<&'a str>, String> {
    match (values.next(), values.next()) {
        (value, None) => Ok(value),
        _ => Err(format!("multiple '{name}' params are not allowed")),
    }
}
