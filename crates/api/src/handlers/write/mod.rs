//! Handler for remote write 1.0 and 2.0 at `/write`, `/push` and `/receive`, and for repairs.
//!
//! It decompresses the body, passes it to [`varve_service::Writer`] and maps the result to a status
//! code. Errors are plain text, because senders log them.

mod gaps;
mod negotiation;

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use varve_model::{Error, ErrorKind, TenantId};
use varve_service::{Admission, WriteFailure, WriteResult, decode_message};
use varve_wire::remote_write::{self, DecodeError, Protocol, RawRequest, decompressed_len};

pub(crate) use self::gaps::gaps;
use self::negotiation::{Compression, negotiate, refusal_status};
use crate::request::body::{drain, receive_body};
use crate::request::identity::identity;
use crate::request::tenant::Tenant;
use crate::request::zstd_body;
use crate::response::envelope::{self, ApiError};
use crate::state::{WriteState, not_started};

const SAMPLES: HeaderName = HeaderName::from_static("x-prometheus-remote-write-samples-written");
const HISTOGRAMS: HeaderName =
    HeaderName::from_static("x-prometheus-remote-write-histograms-written");
const EXEMPLARS: HeaderName =
    HeaderName::from_static("x-prometheus-remote-write-exemplars-written");

pub(crate) async fn write(
    State(state): State<Arc<WriteState>>,
    tenant: Result<Tenant, ApiError>,
    request: Request,
) -> Response {
    accept(&state, tenant, request, false).await.unwrap_or_else(ApiError::into_text)
}

pub(crate) async fn repair(
    State(state): State<Arc<WriteState>>,
    tenant: Result<Tenant, ApiError>,
    request: Request,
) -> Response {
    accept(&state, tenant, request, true).await.unwrap_or_else(ApiError::into_text)
}

async fn accept(
    state: &WriteState,
    tenant: Result<Tenant, ApiError>,
    request: Request,
    is_repair: bool,
) -> Result<Response, ApiError> {
    let Tenant(tenant) = tenant?;
    let (parts, body) = request.into_parts();
    let (protocol, compression) = match negotiate(&parts.headers) {
        Ok(format) => format,
        Err(unsupported) => return Ok(unsupported.into_response()),
    };
    let Some(writer) = state.writer.get() else {
        drain(body, state.max_body).await;
        let (error, retry_after) = (not_started("distributor"), Some(Duration::from_secs(1)));
        return Ok(respond(protocol, &parts.headers, WriteFailure { error, retry_after }.into()));
    };
    let admission = writer.admit(&tenant);
    let received =
        receive_body(&parts.headers, body, state.body_limit(), &admission.memory).await?;
    let request = async { decompress(&tenant, protocol, compression, received?, &admission).await };
    let written = match request.await.map_err(|error| admission.failure(error)) {
        Ok(request) => {
            let labels = identity(&parts).map(|caller| Arc::clone(&caller.labels));
            let request = request.with_labels(labels.unwrap_or_default());
            if is_repair {
                let deleted = state.admin.past_deletions(tenant.clone()).await?;
                writer.repair(tenant, request, &deleted).await
            } else {
                writer.write(tenant, request).await
            }
        }
        Err(failure) => {
            if let Some(suppressed) = state.failures.pass(state.clock.monotonic()) {
                tracing::warn!(%tenant, suppressed, "rejected write request: {failure}");
            }
            failure.into()
        }
    };
    Ok(respond(protocol, &parts.headers, written))
}

/// Decompresses the body within the tenant's size limits and the process's memory limit.
async fn decompress(
    tenant: &TenantId,
    protocol: Protocol,
    compression: Compression,
    body: Bytes,
    admission: &Admission,
) -> Result<RawRequest, Error> {
    let (got, limit) = (body.len(), admission.max_body);
    if got as u64 > limit {
        let message =
            format!("request body is {got} bytes long, the limit is {limit} (max_request_bytes)");
        return Err(Error::new(ErrorKind::TooLarge, message));
    }
    let (limit, memory) = (admission.max_decompressed, &admission.memory);
    let message = match compression {
        Compression::Snappy => decompress_snappy(tenant, body, admission).await?,
        Compression::Zstd => zstd_body::decompress_for(tenant, &body, limit, memory).await?,
    };
    memory.refund(got);
    Ok(RawRequest::new(protocol, message, limit).with_memory(memory.clone()))
}

async fn decompress_snappy(
    tenant: &TenantId,
    body: Bytes,
    admission: &Admission,
) -> Result<Vec<u8>, Error> {
    let limit = admission.max_decompressed;
    let to_error = |e: DecodeError| match e.is_too_large() {
        true => Error::new(ErrorKind::TooLarge, format!("{e} (max_decompressed_bytes)")),
        false => Error::invalid(e.to_string()),
    };
    let length = decompressed_len(&body, limit).map_err(to_error)?;
    admission.memory.charge(length)?;
    let message =
        decode_message(tenant.as_str(), length, move || remote_write::decompress(&body, limit));
    message.await.map_err(to_error)
}

fn respond(protocol: Protocol, headers: &HeaderMap, written: WriteResult) -> Response {
    let WriteResult { samples, histograms, exemplars, refused, failure } = written;
    let lost = match protocol {
        // A remote write 1.0 sender treats a 400 response as the loss of all samples in the
        // request, and some senders repeat a timestamp in every request. Duplicate samples
        // therefore do not cause a 400. As in Prometheus, refused exemplars do not cause one
        // either.
        Protocol::V1 => refused.samples > refused.duplicates,
        Protocol::V2 => refused.samples > 0 || refused.exemplars > 0,
    };
    let mut response = match failure {
        Some(WriteFailure { mut error, retry_after }) => {
            if !refused.message.is_empty() {
                error.message = format!("{error}; {}", refused.message);
            }
            envelope::retry_after(ApiError::from(error).into_text(), retry_after)
        }
        None if lost => {
            ApiError::new(refusal_status(headers), "bad_data", refused.message).into_text()
        }
        None => StatusCode::NO_CONTENT.into_response(),
    };
    if protocol == Protocol::V2 {
        for (name, count) in [(SAMPLES, samples), (HISTOGRAMS, histograms), (EXEMPLARS, exemplars)]
        {
            response.headers_mut().insert(name, HeaderValue::from(count));
        }
    }
    response
}
