//! Handler of `/execute`, which evaluates parts of another cluster's query on local series.
//!
//! If the two engines differ in version or features, the request is rejected. The requesting cluster
//! then sends standard queries or reads samples instead.

use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, stream};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, StatusCode};
use varve_model::Error;
use varve_service::{PartsQuery, QueryResponse};

use super::params::QueryParams;
use crate::request::form::Form;
use crate::request::tenant::Tenant;
use crate::response::envelope::{ApiError, with_coverage};
use crate::response::streaming::holding_memory;
use crate::state::QueryState;

/// Memory of the decoded parts, as a multiple of the size of their text.
const PARTS_MEMORY_FACTOR: usize = 8;
/// Size of the chunks in which the body is sent, in bytes.
const CHUNK_BYTES: usize = 64 << 10;

pub(crate) async fn execute(
    state: QueryState,
    Tenant(tenant): Tenant,
    headers: HeaderMap,
    form: Form,
) -> Result<Response, ApiError> {
    if form.get("language") != state.querier.engine_options().language_fingerprint() {
        let text =
            "this cluster and the requesting cluster have different PromQL versions or features";
        return Err(ApiError::new(StatusCode::NOT_IMPLEMENTED, "language", text));
    }
    let params = QueryParams { state: &state, tenant: &tenant, headers: &headers, form: &form };
    let (query, parts) = (params.instant().await?.query, form.get("parts"));
    form.scope.parse(|memory| memory.charge(PARTS_MEMORY_FACTOR * parts.len())).await??;
    let result =
        state.querier.execute(tenant, PartsQuery { query, parts: parts.to_owned() }).await?;
    let QueryResponse { value, coverage, reservation, .. } = result;
    let budget = reservation.as_ref().map(|reserved| Arc::clone(reserved.budget()));
    let body = Bytes::from(value);
    let chunks = stream::iter((0..body.len()).step_by(CHUNK_BYTES)).map(move |start| {
        let _held = &reservation;
        Ok::<_, Error>(body.slice(start..body.len().min(start + CHUNK_BYTES)))
    });
    let response =
        ([(CONTENT_TYPE, "application/octet-stream")], Body::from_stream(chunks)).into_response();
    Ok(with_coverage(budget.into_iter().fold(response, holding_memory), coverage))
}
