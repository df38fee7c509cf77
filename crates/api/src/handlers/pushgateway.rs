//! Handler of `/metrics/job/…`, the Pushgateway-compatible API for batch jobs.

use std::io::Read;
use std::sync::Arc;

use axum::body::to_bytes;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use flate2::read::MultiGzDecoder;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{Method, StatusCode};
use snap::read::FrameDecoder;
use varve_model::{Error, ErrorKind};
use varve_push::{Family, group, parse_protobuf, parse_text};
use varve_runtime::spawn_blocking;
use varve_service::Push;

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
    let body = to_bytes(body, MAX_BODY).await.map_err(|_| ApiError::too_large(MAX_BODY, ""))?;
    let families = spawn_blocking(move || parse(&body, &encoding, &content_type)).await;
    let families = families.map_err(|e| Error::new(ErrorKind::Internal, e.to_string()))??;
    let replaces_all = parts.method == Method::PUT;
    state.pushes()?.push(tenant, Push { labels, families, replaces_all }).await?;
    Ok(StatusCode::OK.into_response())
}

/// Decompresses and parses a body. The header values must be in lowercase.
fn parse(body: &[u8], encoding: &str, content_type: &str) -> Result<Vec<Family>, ApiError> {
    let reader: Box<dyn Read> = match encoding {
        "gzip" => Box::new(MultiGzDecoder::new(body)),
        "snappy" => Box::new(FrameDecoder::new(body)),
        // Pushgateway ignores all other values.
        _ => Box::new(body),
    };
    let mut plain = Vec::new();
    let read = reader.take(MAX_BODY as u64 + 1).read_to_end(&mut plain);
    read.map_err(|e| ApiError::bad_data(format!("request body is not valid {encoding}: {e}")))?;
    if plain.len() > MAX_BODY {
        return Err(ApiError::too_large(MAX_BODY, ""));
    }
    let is_protobuf = content_type.starts_with("application/vnd.google.protobuf");
    if is_protobuf { parse_protobuf(&plain) } else { parse_text(&plain) }
        .map_err(ApiError::bad_data)
}
