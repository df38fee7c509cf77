//! Handler of `/metrics/job/…`, the Pushgateway-compatible API for batch jobs.

use std::io::Read;
use std::sync::Arc;

use axum::body::to_bytes;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use flate2::read::MultiGzDecoder;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{Method, StatusCode};
use varve_push::{group, parse_protobuf, parse_text};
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
    let header = |name| parts.headers.get(name).and_then(|v| v.to_str().ok()).unwrap_or_default();
    let mut body = to_bytes(body, MAX_BODY).await.map_err(|_| ApiError::too_large(MAX_BODY, ""))?;
    match header(CONTENT_ENCODING) {
        "" | "identity" => {}
        "gzip" => {
            let mut plain = Vec::new();
            let mut reader = MultiGzDecoder::new(&body[..]).take(MAX_BODY as u64 + 1);
            let read = reader.read_to_end(&mut plain);
            read.map_err(|e| ApiError::bad_data(format!("request body is not valid gzip: {e}")))?;
            if plain.len() > MAX_BODY {
                return Err(ApiError::too_large(MAX_BODY, ""));
            }
            body = plain.into();
        }
        other => {
            return Err(ApiError::unsupported(format!(
                "content encoding {other:?} is not supported"
            )));
        }
    }
    let families = if header(CONTENT_TYPE).starts_with("application/vnd.google.protobuf") {
        parse_protobuf(&body)
    } else {
        let text = str::from_utf8(&body)
            .map_err(|_| ApiError::bad_data("request body is not valid UTF-8"))?;
        parse_text(text)
    };
    let families = families.map_err(ApiError::bad_data)?;
    let replaces_all = parts.method == Method::PUT;
    state.pushes()?.push(tenant, Push { labels, families, replaces_all }).await?;
    Ok(StatusCode::OK.into_response())
}
