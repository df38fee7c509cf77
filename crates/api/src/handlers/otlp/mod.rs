//! Handlers for OTLP metrics over HTTP (`/otlp/v1/metrics`, `/v1/metrics`) and gRPC.
//!
//! Both transports carry the same message, which `varve_otlp` converts to series for
//! [`varve_service::Writer`]. As the protocol requires, invalid data points are reported as a
//! partial success. A warning is a partial success without rejected data points.

mod body;
mod response;

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use futures::future::join;
use http::HeaderMap;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::request::Parts;
use prost::Message;
use varve_model::RequestMemory;
use varve_otlp::{ConvertedRequest, Encoding, convert, messages};
use varve_service::{WriteFailure, WriteResult, parse_request};
use varve_wire::remote_write::{Protocol, RawRequest};

use self::body::BodyFormat;
use self::response::ExportError;
use crate::request::body::{drain, receive_body};
use crate::request::identity::identity;
use crate::request::tenant::Tenant;
use crate::response::envelope::ApiError;
use crate::state::{WriteState, not_started};

/// Path of the OTLP/gRPC export method.
pub(crate) const GRPC_PATH: &str =
    "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export";

pub(crate) async fn http(
    State(state): State<Arc<WriteState>>,
    tenant: Result<Tenant, ApiError>,
    request: Request,
) -> Response {
    let (parts, body) = request.into_parts();
    let encoding = match encoding(&parts.headers) {
        Ok(encoding) => encoding,
        Err(error) => return response::http(Err(error.into()), Encoding::Protobuf),
    };
    let compression = header(&parts.headers, CONTENT_ENCODING.as_str());
    let format = BodyFormat { encoding, compression, is_framed: false };
    response::http(export(&state, tenant, (&parts, body), format).await, encoding)
}

pub(crate) async fn grpc(
    State(state): State<Arc<WriteState>>,
    tenant: Result<Tenant, ApiError>,
    request: Request,
) -> Response {
    let (parts, body) = request.into_parts();
    let compression = header(&parts.headers, "grpc-encoding");
    let format = BodyFormat { encoding: Encoding::Protobuf, compression, is_framed: true };
    response::grpc(export(&state, tenant, (&parts, body), format).await)
}

async fn export(
    state: &WriteState,
    tenant: Result<Tenant, ApiError>,
    (parts, body): (&Parts, Body),
    format: BodyFormat<'_>,
) -> Result<messages::ExportResponse, ExportError> {
    let Tenant(tenant) = tenant?;
    let Some(writer) = state.writer.get() else {
        drain(body, state.max_body).await;
        let (error, retry_after) = (not_started("distributor"), Some(Duration::from_secs(1)));
        return Err(WriteFailure { error, retry_after }.into());
    };
    let admission = writer.admit(&tenant);
    let body = receive_body(&parts.headers, body, state.body_limit(), &admission.memory).await?;
    let body = body.map_err(|error| admission.failure(error))?;
    let labels = identity(parts).map(|caller| Arc::clone(&caller.labels)).unwrap_or_default();
    let deltas = writer.otlp_deltas(&tenant).with_added_labels(&labels);
    let options = writer.otlp_options(&tenant);
    let translate = |memory: &RequestMemory| {
        let before = memory.used();
        let request = body::read(&body, &format, &admission, memory)?;
        let ConvertedRequest { series, targets, rejected, warning, points } =
            convert(&request, &options, &deltas, memory)?;
        drop(request);
        let messages = [series, targets].map(|part| part.encode_to_vec());
        // Only the encoded messages remain.
        memory.refund(memory.used() - before);
        memory.charge(messages.iter().map(Vec::len).sum())?;
        Ok::<_, ExportError>((messages, rejected, warning, points))
    };
    let translated = parse_request(tenant.as_str(), &admission.memory, translate).await;
    let ([series, targets], rejected, warning, points) =
        translated.map_err(|error| admission.failure(error))??;
    admission.memory.refund(body.len());
    drop(body);
    let raw = |message| {
        let request = RawRequest::new(Protocol::V2, message, admission.max_decompressed);
        request.with_labels(Arc::clone(&labels)).with_memory(admission.memory.clone())
    };
    let (series, targets) = (raw(series), raw(targets));
    let written = join(writer.write(tenant.clone(), series), writer.write(tenant, targets));
    let (written, targets_result) = written.await;
    let WriteResult { refused, failure, .. } = written;
    if let Some(failure) = failure.or(targets_result.failure) {
        return Err(failure.into());
    }
    let reasons = [rejected.message(), refused.message, warning.unwrap_or_default()];
    let reasons: Vec<String> = reasons.into_iter().filter(|reason| !reason.is_empty()).collect();
    let partial = messages::PartialSuccess {
        // One data point can produce several refused samples. Never report more rejected points
        // than the request contained.
        rejected_data_points: rejected.points.saturating_add(refused.samples).min(points) as i64,
        error_message: reasons.join("; "),
    };
    let is_complete = partial.error_message.is_empty();
    Ok(messages::ExportResponse { partial_success: (!is_complete).then_some(partial) })
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().trim()
}

fn encoding(headers: &HeaderMap) -> Result<Encoding, ApiError> {
    let value = header(headers, CONTENT_TYPE.as_str());
    match value.split(';').next().unwrap_or_default().trim() {
        "application/x-protobuf" => Ok(Encoding::Protobuf),
        "application/json" => Ok(Encoding::Json),
        _ => Err(ApiError::unsupported(format!(
            "content type {value:?} is not supported, use application/x-protobuf or application/json"
        ))),
    }
}
