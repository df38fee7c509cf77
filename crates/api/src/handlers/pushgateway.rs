//! Handler of `/metrics/job/…`, the Pushgateway-compatible API for batch jobs.

use std::io::Read;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use flate2::read::MultiGzDecoder;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{Method, StatusCode};
use snap::read::FrameDecoder;
use varve_model::RequestMemory;
use varve_push::{Family, group, parse_protobuf, parse_text};
use varve_runtime::run_cpu_intensive;
use varve_service::{Admission, Push};

use crate::request::body::{read_decompressed, receive_body};
use crate::request::identity::identity;
use crate::request::tenant::Tenant;
use crate::response::envelope::ApiError;
use crate::state::ProcessState;

/// Maximum body size in bytes, before and after decompression.
const MAX_BODY: usize = 16 << 20;

/// Handles PUT, POST and DELETE for a group. Errors are plain text.
pub(crate) async fn push(
    State(state): State<Arc<ProcessState>>,
    tenant: Result<Tenant, ApiError>,
    request: Request,
) -> Response {
    handle(&state, tenant, request).await.unwrap_or_else(ApiError::into_text)
}

async fn handle(
    state: &ProcessState,
    tenant: Result<Tenant, ApiError>,
    request: Request,
) -> Result<Response, ApiError> {
    let Tenant(tenant) = tenant?;
    let (parts, body) = request.into_parts();
    // Use the raw path, because a label value may contain an encoded slash.
    let (_, path) = parts.uri.path().split_once("/metrics/").unwrap_or_default();
    let mut labels = group(path).map_err(ApiError::bad_data)?;
    // The user's forced labels are part of the group key, so a user cannot delete the groups of
    // other users.
    labels.extend(identity(&parts).into_iter().flat_map(|caller| caller.labels.iter().cloned()));
    if parts.method == Method::DELETE {
        state.pushes()?.delete_group(tenant, labels).await?;
        return Ok(StatusCode::ACCEPTED.into_response());
    }
    let header = |name| {
        let value = parts.headers.get(name).and_then(|value| value.to_str().ok());
        value.unwrap_or_default().to_ascii_lowercase()
    };
    let (encoding, content_type) = (header(CONTENT_ENCODING), header(CONTENT_TYPE));
    let admission = state.pushes()?.admit(&tenant);
    let limit = lower_limit(admission.max_body, " (max_request_bytes)");
    let body = receive_body(&parts.headers, body, limit, &admission.memory).await??;
    let decode =
        || parse(&decompress(&body, &encoding, &admission)?, &content_type, &admission.memory);
    let families = run_cpu_intensive(tenant.as_str(), decode).await;
    admission.memory.check()?;
    let families = families?;
    let replaces_all = parts.method == Method::PUT;
    state.pushes()?.push(tenant, Push { labels, families, replaces_all }).await?;
    Ok(StatusCode::OK.into_response())
}

/// Returns the tenant's `limit` and its `setting`, unless [`MAX_BODY`] is lower.
fn lower_limit(limit: u64, setting: &str) -> (usize, &str) {
    let limit = usize::try_from(limit).ok().filter(|limit| *limit < MAX_BODY);
    limit.map_or((MAX_BODY, ""), |limit| (limit, setting))
}

/// Decompresses a body within the tenant's size limit and the process's memory limit. `encoding`
/// must be in lowercase.
fn decompress(body: &[u8], encoding: &str, admission: &Admission) -> Result<Vec<u8>, ApiError> {
    let reader: Box<dyn Read> = match encoding {
        "gzip" => Box::new(MultiGzDecoder::new(body)),
        "snappy" => Box::new(FrameDecoder::new(body)),
        // Pushgateway ignores all other values.
        _ => Box::new(body),
    };
    let (limit, setting) =
        lower_limit(admission.max_decompressed as u64, " (max_decompressed_bytes)");
    let invalid = |e| ApiError::bad_data(format!("request body is not valid {encoding}: {e}"));
    let plain = read_decompressed(reader, limit, &admission.memory).map_err(invalid)?;
    plain.ok_or_else(|| ApiError::too_large(limit, setting))
}

/// Parses a decompressed body. `content_type` must be in lowercase.
fn parse(body: &[u8], content_type: &str, memory: &RequestMemory) -> Result<Vec<Family>, ApiError> {
    let is_protobuf = content_type.starts_with("application/vnd.google.protobuf");
    if is_protobuf { parse_protobuf(body, memory) } else { parse_text(body, memory) }
        .map_err(ApiError::bad_data)
}
