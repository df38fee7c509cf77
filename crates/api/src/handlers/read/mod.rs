//! Handler of `POST /read`, the remote read protocol used by Prometheus and the Thanos sidecar.
//!
//! Series come from [`varve_service::Querier::read`]. The response is either one message
//! ([`samples`]) or a stream of frames ([`chunks`]). Errors are plain text, because clients log
//! them.

mod buffer;
mod chunks;
mod samples;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use http::header::CONTENT_ENCODING;
use http::{HeaderMap, HeaderValue};
use varve_model::RequestMemory;
use varve_service::SamplesQuery;
use varve_tsdb::StartTimestamps;
use varve_wire::federation::{OWN_DATA_HEADER, ROLLUP_COLUMNS_HEADER};
use varve_wire::prompb::v1::read_request::ResponseType;
use varve_wire::remote_read::{ReadQuery, ReadRequest};
use varve_wire::remote_write::{DecodeError, decompress, decompressed_len};

use crate::request::body::receive_body;
use crate::request::form::Form;
use crate::request::scope::RequestScope;
use crate::request::tenant::Tenant;
use crate::response::envelope::ApiError;
use crate::state::QueryState;

/// Maximum request size in bytes, before and after decompression. Same as in Prometheus.
const MAX_REQUEST: usize = 32 << 20;
/// Number of copies of the matchers that a read holds, including the decompressed request.
const COPIES: usize = 4;

pub(crate) async fn read(
    state: Result<QueryState, ApiError>,
    tenant: Result<Tenant, ApiError>,
    request: Request,
) -> Response {
    match respond(state, tenant, request).await {
        Ok(response) => response,
        Err(e) => e.into_text(),
    }
}

async fn respond(
    state: Result<QueryState, ApiError>,
    tenant: Result<Tenant, ApiError>,
    request: Request,
) -> Result<Response, ApiError> {
    let (state, Tenant(tenant)) = (state?, tenant?);
    let (parts, body) = request.into_parts();
    let partial_response = Form::of_query(&parts).await?.clusters()?.partial_response;
    let decoded = decode(&parts.headers, body, &RequestScope::of(&parts.extensions)).await?;
    // Only a federating Varve cluster is known to decode chunks with start timestamps.
    let starts = match parts.headers.contains_key(OWN_DATA_HEADER) {
        true => StartTimestamps::Kept,
        false => StartTimestamps::Dropped,
    };
    let columns = parts.headers.get(ROLLUP_COLUMNS_HEADER);
    let columns = columns.map(|value| serde_json::from_slice(value.as_bytes())).transpose();
    let columns = columns
        .map_err(|e| ApiError::bad_data(format!("invalid header {ROLLUP_COLUMNS_HEADER}: {e}")))?;
    let rollup_columns = columns.filter(|_| decoded.response == ResponseType::StreamedXorChunks);
    let query = |ReadQuery { matchers, range }| SamplesQuery {
        rollup_columns,
        partial_response,
        ..SamplesQuery::new(matchers, range)
    };
    let queries = decoded.queries.into_iter().map(query).collect();
    match decoded.response {
        ResponseType::Samples => samples::respond(&state, tenant, queries).await,
        ResponseType::StreamedXorChunks => chunks::respond(&state, tenant, queries, starts).await,
    }
}

async fn decode(
    headers: &HeaderMap,
    body: Body,
    scope: &RequestScope,
) -> Result<ReadRequest, ApiError> {
    match headers.get(CONTENT_ENCODING).map(HeaderValue::as_bytes) {
        None | Some(b"" | b"snappy") => {}
        Some(other) => {
            return Err(ApiError::unsupported(format!(
                "content encoding {:?} is not supported, use snappy",
                String::from_utf8_lossy(other)
            )));
        }
    }
    let bytes = receive_body(headers, body, (MAX_REQUEST, ""), scope.memory()).await??;
    let invalid = |e: DecodeError| match e.is_too_large() {
        true => ApiError::too_large(MAX_REQUEST, " after decompression"),
        false => ApiError::bad_data(e.to_string()),
    };
    let parse = |memory: &RequestMemory| {
        memory.charge(COPIES * decompressed_len(&bytes, MAX_REQUEST).map_err(invalid)?)?;
        let plain = decompress(&bytes, MAX_REQUEST).map_err(invalid)?;
        ReadRequest::decode(&plain, memory).map_err(|e| ApiError::bad_data(e.to_string()))
    };
    scope.parse(parse).await?
}
